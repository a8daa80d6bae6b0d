-- Moves messages into leases, until one takes the batch over a size limit. See `pop_more.lua`.
--
-- KEYS[1]    the queue
-- KEYS[2..]  empty lease keys. Reply queues use the same key for every message
-- ARGV[1]    the byte limit
-- Returns    the packets, oldest first. The lease keys are filled in order
--
-- A full Redis rejects this script. The reader then uses even_if_full.lua to write its
-- index entries and pop messages one at a time.
local room = tonumber(ARGV[1])
local taken = {}

for position = 2, #KEYS do
  local packet = room > 0 and redis.call('LMOVE', KEYS[1], KEYS[position], 'RIGHT', 'LEFT')
  if not packet then break end
  taken[#taken + 1] = packet
  room = room - #packet
end
return taken
