-- Reads owed rows, until they have enough bytes: those from one on, or those with some ids; or how large all are.
-- KEYS: owed, rows, waiting, replaced.
-- ARGV: 'page', how many bytes, where it begins, how many; 'ids', how many bytes, the ids; or 'size'.
-- Answers for each row its id, its record, its other payload, whether it is in the archive, and then how many are left; or
-- the bytes of all records.
local ids = {}
if ARGV[1] == 'page' then
  ids = redis.call('ZRANGEBYLEX', KEYS[1], ARGV[3], '+', 'LIMIT', 0, ARGV[4])
elseif ARGV[1] == 'size' then
  ids = redis.call('ZRANGE', KEYS[1], 0, -1)
else
  for nth = 3, #ARGV do
    ids[#ids + 1] = ARGV[nth]
  end
end
local function read(id)
  local record = redis.call('HGET', KEYS[3], id)
  if record then
    return record, 0
  end
  local ms, seq = tonumber(string.sub(id, 1, 11), 16), tonumber(string.sub(id, 12, 16), 16)
  local at = string.format('%.0f-%.0f', ms, seq + 1)
  local entry = redis.call('XRANGE', KEYS[2], at, at)[1]
  return entry and entry[2][2], 1
end
local rows, bytes = {}, 0
for nth, id in ipairs(ids) do
  if ARGV[1] ~= 'size' and bytes >= tonumber(ARGV[2]) then
    return {rows, #ids + 1 - nth}
  end
  if ARGV[1] ~= 'ids' or redis.call('ZSCORE', KEYS[1], id) then
    local record, archived = read(id)
    bytes = bytes + (record and #record or 0)
    if ARGV[1] ~= 'size' then
      rows[#rows + 1] = {id, record or false, redis.call('HGET', KEYS[4], id), archived}
    end
  end
end
return ARGV[1] == 'size' and bytes or {rows, 0}
