-- Pops messages until it reaches a count or size limit, and keeps a copy for `restore_batch.lua`.
-- A plain RPOP of many large messages would double their memory use in Redis, and could exceed the
-- client output buffer limit.
--
-- KEYS[1]  the queue
-- KEYS[2]  a new key for the copy. Core's ACL lacks RPOP, so we first move the messages there
-- Next     the *parts*: either no keys, or a new one for each message
-- The rest the previous copy's keys, or one that doesn't exist. Deleting them lets the rest of the
--          script run on a full Redis
-- ARGV[1]  the maximum number of messages
-- ARGV[2]  the byte limit
-- ARGV[3]  the copy's lifetime, in milliseconds
-- ARGV[4]  the number of parts
-- Returns  the packets, oldest first
local queue, copy = KEYS[1], KEYS[2]
local count, room, parts = tonumber(ARGV[1]), tonumber(ARGV[2]), tonumber(ARGV[4])
local pack, taken = cmsgpack.pack, {}

redis.call('DEL', unpack(KEYS, 3 + parts))
-- The key only exists if the reader has given up on this read. Unlike EXISTS, this also fails
-- before we pop anything if the ACL forbids SET.
if redis.call('SET', copy, '', 'PX', ARGV[3], 'XX') then return taken end
while #taken < count do
  local packet = redis.call('LMOVE', queue, copy, 'RIGHT', 'LEFT')
  if not packet then break end
  room = room - #packet
  if room < 0 then
    redis.call('LMOVE', copy, queue, 'LEFT', 'RIGHT')
    break
  end
  taken[#taken + 1] = packet
  if parts > 0 then redis.call('SET', KEYS[2 + #taken], packet, 'PX', ARGV[3]) end
end
if #taken > 0 then redis.call('SET', copy, pack(parts > 0 and {} or taken), 'PX', ARGV[3]) end
return taken
