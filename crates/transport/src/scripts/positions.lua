-- Finds packets in a queue. It is a script so that no sender writes between LLEN and LPOS. A full Redis would
-- refuse MULTI.
--
-- KEYS[1]  the queue
-- ARGV     the packets
-- Returns  for each packet, after how many pops it is taken. 0 if it is not in the queue
local length = redis.call('LLEN', KEYS[1])
local positions = {}

for index, packet in ipairs(ARGV) do
  positions[index] = length - (redis.call('LPOS', KEYS[1], packet) or length)
end
return positions
