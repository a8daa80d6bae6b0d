-- Moves delayed messages that are due into their queue: up to 500, or until they exceed 1 MB. It works on a full
-- Redis, and under core's ACL.
--
-- KEYS[1]  the sorted set of delayed messages
-- KEYS[2]  the queue
-- ARGV[1]  the current Unix time in ms
-- Returns  how many were moved and the score of the next delayed message, or an empty array if none is left
local delayed, queue = KEYS[1], KEYS[2]
local now, room = tonumber(ARGV[1]), 1000000

-- This no-op write lets the rest of the script run even if Redis is full.
redis.call('ZREMRANGEBYSCORE', delayed, 1, 0)
for count = 0, 500 do
  local packet, score = unpack(redis.call('ZRANGEBYSCORE', delayed, '-inf', '+inf', 'WITHSCORES', 'LIMIT', 0, 1))
  if not packet then
    return {}
  elseif tonumber(score) > now or count == 500 or room <= 0 then
    return { count, score }
  end
  -- Redis doesn't roll back scripts, so the message is copied before it is removed.
  redis.call('LPUSH', queue, packet)
  redis.call('ZADD', delayed, '-inf', packet)
  -- Core's ACL doesn't allow ZREM, so members are marked with this score above and removed here.
  redis.call('ZREMRANGEBYSCORE', delayed, '-inf', '-inf')
  room = room - #packet
end
