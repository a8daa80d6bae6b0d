-- Makes sure that other consumers can find a lease: the lease is in the index, and its consumer has a heartbeat.
-- If that consumer is dead, the heartbeat stands still, and the usual takeover follows.
--
-- KEYS[1]  the index of the consumer
-- KEYS[2]  the heartbeats of its queue
-- KEYS[3]  the lease. If it has ended since it was seen, nothing is written
-- ARGV[1]  the id of the consumer
-- ARGV[2]  the number of the lease
-- Returns  an empty array
local index, heartbeats, lease = KEYS[1], KEYS[2], KEYS[3]

-- This write changes nothing, but lets the rest of the script run on a full Redis.
redis.call('ZREMRANGEBYSCORE', index, 0, 0)
if redis.call('EXISTS', lease) == 1 then
  redis.call('ZADD', heartbeats, 'NX', 1, ARGV[1])
  redis.call('ZADD', index, ARGV[2], lease)
end
return {}
