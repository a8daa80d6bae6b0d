-- Dead-letters a message that `retry.lua` has given up on, and atomically notifies its rpc client.
--
-- KEYS[1]  the consumer's lease index
-- KEYS[2]  the queue
-- KEYS[3]  its dead letter queue
-- KEYS[4]  the lease
-- KEYS[5]  the client's reply queue (rpc requests only)
-- ARGV[1]  the error reply
-- Returns  { 0 } if the lease is gone, otherwise { 1 }
local index, queue, dead_letters, lease, reply_queue = unpack(KEYS)

-- This no-op write lets the rest of the script run even if Redis is full.
redis.call('ZREMRANGEBYSCORE', index, 0, 0)
local packet = redis.call('LMOVE', lease, dead_letters, 'LEFT', 'LEFT')
redis.call('ZADD', index, 'XX', 0, lease)
-- Core's ACL doesn't allow ZREM, so remove the member by the score we just gave it.
redis.call('ZREMRANGEBYSCORE', index, 0, 0)
if not packet then
  return { 0 }
end

redis.call('DEL', queue .. ':failures:' .. redis.sha1hex(packet))
if reply_queue then
  redis.call('LPUSH', reply_queue, ARGV[1])
end
return { 1 }
