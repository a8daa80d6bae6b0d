-- Counts a failure against each of these messages and decides when it runs again.
--
-- KEYS[1]    the consumer's lease index
-- KEYS[2]    the queue
-- KEYS[3]    its delayed messages
-- KEYS[4..]  the leases
-- ARGV[1]    the byte limit
-- ARGV[2]    the current Unix time in ms
-- ARGV[3]    how long Redis keeps the count after the backoff, in ms
-- ARGV[4..]  for each lease, a jitter factor to multiply its delay by. After those, the schedule:
--            the delay in ms for each failure that's retried
-- Returns    for each lease up to the limit: 0 if it's gone, 1 if retried, or 2 if it failed too
--            often. That last kind is left for `dead_letter.lua`, so dying in between loses nothing
--
-- The count is stored in QUEUE:failures:HASH.
local index, queue, delayed = KEYS[1], KEYS[2], KEYS[3]
local room, now, count_ttl = tonumber(ARGV[1]), tonumber(ARGV[2]), tonumber(ARGV[3])
local outcomes = {}

local function retry(lease, packet, jitter)
  local counter = queue .. ':failures:' .. redis.sha1hex(packet)
  -- Core's ACL doesn't allow GET or INCR.
  local failures = 1 + (tonumber(redis.call('SET', counter, 1, 'PX', count_ttl, 'GET')) or 0)
  local delay = tonumber(ARGV[#KEYS + failures])
  local backoff = math.ceil(jitter * (delay or 0))

  redis.call('SET', counter, failures, 'PX', backoff + count_ttl)
  if not delay then
    return 2
  elseif backoff == 0 then
    redis.call('LMOVE', lease, queue, 'LEFT', 'RIGHT')
  else
    -- Stock services only look for due messages when a timer key expires. A key can take more
    -- memory than a small job, so retries that are due in the same second share one.
    local second = math.ceil((now + backoff) / 1000)

    redis.call('ZADD', delayed, now + backoff, packet)
    redis.call('SET', queue .. ':retry-' .. second .. ':ttl', '', 'PX', 1000 * second - now)
    redis.call('DEL', lease)
  end
  return 1
end

-- This no-op write lets the rest of the script run even if Redis is full.
redis.call('ZREMRANGEBYSCORE', index, 0, 0)
for position = 4, #KEYS do
  local lease = KEYS[position]
  -- Read the lease without changing it. Core's ACL doesn't allow LINDEX.
  local packet = redis.call('LMOVE', lease, lease, 'LEFT', 'LEFT')
  local outcome = packet and retry(lease, packet, tonumber(ARGV[position])) or 0

  if outcome ~= 2 then
    redis.call('ZADD', index, 'XX', 0, lease)
  end
  outcomes[#outcomes + 1] = outcome
  room = room - #(packet or '')
  if room <= 0 then break end
end
-- Core's ACL doesn't allow ZREM, so remove the members by the score we just gave them.
redis.call('ZREMRANGEBYSCORE', index, 0, 0)
return outcomes
