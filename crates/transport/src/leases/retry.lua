-- Counts a failure against each of these messages and decides when it runs again.
--
-- The backoff gives a handler's dependencies time to recover. It's random because a crash counts
-- against every running message. Separating them means that only the culprit reaches the limit.
--
-- KEYS[1]    the consumer's lease index
-- KEYS[2]    the queue
-- KEYS[3]    its delayed messages
-- KEYS[4..]  the leases
-- ARGV[1]    the byte limit
-- ARGV[2]    the current Unix time in ms
-- ARGV[3]    how long Redis keeps the count, in ms
-- ARGV[4..]  for each lease: a random number from 0 to 1
-- Returns    for each lease up to the limit: 0 if it's gone, 1 if retried, or 2 if it failed too
--            often. That last kind is left for `dead_letter.lua`, so dying in between loses nothing
--
-- The count is stored in QUEUE:failures:HASH. QUEUE:HASH:ttl wakes stock services after a backoff.
local index, queue, delayed = KEYS[1], KEYS[2], KEYS[3]
local room, now, count_ttl = tonumber(ARGV[1]), tonumber(ARGV[2]), ARGV[3]
local outcomes = {}

-- The maximum backoff after each failure, in ms. The fifth one dead-letters the message. The first
-- retry is immediate, since most failures have nothing to do with the message. Later ranges grow
-- fourfold, so that even long handlers are unlikely to overlap every time.
local MAX_BACKOFF = { 0, 5000, 20000, 80000 }

local function retry(lease, packet, random)
  local hash = redis.sha1hex(packet)
  local counter = queue .. ':failures:' .. hash
  -- Core's ACL doesn't allow GET or INCR.
  local failures = 1 + (tonumber(redis.call('SET', counter, 1, 'PX', count_ttl, 'GET')) or 0)

  redis.call('SET', counter, failures, 'PX', count_ttl)
  if not MAX_BACKOFF[failures] then
    return 2
  end
  local backoff = math.ceil(random * MAX_BACKOFF[failures])

  if backoff == 0 then
    redis.call('LMOVE', lease, queue, 'LEFT', 'RIGHT')
  else
    redis.call('ZADD', delayed, now + backoff, packet)
    redis.call('SET', queue .. ':' .. hash .. ':ttl', '', 'PX', backoff)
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
