-- Reads rows of the archive by their places, until they have enough bytes.
-- KEYS: rows. ARGV: how many bytes, and the places.
-- Answers the rows that are there, and how many places are left.
local rows, bytes = {}, 0
for nth = 2, #ARGV do
  if bytes >= tonumber(ARGV[1]) then
    return {rows, #ARGV + 1 - nth}
  end
  local row = redis.call('XRANGE', KEYS[1], ARGV[nth], ARGV[nth])[1]
  if row then
    rows[#rows + 1] = row
    bytes = bytes + #row[2][2]
  end
end
return {rows, 0}
