-- Runs one command that a full Redis has refused. Only for commands that move data, or add very little.
--
-- KEYS[1]  a key that does not exist
-- ARGV     the command and its arguments
-- Returns  the reply to that command
redis.call('DEL', KEYS[1])
return redis.call(unpack(ARGV))
