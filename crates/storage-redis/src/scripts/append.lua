-- Appends a row to the log of an account, once for each ingress id.
-- KEYS: home, seen:0, seen:1; rows, or waiting if it is in no archive; owed if it is.
-- ARGV: epoch; ingress id; row id; its place in the stream; its entry in the index ('' in no archive); record; by how many
-- milliseconds the id is ahead of its message.
-- Answers f<epoch> (fenced), r<listed><id> (duplicate), o<listed><last id> (out of order) or a<listed><id> (appended).

-- The time of an id is its first 44 bits. Times are compared and never texts: how Lua sorts these is up to the locale.
local function time(id)
  return tonumber(string.sub(id, 1, 11), 16) or -1
end
local function sequence(id)
  return tonumber(string.sub(id, 12, 16), 16)
end
local home = redis.call('HMGET', KEYS[1], 'epoch', 'last', 'listed', 'indexed', 'ahead')
local last, listed = home[2] or '', home[3] or '0'
local id, at, index = ARGV[3], ARGV[4], ARGV[5]
local ms, ahead = time(id), tonumber(ARGV[7])
-- Ingress ids are written into one of two hashes for an hour and then into the other; each expires after two hours.
local seen, before, left = KEYS[2], KEYS[3], redis.call('TTL', KEYS[2])
if left <= 3600 then
  local other = redis.call('TTL', KEYS[3])
  if left >= 0 or other > 3600 then
    seen, before, left = before, seen, other
  end
end
local again = redis.call('HGET', seen, ARGV[2]) or redis.call('HGET', before, ARGV[2])
if again and time(again) >= math.max(ms, time(last)) - 3600000 then
  return 'r' .. listed .. again
end
-- What is there already is so for whoever asks again, though another home has come since.
if (home[1] or '0000000000000000') ~= ARGV[1] then
  return 'f' .. (home[1] or '0000000000000000')
end
if ms < time(last) or (ms == time(last) and sequence(id) <= sequence(last)) then
  return 'o' .. listed .. last
end
if index ~= '' then
  if not home[4] then
    -- What is there already was written by an earlier version, which has entered it into the index.
    local newest = redis.call('XREVRANGE', KEYS[4], '+', '-', 'COUNT', 1)[1]
    redis.call('HSET', KEYS[1], 'indexed', newest and newest[1] or '0-0')
  end
  -- The name of the field is the entry in the index; earlier versions have 'r' there, and do not look at it.
  redis.call('XADD', KEYS[4], at, index, ARGV[6])
else
  redis.call('HSET', KEYS[4], id, ARGV[6])
end
if KEYS[5] then
  redis.call('ZADD', KEYS[5], 0, id)
end
redis.call('HSET', KEYS[1], 'last', id)
if ahead > tonumber(home[5] or 0) then
  redis.call('HSET', KEYS[1], 'ahead', string.format('%.0f', ahead))
end
redis.call('HSET', seen, ARGV[2], id)
if left < 0 then
  redis.call('EXPIRE', seen, 7200)
end
return 'a' .. listed .. id
