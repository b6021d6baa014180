-- The bytes of the largest value in a private copy's database.
local cursor, largest = '0', 0
repeat
  local page = redis.call('scan', cursor, 'count', 2000)
  for _, key in ipairs(page[2]) do
    largest = math.max(largest, redis.call('memory', 'usage', key, 'samples', 0) or 0)
  end
  cursor = page[1]
until cursor == '0'
return largest
