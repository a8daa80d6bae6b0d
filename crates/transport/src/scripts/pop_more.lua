-- Pops several messages, up to a limit of bytes. A plain RPOP could exceed the limit for the output of a
-- client. Redis would then close the connection, and the messages would be lost.
--
-- KEYS[1]  the queue
-- ARGV[1]  the most messages
-- ARGV[2]  the most bytes
-- Returns  the packets, oldest first
local candidates = redis.call('LRANGE', KEYS[1], -ARGV[1], -1)
local room = tonumber(ARGV[2])
local taken = {}

for index = #candidates, 1, -1 do
  room = room - #candidates[index]
  if room < 0 then break end
  taken[#taken + 1] = candidates[index]
end
if #taken > 0 then
  redis.call('LTRIM', KEYS[1], 0, -#taken - 1)
end
return taken
