-- Checks whether a reader may keep its batch's copy in a list. Trying the commands instead would
-- count as errors in Redis's statistics, which the dashboard reports.
--
-- KEYS[1]  a key for a copy
-- Returns  1 if so. Redis 6 can't tell
local allows = redis.acl_check_cmd

return allows and allows('LRANGE', KEYS[1], 0, -1) and allows('PEXPIRE', KEYS[1], 1)
  and allows('LLEN', KEYS[1])
