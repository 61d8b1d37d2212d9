-- Changes a roster. KEYS: account, roster, tombstones, home.
-- ARGV: epoch in 16 digits, version, floor, and for each change p, jid, item; f, jid; or r, jid, version.
-- Answers 0 without an account, 2 when a home of a later epoch has it, or else 1.
if redis.call('EXISTS', KEYS[1]) == 0 then
  return 0
end
-- A later home has read them (open.lua).
local function halves(digits)
  return tonumber(string.sub(digits, 1, 8), 16), tonumber(string.sub(digits, 9, 16), 16)
end
local epoch = redis.call('HGET', KEYS[#KEYS], 'epoch')
if epoch then
  local high, low = halves(ARGV[1])
  local high_there, low_there = halves(epoch)
  if high < high_there or (high == high_there and low < low_there) then
    return 2
  end
end
local place = 4
while place <= #ARGV do
  local kind, jid = ARGV[place], ARGV[place + 1]
  place = place + 2
  if kind == 'p' then
    redis.call('ZREM', KEYS[3], jid)
    redis.call('HSET', KEYS[2], jid, ARGV[place])
    place = place + 1
  elseif kind == 'f' then
    redis.call('HDEL', KEYS[2], jid)
  else
    redis.call('HDEL', KEYS[2], jid)
    redis.call('ZADD', KEYS[3], ARGV[place], jid)
    place = place + 1
  end
end
redis.call('HSET', KEYS[1], 'roster_version', ARGV[2], 'roster_floor', ARGV[3])
redis.call('ZREMRANGEBYSCORE', KEYS[3], '-inf', '(' .. ARGV[3])
return 1
