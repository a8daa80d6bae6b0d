-- Puts the messages of an unanswered `pop_more.lua` back at the front of their queue. It leaves an
-- empty string in place of the copy, so it's safe to repeat, and to run before that script.
--
-- KEYS     the same as for that script, which may never have deleted the previous copy
-- ARGV[1]  the empty string's lifetime, in milliseconds
-- Returns  how many messages went back
local queue, copy = KEYS[1], KEYS[2]

redis.call('DEL', KEYS[3])
-- Core's ACL lacks TYPE and RPUSH. LMOVE fails unless the copy is a list.
local moved = 0
while type(redis.pcall('LMOVE', copy, queue, 'LEFT', 'RIGHT')) == 'string' do moved = moved + 1 end
local packed = redis.call('SET', copy, '', 'PX', ARGV[1], 'GET')
if not packed or packed == '' then return moved end

local packets = cmsgpack.unpack(packed)
for position = #packets, 1, -1 do
  redis.call('LPUSH', queue, packets[position])
  redis.call('LMOVE', queue, queue, 'LEFT', 'RIGHT')
end
return #packets
