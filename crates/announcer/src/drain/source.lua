-- Drain steps that run inside the source Redis. source.rs passes the step's name in ARGV[1].
local lock, leaving, index, drained = unpack(KEYS)
local steps = {}

-- Errors from `redis.call` don't say which command failed.
local function call(command, ...)
  local reply = redis.pcall(command, ...)
  if type(reply) == 'table' and reply.err then
    error(command .. ' fails: ' .. reply.err, 0)
  end
  return reply
end

local function length(key, kind)
  return call(kind == 'list' and 'LLEN' or 'ZCARD', key)
end

-- When it's out of memory, Redis only lets a script add data if it has already run a write command.
local function allow_writes_when_full()
  call('SREM', index, '')
end

-- Takes or renews the lock and publishes the phase. Returns 0 if another drain holds the lock.
function steps.lock(token, ttl, state)
  if (call('GET', lock) or token) ~= token then
    return 0
  end
  allow_writes_when_full()
  call('SET', lock, token, 'PX', ttl)
  call('DEL', drained)
  -- Don't overwrite an earlier drain's "RUN_ID" (leaving) with "RUN_ID?" (planning), or the broker
  -- would briefly rejoin the fleet.
  local earlier = call('GET', leaving)
  call('SET', leaving, earlier and earlier .. '?' == state and earlier or state, 'PX', ttl)
  return 1
end

-- Releases the lock. The published phase and the success flag expire after `ttl` ms.
function steps.unlock(token, ttl, is_drained)
  if call('GET', lock) == token then
    call('PEXPIRE', leaving, ttl)
    call('DEL', lock)
    if is_drained == '1' then
      call('SET', drained, '', 'PX', ttl)
    end
  end
end

-- Returns a key's first and last elements if they look like packets, so that other applications'
-- data stays in Redis.
function steps.sample(key, kind)
  local function packet(position)
    local text = call(kind == 'list' and 'LRANGE' or 'ZRANGE', key, position, position)[1]
    return text and (text:find('^{"id":"') or text:find('^[\31Z]')) and text or ''
  end
  return { packet(0), packet(-1) }
end

-- Matches `QUEUE:worker:ID:OWNER:EXPIRY`, and captures the part that a queue's leases share.
local LEASE = '^(.*:worker:)[^:]+:.*' .. ('%d'):rep(13) .. '$'

-- Returns the lists and sorted sets in one SCAN page (SCAN itself can only filter by one type).
-- Once the samples exceed 4 MB, the remaining keys get false instead, and the drain samples them
-- one at a time.
function steps.scan(cursor, measure)
  local page, found = call('SCAN', cursor, 'COUNT', 1000), {}
  local has_sample, room = {}, 4000000
  for _, key in ipairs(page[2]) do
    local kind = call('TYPE', key).ok
    if kind == 'list' or kind == 'zset' then
      -- Staged keys are recognized by name, so they don't need a sample. We only sample one lease
      -- per queue, or the reply could contain a thousand messages.
      local group = key:match(LEASE) or key
      local needs_sample = key:find(lock, 1, true) ~= 1 and not has_sample[group]
      local sample = { '', '' }
      if needs_sample then
        sample = room > 0 and steps.sample(key, kind)
        room = room - (sample and #sample[1] + #sample[2] or 0)
        has_sample[group] = not sample or sample[1] ~= ''
      end
      -- Lists are stored in blocks and are cheap to measure in full. For sorted sets, Redis would
      -- have to visit every member, so we sample.
      local samples = kind == 'list' and 0 or 1000
      local bytes = measure == '1' and tonumber(redis.pcall('MEMORY', 'USAGE', key, 'SAMPLES', samples)) or 0
      found[#found + 1] = { key, kind, length(key, kind), bytes, sample }
    end
  end
  return { page[1], found }
end

-- Returns the name and type of every list and sorted set. Nothing can move while a script runs.
function steps.snapshot()
  local found = {}
  for _, kind in ipairs({ 'list', 'zset' }) do
    local cursor = '0'
    repeat
      local page = call('SCAN', cursor, 'COUNT', 1000, 'TYPE', kind)
      for _, key in ipairs(page[2]) do
        found[#found + 1] = { key, kind }
      end
      cursor = page[1]
    until cursor == '0'
  end
  return found
end

-- Renames a key and adds the new name to the index. Consumers may have emptied it since the scan.
function steps.stage(key, staged)
  if call('EXISTS', key) == 1 then
    allow_writes_when_full()
    call('SADD', index, staged)
    call('RENAMENX', key, staged)
  end
end

-- Stages and reads leases, up to `max_bytes` but at least one. The remaining arguments alternate
-- between keys and their staged names. Returns each examined lease's message, or false if it was
-- released or renewed since the scan.
function steps.take_leases(max_bytes, ...)
  local names, budget, messages = { ... }, tonumber(max_bytes), {}
  for position = 1, #names, 2 do
    local key, staged = names[position], names[position + 1]
    local content = call('LRANGE', key, 0, 1)
    local message = #content == 1 and content[1]

    budget = budget - #(message or '')
    if budget < 0 and #messages > 0 then
      break
    elseif message then
      steps.stage(key, staged)
    end
    messages[#messages + 1] = message
  end
  return messages
end

function steps.drop_leases(...)
  call('DEL', ...)
  call('SREM', index, ...)
end

-- Reads the oldest messages within both limits. The first one may exceed `max_bytes`. We don't know
-- an element's size until it's read, so we fetch a few at a time. Returns the key's length, the
-- messages and their scores, as if the oldest `skip` messages were already gone. With `reasons_key`,
-- it also returns each dead letter's hash and its reason, which may be false.
function steps.read(key, kind, skip, max_len, max_bytes, reasons_key)
  local total, messages, scores, reasons = math.max(0, length(key, kind) - skip), {}, {}, {}
  local count, wanted, budget, stride = 0, math.min(total, max_len), tonumber(max_bytes), 1
  while count < wanted do
    local last = math.min(count + stride, wanted)
    local chunk, from, to, step
    if kind == 'list' then
      chunk = call('LRANGE', key, -skip - last, -skip - count - 1)
      from, to, step = #chunk, 1, -1
    else
      chunk = call('ZRANGE', key, skip + count, skip + last - 1, 'WITHSCORES')
      from, to, step = 1, #chunk, 2
    end
    for position = from, to, step do
      local hash = reasons_key and redis.sha1hex(chunk[position])
      local reason = hash and redis.pcall('HGET', reasons_key, hash)

      reason = type(reason) == 'string' and reason
      budget = budget - #chunk[position] - #(reason or '')
      if budget < 0 and count > 0 then
        return { total, messages, scores, reasons }
      end
      count = count + 1
      messages[count] = chunk[position]
      reasons[count] = hash and { hash, reason }
      if step == 2 then
        scores[count] = chunk[position + 1]
      end
    end
    stride = math.max(1, math.min(16, math.floor(budget / (#messages[count] + 1))))
  end
  return { total, messages, scores, reasons }
end

-- Deletes the messages returned by `read`. A staged key only shrinks, so checking its length is
-- enough to keep a late or repeated request from deleting the wrong ones.
function steps.trim(key, kind, total, count)
  if length(key, kind) ~= tonumber(total) then
    return
  elseif kind == 'list' then
    call('LTRIM', key, 0, -count - 1)
  else
    call('ZREMRANGEBYRANK', key, 0, count - 1)
  end
  if count == total then
    call('SREM', index, key)
  end
end

local ok, result = pcall(steps[ARGV[1]], unpack(ARGV, 2))
if not ok then
  return redis.error_reply('ERR ' .. result)
end
return result
