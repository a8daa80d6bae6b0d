-- Pops several messages, and stops once their total size has reached a limit. A plain RPOP of many large
-- messages would need their size once more in Redis, and could exceed the limit for the output of a client.
--
-- KEYS[1]  the queue
-- KEYS[2]  a key that does not exist. Core's ACL has no RPOP, so the messages are moved there and then deleted
-- ARGV[1]  the most messages
-- ARGV[2]  the limit of bytes
-- Returns  the packets, oldest first
local queue, bin = KEYS[1], KEYS[2]
local count, room = tonumber(ARGV[1]), tonumber(ARGV[2])
local taken = {}

redis.call('DEL', bin)
while #taken < count and room > 0 do
  local packet = redis.call('LMOVE', queue, bin, 'RIGHT', 'LEFT')
  if not packet then break end
  taken[#taken + 1] = packet
  room = room - #packet
end
redis.call('DEL', bin)
return taken
