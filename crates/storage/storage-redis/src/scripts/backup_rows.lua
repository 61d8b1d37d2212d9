-- Puts rows into a log with the ids that they had; what is there already is passed over.
-- KEYS: home, rows, waiting, owed, foreign.
-- ARGV: an id that was given before (or ''); by how many milliseconds ids are ahead of their messages at most; for each row its
-- id, its place among the rows ('' in no archive), its entry in the index, its foreign id (or ''), whether it is owed (1/0), its record.

-- Digits are compared as numbers, in parts that Lua can hold: how it sorts texts is up to the locale.
local function is_later(id, last)
  local function parts(digits)
    return tonumber(string.sub(digits, 1, 8), 16) or -1, tonumber(string.sub(digits, 9, 16), 16) or -1
  end
  local high, low = parts(id)
  local high_before, low_before = parts(last)
  return high > high_before or (high == high_before and low > low_before)
end
local home = redis.call('HMGET', KEYS[1], 'last', 'ahead')
local last = home[1] or ''
for nth = 3, #ARGV, 6 do
  local id, place, index, foreign, owed, record = unpack(ARGV, nth, nth + 5)
  if is_later(id, last) then
    if place ~= '' then
      redis.call('XADD', KEYS[2], place, index, record)
    else
      redis.call('HSET', KEYS[3], id, record)
    end
    if foreign ~= '' then
      redis.call('HSET', KEYS[5], foreign, id)
    end
    if owed == '1' then
      redis.call('ZADD', KEYS[4], 0, id)
    end
    last = id
  end
end
if is_later(ARGV[1], last) then
  last = ARGV[1]
end
if last ~= '' then
  redis.call('HSETNX', KEYS[1], 'indexed', '0-0')
  redis.call('HSET', KEYS[1], 'last', last, 'listed', 1)
end
if tonumber(ARGV[2]) > tonumber(home[2] or 0) then
  redis.call('HSET', KEYS[1], 'ahead', ARGV[2])
end
return 1
