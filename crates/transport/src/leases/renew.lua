-- Renames a lease, because its expiry is a part of its key. Only stock services look at that expiry.
--
-- KEYS[1]  the index of the consumer
-- KEYS[2]  the lease
-- KEYS[3]  its new key
-- ARGV[1]  its number, which is its score in the index
-- Returns  { 1 }, or { 0 } if the lease is gone
local index, old, new = KEYS[1], KEYS[2], KEYS[3]

redis.call('ZREMRANGEBYSCORE', index, 0, 0)
local packet = redis.call('LMOVE', old, new, 'LEFT', 'LEFT')

redis.call('ZADD', index, 'XX', 0, old)
if packet then
  redis.call('ZADD', index, ARGV[1], new)
end
redis.call('ZREMRANGEBYSCORE', index, 0, 0)
return { packet and 1 or 0 }
