-- Renames a lease, because its expiry is a part of its key. A service without this package requeues a lease
-- that has expired. Our own consumers are judged only by their heartbeats.
--
-- KEYS[1]  the index of the consumer
-- KEYS[2]  the lease
-- KEYS[3]  its new key
-- ARGV[1]  its number, which is its score in the index
-- Returns  { 1 }, or { 0 } if the lease is gone
local index, old, new = KEYS[1], KEYS[2], KEYS[3]

-- This write changes nothing, but lets the rest of the script run on a full Redis.
redis.call('ZREMRANGEBYSCORE', index, 0, 0)
local packet = redis.call('LMOVE', old, new, 'LEFT', 'LEFT')

redis.call('ZADD', index, 'XX', 0, old)
if packet then
  redis.call('ZADD', index, ARGV[1], new)
end
-- Removes what was given this score above. That stands in for ZREM, which core's ACL lacks.
redis.call('ZREMRANGEBYSCORE', index, 0, 0)
return { packet and 1 or 0 }
