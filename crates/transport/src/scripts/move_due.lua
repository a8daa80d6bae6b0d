-- Moves up to 500 delayed messages that are due into their queue. It works on a full Redis, and under core's ACL.
--
-- KEYS[1]  the sorted set of delayed messages
-- KEYS[2]  the queue
-- ARGV[1]  the current date, in ms since 1970
-- Returns  the next delayed packet and its score, or an empty array
local delayed, queue = KEYS[1], KEYS[2]
local limit = 500

redis.call('ZREMRANGEBYSCORE', delayed, 1, 0)
local due = redis.call('ZRANGEBYSCORE', delayed, '-inf', ARGV[1], 'LIMIT', 0, limit)
-- Redis does not roll a script back, so the messages are copied before they are removed.
if #due > 0 then
  redis.call('LPUSH', queue, unpack(due))
end
if #due < limit then
  redis.call('ZREMRANGEBYSCORE', delayed, '-inf', ARGV[1])
else
  for _, packet in ipairs(due) do
    redis.call('ZADD', delayed, '-inf', packet)
  end
  redis.call('ZREMRANGEBYSCORE', delayed, '-inf', '-inf')
end
return redis.call('ZRANGEBYSCORE', delayed, '-inf', '+inf', 'WITHSCORES', 'LIMIT', 0, 1)
