-- Counts rows of the archive. KEYS: rows. ARGV: from, to, up to how many.
-- Answers how many there are, and the place of the last one.
local count, last, from = 0, '', ARGV[1]
while count < tonumber(ARGV[3]) do
  local some = redis.call('XRANGE', KEYS[1], from, ARGV[2], 'COUNT', math.min(16, ARGV[3] - count))
  if #some == 0 then
    break
  end
  count, last = count + #some, some[#some][1]
  from = '(' .. last
end
return {count, last}
