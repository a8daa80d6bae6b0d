-- Moves leased messages to the front of their queue, without counting a failure.
--
-- KEYS[1]    the consumer's lease index
-- KEYS[2]    the queue
-- KEYS[3..]  the leases
-- ARGV[1]    the byte limit
-- ARGV[2]    `remove` the leases from the index, or `keep` them in case a pop still fills them
-- Returns    for each lease up to the limit: 1 if it held a message, otherwise 0
local index, queue = KEYS[1], KEYS[2]
local room, outcomes = tonumber(ARGV[1]), {}

-- This no-op write lets the rest of the script run even if Redis is full.
redis.call('ZREMRANGEBYSCORE', index, 0, 0)
for position = 3, #KEYS do
  local lease = KEYS[position]
  local outcome = 0

  -- A reply queue's lease holds a whole batch, newest on the left. Batches are never this long.
  for _ = 1, 1000 do
    local packet = redis.call('LMOVE', lease, queue, 'LEFT', 'RIGHT')
    if not packet then break end
    outcome, room = 1, room - #packet
  end
  if ARGV[2] == 'remove' then
    redis.call('ZADD', index, 'XX', 0, lease)
  end
  outcomes[#outcomes + 1] = outcome
  if room <= 0 then break end
end
-- Core's ACL doesn't allow ZREM, so remove the members by the score we just gave them.
redis.call('ZREMRANGEBYSCORE', index, 0, 0)
return outcomes
