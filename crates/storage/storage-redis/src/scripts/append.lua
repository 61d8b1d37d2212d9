-- Appends rows to the log of an account, once for each ingress id.
-- KEYS: home, seen:0, seen:1; rows if they are archived, else waiting; owed if they are undelivered.
-- ARGV: epoch; the ingress id of each row; then for each row, in ascending order: its id, its stream id, its index entry
-- ('' if it is not archived) and its record; last, by how many milliseconds at most an id is ahead of its message.
-- Answers for each row f<epoch> (fenced), r<listed><id> (duplicate), o<listed><last id> (out of order) or a<listed>
-- (appended). Spaces separate the answers.

-- Returns the time and the sequence number of an id. Ids are not compared as text, whose order depends on the locale.
local function split(id)
  return tonumber(string.sub(id, 1, 11), 16) or -1, tonumber(string.sub(id, 12, 16), 16)
end
local count = (#ARGV - 2) / 5
local home = redis.call('HMGET', KEYS[1], 'epoch', 'last', 'listed', 'indexed', 'ahead')
local epoch, last, listed, ahead = home[1] or '0000000000000000', home[2] or '', home[3] or '0', home[5] or '0'
local last_ms, last_sequence = split(last)
-- Ingress ids are written into one of two hashes for an hour and then into the other; each expires after two hours.
local seen, before, left = KEYS[2], KEYS[3], redis.call('TTL', KEYS[2])
if left <= 3600 then
  local other = redis.call('TTL', KEYS[3])
  if left >= 0 or other > 3600 then
    seen, before, left = before, seen, other
  end
end
local recent = redis.call('HMGET', seen, unpack(ARGV, 2, count + 1))
local older = redis.call('HMGET', before, unpack(ARGV, 2, count + 1))

local function write(id, at, index, record)
  if index == '' then
    return redis.call('HSET', KEYS[4], id, record)
  end
  if not home[4] then
    -- Existing rows were written by an earlier version, which has indexed them.
    local newest = redis.call('XREVRANGE', KEYS[4], '+', '-', 'COUNT', 1)[1]
    home[4] = redis.call('HSET', KEYS[1], 'indexed', newest and newest[1] or '0-0')
  end
  -- The name of the field is the index entry; earlier versions have 'r' there, and ignore it.
  redis.call('XADD', KEYS[4], at, index, record)
end

local function is_in_order(id)
  local ms, sequence = split(id)
  return ms > last_ms or (ms == last_ms and sequence > last_sequence)
end

local answers, appended, seen_fields, owed_members = {}, {}, {}, {}
local size, success = 0, 'a' .. listed
for row = 1, count do
  local ingress, first = ARGV[row + 1], count + 4 * row - 2
  local id = ARGV[first]
  local again = appended[ingress] or recent[row] or older[row]
  -- A duplicate is reported even to a fenced home.
  if again and split(again) >= math.max(split(id), last_ms) - 3600000 then
    answers[row] = 'r' .. listed .. again
  elseif epoch ~= ARGV[1] then
    answers[row] = 'f' .. epoch
  elseif size == 0 and not is_in_order(id) then
    answers[row] = 'o' .. listed .. last
  else
    -- Only the first write can fail: ids ascend, and Redis lets a script that has written exceed maxmemory.
    write(id, ARGV[first + 1], ARGV[first + 2], ARGV[first + 3])
    last, appended[ingress], answers[row] = id, id, success
    seen_fields[size + 1], seen_fields[size + 2] = ingress, id
    if KEYS[5] then
      owed_members[size + 1], owed_members[size + 2] = '0', id
    end
    size = size + 2
  end
end
if size > 0 then
  if tonumber(ARGV[#ARGV]) > tonumber(ahead) then
    redis.call('HSET', KEYS[1], 'ahead', ARGV[#ARGV])
  end
  if KEYS[5] then
    redis.call('ZADD', KEYS[5], unpack(owed_members))
  end
  redis.call('HSET', KEYS[1], 'last', last)
  local added = redis.call('HSET', seen, unpack(seen_fields))
  local length = redis.call('HLEN', seen)
  if length >= 64 and length - added < 64 then
    -- Redis searches a hash of up to 512 short values linearly. One long value turns it into a table.
    redis.call('HSET', seen, '', string.rep(' ', 256))
    redis.call('HDEL', seen, '')
  end
  if left < 0 then
    redis.call('EXPIRE', seen, 7200)
  end
end
return table.concat(answers, ' ')
