-- Puts the messages of an unanswered `pop_more.lua` back at the front of their queue. It leaves an
-- empty string in place of the copy, so it's safe to repeat, and to run before that script.
--
-- KEYS[1]  the queue
-- KEYS[2]  the copy
-- KEYS[3]  a key that doesn't exist. Deleting it lets the rest of the script run on a full Redis
-- ARGV[1]  the empty string's lifetime, in milliseconds
-- Returns  how many messages went back
redis.call('DEL', KEYS[3])
local copy = redis.call('SET', KEYS[2], '', 'PX', ARGV[1], 'GET')
if not copy or copy == '' then return 0 end

local packets = cmsgpack.unpack(copy)
-- Core's ACL lacks RPUSH.
for position = #packets, 1, -1 do
  redis.call('LPUSH', KEYS[1], packets[position])
  redis.call('LMOVE', KEYS[1], KEYS[1], 'LEFT', 'RIGHT')
end
return #packets
