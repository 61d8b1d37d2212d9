-- Makes a home the home of an account, unless a later one is, and reads the end of the log in the same step.
-- KEYS: home, owed. ARGV: epoch in 16 digits.

-- Digits are compared as numbers, in halves that Lua can hold: how it sorts texts is up to the locale.
local function halves(digits)
  return tonumber(string.sub(digits, 1, 8), 16), tonumber(string.sub(digits, 9, 16), 16)
end
local home = redis.call('HMGET', KEYS[1], 'epoch', 'last', 'listed')
local epoch = home[1] or '0000000000000000'
local high, low = halves(ARGV[1])
local high_before, low_before = halves(epoch)
if high < high_before or (high == high_before and low < low_before) then
  return {'f', epoch}
end
redis.call('HSET', KEYS[1], 'epoch', ARGV[1])
local last = home[2]
if not last then
  -- As an earlier version kept it.
  local former = redis.call('HMGET', KEYS[1], 'ms', 'seq', 'salt')
  if former[1] then
    local ms = tonumber(former[1])
    local order = string.format('%08x%08x', math.floor(ms / 4096), (ms % 4096) * 1048576 + tonumber(former[2]))
    last = order .. former[3]
    redis.call('HSET', KEYS[1], 'last', last)
  end
end
return {'h', last, redis.call('ZCARD', KEYS[2]), home[3]}
