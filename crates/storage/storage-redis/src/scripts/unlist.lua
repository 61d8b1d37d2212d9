-- Removes the name of an expired announcement from the set of names, unless it was announced again meanwhile.
-- KEYS: the set, the announcement. ARGV: the name.
if redis.call('EXISTS', KEYS[2]) == 0 then
  redis.call('SREM', KEYS[1], ARGV[1])
end
return 1
