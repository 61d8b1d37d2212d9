-- Enters the next rows of the archive into the index.
-- KEYS: home, rows, index.
-- Answers whether there may be more (1/0).
local last = redis.call('HGET', KEYS[1], 'indexed')
local entries, before, more = {}, last, 1
for _ = 1, last and 32 or 0 do
  local some = redis.call('XRANGE', KEYS[2], '(' .. last, '+', 'COUNT', 16)
  for _, row in ipairs(some) do
    last = row[1]
    -- An earlier version has entered its rows itself.
    if row[2][1] ~= 'r' then
      entries[#entries + 1] = 0
      entries[#entries + 1] = row[2][1]
    end
  end
  if #some < 16 then
    more = 0
    break
  end
end
if last == before then
  return 0
end
-- This is done also when memory is full: a script that has written may go on.
redis.call('HDEL', KEYS[1], 'indexed')
redis.call('HSET', KEYS[1], 'indexed', last)
if #entries > 0 then
  redis.call('ZADD', KEYS[3], unpack(entries))
end
return more
