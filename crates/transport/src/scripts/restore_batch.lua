-- Puts the messages of an unanswered `pop_more.lua` back at the front of their queue. It leaves an
-- empty string in place of the copy, so it's safe to repeat, and to run before that script.
--
-- KEYS     the same as for that script, which may never have deleted the previous copy
-- ARGV[1]  the empty string's lifetime, in milliseconds
-- ARGV[2]  the number of parts
-- Returns  how many messages went back
local parts = tonumber(ARGV[2])

redis.call('DEL', unpack(KEYS, 3 + parts))
local copy = redis.call('SET', KEYS[2], '', 'PX', ARGV[1], 'GET')
if not copy or copy == '' then return 0 end

local packets = cmsgpack.unpack(copy)
-- Core's ACL lacks GETDEL and RPUSH.
for part = 3, 2 + parts do
  packets[#packets + 1] = redis.call('SET', KEYS[part], '', 'PX', 1, 'GET') or nil
end
for position = #packets, 1, -1 do
  redis.call('LPUSH', KEYS[1], packets[position])
  redis.call('LMOVE', KEYS[1], KEYS[1], 'LEFT', 'RIGHT')
end
return #packets
