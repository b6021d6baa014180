-- Takes some keys out of a private copy. Returns a line with the next cursor, and the commands that make the keys again.
-- SCAN may name a key twice, so each is deleted.
local page = redis.call('scan', ARGV[1], 'count', 2000)
local out = {page[1], '\n'}
for _, key in ipairs(page[2]) do
  local value, ms = redis.call('dump', key), redis.call('pttl', key)
  if value and (ms == -1 or ms > 0) then
    out[#out + 1] = '*4\r\n'
    for _, word in ipairs({'restore', key, string.format('%.0f', math.max(ms, 0)), value}) do
      out[#out + 1] = '$' .. #word .. '\r\n' .. word .. '\r\n'
    end
  end
  redis.call('del', key)
end
return table.concat(out)
