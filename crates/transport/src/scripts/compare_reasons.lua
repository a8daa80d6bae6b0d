-- The steps with which the sweep compares a queue's dead letters with their reasons.
--
-- KEYS[1]  the dead letter queue
-- KEYS[2]  its reasons
-- ARGV[1]  the step
-- ARGV[2]  its argument, if any
-- Returns  the step's result, or nil during a drain
local dead_letters, reasons = KEYS[1], KEYS[2]
local steps = {}

-- Returns the number of dead letters, and the number of reasons.
function steps.count()
  return { redis.call('LLEN', dead_letters), redis.call('HLEN', reasons) }
end

-- Returns the next cursor, and the hashes of some of the packets that have a reason.
function steps.reasons(cursor)
  local page, hashes = redis.call('HSCAN', reasons, cursor, 'COUNT', 500), {}

  for position = 1, #page[2], 2 do
    hashes[#hashes + 1] = page[2][position]
  end
  return { page[1], hashes }
end

-- Returns the hashes of up to 500 dead letters or a megabyte, from this negative index to the right.
function steps.letters(first)
  local hashes, room = {}, 1000000

  for index = first, math.min(first + 500, 0) - 1 do
    -- The list may have become shorter.
    local packet = redis.call('LRANGE', dead_letters, index, index)[1] or ''

    hashes[#hashes + 1], room = redis.sha1hex(packet), room - #packet
    if room <= 0 then break end
  end
  return hashes
end

-- A drain renames the list while it moves it. Only the second key outlasts a killed drain, but an
-- ACL may only allow the first.
for _, key in ipairs({ 'imqueue-broker:leaving', 'imqueue-broker:staged' }) do
  if redis.pcall('EXISTS', key) == 1 then
    return false
  end
end
return steps[ARGV[1]](ARGV[2])
