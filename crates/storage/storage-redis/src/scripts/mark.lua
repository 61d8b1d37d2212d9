-- Writes something, whatever is there already, and also when memory is full: a script that has written may go on.
-- KEYS: mark.
redis.call('DEL', KEYS[1])
return redis.call('SET', KEYS[1], '', 'PX', 60000)
