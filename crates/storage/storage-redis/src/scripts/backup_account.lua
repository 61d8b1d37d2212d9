-- Creates an account with everything that it had, unless there is one that another request has made.
-- KEYS: account, kinds, roster, tombstones, and for each kind its records and its terms.
-- ARGV: credentials, the name of the request, version and floor of the roster, bytes of all records; then i, jid, item;
-- t, jid, version; k, kind; or r, nth kind, name, value, terms.
if redis.call('EXISTS', KEYS[1]) == 1 then
  return redis.call('HGET', KEYS[1], 'made_by') == ARGV[2] and 1 or 0
end
local nth = 6
while nth <= #ARGV do
  local what, one, two = ARGV[nth], ARGV[nth + 1], ARGV[nth + 2]
  nth = nth + 3
  if what == 'i' then
    redis.call('HSET', KEYS[3], one, two)
  elseif what == 't' then
    redis.call('ZADD', KEYS[4], two, one)
  elseif what == 'k' then
    redis.call('SADD', KEYS[2], one)
    nth = nth - 1
  else
    redis.call('HSET', KEYS[3 + 2 * one], two, ARGV[nth])
    if ARGV[nth + 1] ~= '' then
      redis.call('HSET', KEYS[4 + 2 * one], two, ARGV[nth + 1])
    end
    nth = nth + 2
  end
end
redis.call('HSET', KEYS[1], 'credentials', ARGV[1], 'made_by', ARGV[2], 'roster_version', ARGV[3],
  'roster_floor', ARGV[4], 'bytes', ARGV[5])
return 1
