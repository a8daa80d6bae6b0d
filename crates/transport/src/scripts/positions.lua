-- Finds packets near the ends of a queue. The middle of a long queue is not searched, since that would block Redis.
-- This is a script so that no sender writes between LLEN and LPOS. A full Redis would refuse MULTI.
--
-- KEYS[1]    the queue
-- KEYS[2]    the flag set by remove_stranded.lua. Removals look like pops, so positions are withheld while it's set
-- ARGV[1]    how many messages to search at the back, where senders push. 0 skips the back and ignores the flag
-- ARGV[2]    how many messages to search at the front, where consumers pop
-- ARGV[3..]  the packets
-- Returns    for each packet: its 1-based position from the front, 0 if it is not queued, or -1 if it may be in the
--            part that was not searched, or if its position is withheld
local queue, back, front = KEYS[1], tonumber(ARGV[1]), tonumber(ARGV[2])
local length = redis.call('LLEN', queue)
local is_withheld = back > 0 and redis.call('EXISTS', KEYS[2]) == 1
local positions = {}

for argument = 3, #ARGV do
  local packet = ARGV[argument]
  local index = back > 0 and redis.call('LPOS', queue, packet, 'MAXLEN', back)

  if not index and length > back then
    index = redis.call('LPOS', queue, packet, 'RANK', -1, 'MAXLEN', math.min(front, length - back))
  end
  if index then
    positions[argument - 2] = is_withheld and -1 or length - index
  else
    positions[argument - 2] = length > back + front and -1 or 0
  end
end
return positions
