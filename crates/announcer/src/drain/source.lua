-- The steps of a drain that have to run inside its Redis. ARGV[1] names the step; source.rs calls them.
local lock, leaving, index = KEYS[1], KEYS[2], KEYS[3]
local steps = {}

local function length(key, kind)
  return redis.call(kind == 'list' and 'LLEN' or 'ZCARD', key)
end

-- A full Redis refuses to add data, except in a script that has already run a write command.
local function allow_writes_when_full()
  redis.call('SREM', index, '')
end

-- Takes or renews the lock, and publishes the state of the drain. Returns 0 if another drain has the lock.
function steps.lock(token, ttl, state)
  if (redis.call('GET', lock) or token) ~= token then
    return 0
  end
  allow_writes_when_full()
  redis.call('SET', lock, token, 'PX', ttl)
  -- "RUN_ID?" must not replace the "RUN_ID" of an earlier drain: services would come back for a moment.
  local earlier = redis.call('GET', leaving)
  redis.call('SET', leaving, earlier and earlier .. '?' == state and earlier or state, 'PX', ttl)
  return 1
end

-- The state stays for `ttl` more ms.
function steps.unlock(token, ttl)
  if redis.call('GET', lock) == token then
    redis.call('PEXPIRE', leaving, ttl)
    redis.call('DEL', lock)
  end
end

-- One page of lists and sorted sets. SCAN alone can filter by only one type.
function steps.scan(cursor, measure)
  local page, found = redis.call('SCAN', cursor, 'COUNT', 1000), {}
  for _, key in ipairs(page[2]) do
    local kind = redis.call('TYPE', key).ok
    if kind == 'list' or kind == 'zset' then
      local function ends_of(position)
        local text = redis.call(kind == 'list' and 'LRANGE' or 'ZRANGE', key, position, position)[1]
        return text:sub(1, 128) .. text:sub(-384)
      end
      local bytes = measure == '1' and tonumber(redis.pcall('MEMORY', 'USAGE', key, 'SAMPLES', 0)) or 0
      found[#found + 1] = { key, kind, length(key, kind), bytes, ends_of(0), ends_of(-1) }
    end
  end
  return { page[1], found }
end

-- Consumers may have emptied the key since the scan.
function steps.stage(key, staged)
  if redis.call('EXISTS', key) == 1 then
    allow_writes_when_full()
    redis.call('SADD', index, staged)
    redis.call('RENAMENX', key, staged)
  end
end

-- The oldest messages within both limits, but at least one. Redis does not know the size of an element
-- before it is read, so this reads a few at a time. Returns the length of the key, messages and scores,
-- all as if the oldest `skip` messages were gone.
function steps.read(key, kind, skip, max_len, max_bytes)
  local total, messages, scores = math.max(0, length(key, kind) - skip), {}, {}
  local count, wanted, budget, stride = 0, math.min(total, max_len), tonumber(max_bytes), 1
  while count < wanted do
    local last = math.min(count + stride, wanted)
    local chunk, from, to, step
    if kind == 'list' then
      chunk = redis.call('LRANGE', key, -skip - last, -skip - count - 1)
      from, to, step = #chunk, 1, -1
    else
      chunk = redis.call('ZRANGE', key, skip + count, skip + last - 1, 'WITHSCORES')
      from, to, step = 1, #chunk, 2
    end
    for position = from, to, step do
      budget = budget - #chunk[position]
      if budget < 0 and count > 0 then
        return { total, messages, scores }
      end
      count = count + 1
      messages[count] = chunk[position]
      if step == 2 then
        scores[count] = chunk[position + 1]
      end
    end
    stride = math.max(1, math.min(16, math.floor(budget / (#messages[count] + 1))))
  end
  return { total, messages, scores }
end

-- Deletes what `read` has returned. A staged key only shrinks, so the same length means the same messages:
-- a request that is late or repeated deletes nothing.
function steps.trim(key, kind, total, count)
  if length(key, kind) ~= tonumber(total) then
    return
  elseif kind == 'list' then
    redis.call('LTRIM', key, 0, -count - 1)
  else
    redis.call('ZREMRANGEBYRANK', key, 0, count - 1)
  end
  if count == total then
    redis.call('SREM', index, key)
  end
end

return steps[ARGV[1]](unpack(ARGV, 2))
