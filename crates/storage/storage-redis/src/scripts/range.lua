-- Reads rows of the archive from one end, until there are enough, or they have enough bytes.
-- KEYS: rows. ARGV: XRANGE or XREVRANGE, from, to, how many, how many bytes.
-- Answers the rows, and whether there are more (1/0).
local rows, bytes, from = {}, 0, ARGV[2]
while true do
  local some = redis.call(ARGV[1], KEYS[1], from, ARGV[3], 'COUNT', 16)
  for _, row in ipairs(some) do
    if #rows == tonumber(ARGV[4]) or bytes >= tonumber(ARGV[5]) then
      return {rows, 1}
    end
    rows[#rows + 1] = row
    bytes = bytes + #row[2][2]
  end
  if #some < 16 then
    return {rows, 0}
  end
  from = '(' .. some[16][1]
end
