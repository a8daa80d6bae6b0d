-- Checks how the ACL lets a reader copy its batches. Trying the commands instead would count as errors
-- in Redis's statistics, which the dashboard reports.
--
-- KEYS[1]  a key for a copy
-- Returns  0 for a string, 1 for a list, or 2 if the reader may also read Redis's settings
local function allows(...)
  -- This fails on Redis 6, and for a command that has been renamed.
  local is_known, is_allowed = pcall(redis.acl_check_cmd, ...)
  return is_known and is_allowed
end

if not (allows('LRANGE', KEYS[1], 0, -1) and allows('PEXPIRE', KEYS[1], 1)) then return 0 end
return allows('CONFIG', 'GET', 'list-compress-depth') and 2 or 1
