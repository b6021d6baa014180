-- The offset from UTC on the second day of 1970, and each later change up to 2038, to a quarter of an hour.
set time_zone = 'SYSTEM';
with digit(n) as (select 0 union all select 1 union all select 2 union all select 3 union all select 4
  union all select 5 union all select 6 union all select 7 union all select 8 union all select 9),
days(s) as (select 86400 * (1 + a.n + 10 * b.n + 100 * c.n + 1000 * d.n + 10000 * e.n)
  from digit a, digit b, digit c, digit d, digit e where d.n + 10 * e.n < 25),
changing(s) as (select distinct s from days
  where s < 2145830400 and timestampdiff(second, from_unixtime(s), from_unixtime(s + 86400)) <> 86400 limit 1000),
quarters(s) as (select s + 900 * (1 + a.n + 10 * b.n) from changing, digit a, digit b where a.n + 10 * b.n < 96),
changes(s) as (select 86400
  union select s from quarters where timestampdiff(second, from_unixtime(s - 900), from_unixtime(s)) <> 900)
select json_array(s, timestampdiff(second, '1970-01-01', from_unixtime(s)) - s) from changes;
