-- The same as `pop_more.lua`, but each message moves into a lease.
--
-- KEYS[1]    the queue
-- KEYS[2..]  the empty keys of the leases. A reply queue gives the same key for each message
-- ARGV[1]    the limit of bytes
-- Returns    the packets, oldest first. They fill the first keys
--
-- A full Redis refuses this script. The reader then forces the entries of its index, and after those
-- single pops, through even_if_full.lua.
local room = tonumber(ARGV[1])
local taken = {}

for position = 2, #KEYS do
  local packet = room > 0 and redis.call('LMOVE', KEYS[1], KEYS[position], 'RIGHT', 'LEFT')
  if not packet then break end
  taken[#taken + 1] = packet
  room = room - #packet
end
return taken
