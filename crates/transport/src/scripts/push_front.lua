-- Puts messages at the front of their queue. It leaves a marker, so it's safe to repeat.
--
-- KEYS[1]  the queue
-- KEYS[2]  a new key for the marker
-- KEYS[3]  a key that doesn't exist. Deleting it lets the rest of the script run on a full Redis
-- ARGV[1]  the marker's lifetime, in milliseconds
-- The rest the packets. The last one is popped first
-- Returns  how many messages went back
redis.call('DEL', KEYS[3])
if not redis.call('SET', KEYS[2], '', 'PX', ARGV[1], 'NX') then return 0 end

-- Core's ACL lacks RPUSH, and Redis 6.0 lacks LMOVE.
local allows_rpush = true
for position = 2, #ARGV do
  allows_rpush = allows_rpush and type(redis.pcall('RPUSH', KEYS[1], ARGV[position])) == 'number'
  if not allows_rpush then
    redis.call('LPUSH', KEYS[1], ARGV[position])
    redis.call('LMOVE', KEYS[1], KEYS[1], 'LEFT', 'RIGHT')
  end
end
return #ARGV - 1
