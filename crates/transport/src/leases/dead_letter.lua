-- Dead-letters messages, stores their reasons, and atomically notifies an rpc client.
--
-- KEYS[1]    the consumer's lease index
-- KEYS[2]    the queue
-- KEYS[3]    its dead letter queue
-- KEYS[4..]  the leases. If there's only one, the reply queue of its client may follow
-- ARGV[1]    the byte limit
-- ARGV[2]    the error reply, or an empty string
-- ARGV[3..]  for each lease, its reason: a JSON object that only lacks `attempts`
-- Returns    for each lease up to the limit: 1, or 0 if the lease is gone
local index, queue, dead_letters, reply_queue = KEYS[1], KEYS[2], KEYS[3], KEYS[#ARGV + 2]
local room, outcomes = tonumber(ARGV[1]), {}
-- This isn't in KEYS, or an ACL that forbids it would forbid the whole script.
local reasons = dead_letters .. ':reasons'

local function succeeds(...)
  return type(redis.pcall(...)) == 'number'
end

-- A reason can be far larger than its message, so a full Redis doesn't get one. Until the script
-- has written something, this no-op fails in that case.
local has_room = succeeds('ZADD', index, 'XX', 0, '')

-- The same packet may have been a dead letter before, and that reason mustn't be taken for this one.
local function store_reason(hash, reason)
  local is_replaced = has_room and succeeds('HSET', reasons, hash, reason) or succeeds('HDEL', reasons, hash)

  -- Core's ACL can only delete them all. LLEN makes sure that the key isn't someone's queue.
  if not is_replaced and not succeeds('LLEN', reasons) then
    redis.pcall('DEL', reasons)
  end
end

-- This no-op write lets the rest of the script run even if Redis is full.
redis.call('ZREMRANGEBYSCORE', index, 0, 0)
for position = 3, #ARGV do
  local lease = KEYS[position + 1]
  local packet = redis.call('LMOVE', lease, dead_letters, 'LEFT', 'LEFT')

  redis.call('ZADD', index, 'XX', 0, lease)
  -- Core's ACL doesn't allow ZREM, so remove the member by the score we just gave it.
  redis.call('ZREMRANGEBYSCORE', index, 0, 0)
  outcomes[#outcomes + 1] = packet and 1 or 0
  if packet then
    local hash = redis.sha1hex(packet)
    local counter = queue .. ':failures:' .. hash
    -- Core's ACL doesn't allow GET.
    local attempts = tonumber(redis.pcall('SET', counter, 0, 'PX', 1000, 'GET')) or 1

    store_reason(hash, '{"attempts":' .. attempts .. ',' .. ARGV[position]:sub(2))
    redis.call('DEL', counter)
    if reply_queue then
      redis.call('LPUSH', reply_queue, ARGV[2])
    end
    room = room - #packet
    if room <= 0 then break end
  end
end
return outcomes
