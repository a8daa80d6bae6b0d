-- Pops messages until it reaches a count or size limit, and keeps a copy for `restore_batch.lua`.
-- A plain RPOP of many large messages would double their memory use in Redis, and could exceed the
-- client output buffer limit.
--
-- KEYS[1]  the queue
-- KEYS[2]  a new key for the copy
-- KEYS[3]  the previous copy, or a key that doesn't exist. Deleting it lets the rest of the script
--          run on a full Redis
-- ARGV[1]  the maximum number of messages
-- ARGV[2]  the byte limit
-- ARGV[3]  the lifetime of a string, in milliseconds
-- ARGV[4]  `pack`, `move` or `trim`. See `broker/copy_method.rs`
-- Returns  the packets, oldest first, with `pack`. Otherwise, the caller reads the copy
local queue, copy = KEYS[1], KEYS[2]
local count, room, method = tonumber(ARGV[1]), tonumber(ARGV[2]), ARGV[4]
local allows, pack, taken = redis.acl_check_cmd, cmsgpack.pack, {}

redis.call('DEL', KEYS[3])
-- The key only exists if the reader has given up on this read. Unlike EXISTS, this also fails
-- before we pop anything if the ACL forbids SET.
if redis.call('SET', copy, '', 'PX', ARGV[3], 'XX') then return {} end

-- Lua hashes every byte that it's given, so it's cheaper to copy a few batches and keep one.
if method == 'trim' and allows('LLEN', queue) and redis.call('LLEN', queue) <= 8 * count
  and allows('MEMORY', 'USAGE', queue) and allows('COPY', queue, copy) and allows('LTRIM', copy, 0, 0)
  and (redis.call('MEMORY', 'USAGE', queue, 'SAMPLES', 0) or 0) <= room then
  redis.call('COPY', queue, copy)
  redis.call('LTRIM', copy, -count, -1)
  redis.call('LTRIM', queue, 0, -count - 1)
  return {}
end

for position = 1, count do
  local packet = redis.call('LMOVE', queue, copy, 'RIGHT', 'LEFT')
  if not packet then break end
  room = room - #packet
  if room < 0 then
    redis.call('LMOVE', copy, queue, 'LEFT', 'RIGHT')
    break
  end
  if method == 'pack' then taken[position] = packet end
end
if #taken > 0 then redis.call('SET', copy, pack(taken), 'PX', ARGV[3]) end
return taken
