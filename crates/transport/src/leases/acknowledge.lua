-- Deletes leases whose messages are done, and removes them from the index.
--
-- KEYS[1]    the index of the consumer
-- KEYS[2..]  the leases
-- Returns    for each lease: 1 if it was there, or 0
local index = KEYS[1]
local found, members = {}, {}

for position = 2, #KEYS do
  found[position - 1] = redis.call('DEL', KEYS[position])
  members[#members + 1] = '0'
  members[#members + 1] = KEYS[position]
end
redis.call('ZADD', index, 'XX', unpack(members))
redis.call('ZREMRANGEBYSCORE', index, 0, 0)
return found
