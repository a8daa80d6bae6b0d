-- Puts staged messages back into their queues. See `recover_args` in drain.rs.
local lock, index, prefix, cursor = KEYS[1], KEYS[2], ARGV[1], ARGV[2]

if redis.call('EXISTS', lock) == 1 then
  return { cursor, '0' }
end

-- A merge moves the shorter key into the longer one. Redis does not roll a script back, so each
-- message is copied before it is deleted.
local function merge_lists(staged, queue)
  if redis.call('LLEN', queue) <= redis.call('LLEN', staged) then
    while redis.call('RPOPLPUSH', queue, staged) do end
  else
    for _ = 1, redis.call('LLEN', staged) do
      redis.call('RPUSH', queue, redis.call('LINDEX', staged, 0))
      redis.call('LTRIM', staged, 1, -1)
    end
  end
end

local function merge_sorted_sets(from, to)
  if redis.call('ZCARD', from) > redis.call('ZCARD', to) then
    from, to = to, from
  end
  for _ = 1, redis.call('ZCARD', from) do
    local first = redis.call('ZRANGE', from, 0, 0, 'WITHSCORES')
    redis.call('ZADD', to, first[2], first[1])
    redis.call('ZREM', from, first[1])
  end
end

local function restore(staged, queue)
  local kind = redis.call('TYPE', staged).ok
  if not queue or (kind ~= 'list' and kind ~= 'zset') then
    return 0
  end
  local count = redis.call(kind == 'list' and 'LLEN' or 'ZCARD', staged)
  if redis.call('RENAMENX', staged, queue) == 0 then
    local merge = kind == 'list' and merge_lists or merge_sorted_sets
    merge(staged, queue)
    if redis.call('EXISTS', staged) == 1 then
      redis.call('RENAMENX', staged, queue)
    end
  end
  if kind == 'zset' then
    -- The timers of due messages have fired in vain. Services may need some seconds to come back.
    for _, seconds in ipairs({ 1, 10 }) do
      redis.call('SET', queue:gsub(':delayed$', '') .. ':recovered-' .. seconds .. ':ttl', '', 'EX', seconds)
    end
  end
  return count
end

-- Each call also scans one page, in case the index was evicted or deleted.
local page = redis.call('SCAN', cursor, 'MATCH', prefix .. '*', 'COUNT', 1000)
local keys = redis.call('SMEMBERS', index)
for _, key in ipairs(page[2]) do
  keys[#keys + 1] = key
end
table.sort(keys)

-- The newest first: each older key then goes in front of it. One that fails does not stop the others.
local total, failure = 0, nil
for position = #keys, 1, -1 do
  local key = keys[position]
  local ok, result = pcall(restore, key, key:match('^%d+:(.*)', #prefix + 1))
  if ok then
    total = total + result
    redis.call('SREM', index, key)
  else
    failure = redis.error_reply('ERR cannot put back ' .. key .. ': ' .. (result.err or result))
  end
end
return failure or { page[1], tostring(total) }
