-- Takes away what is claimed, if it is still this.
-- KEYS: claim. ARGV: the value.
if redis.call('GET', KEYS[1]) == ARGV[1] then
  redis.call('DEL', KEYS[1])
end
return 1
