-- Follows tables.sql: each table with its birth and its rows, or null if nothing tells them. No table is queried, because
-- planning that could run functions of its owner. A crash resets the counters, but not the rows of the last analysis.
select coalesce(json_agg(json_build_array(
  name,
  (select system_identifier from pg_control_system())::text || '/' || c.oid::text,
  case
    when c.oid in (select relation from pg_locks where mode = 'AccessExclusiveLock') then null
    when pg_relation_size(c.oid) = 0 then 0
    when c.reltuples <= 0 and pg_stat_get_tuples_inserted(c.oid) + pg_stat_get_tuples_updated(c.oid)
      < pg_relation_size(c.oid) / current_setting('block_size')::bigint then null
    when c.reltuples <= 0 and pg_stat_get_live_tuples(c.oid) + pg_stat_get_tuples_deleted(c.oid) = 0 then null
    else greatest(pg_stat_get_live_tuples(c.oid), c.reltuples::bigint - pg_stat_get_tuples_deleted(c.oid), 0) end)), '[]')
from own join pg_class c on c.oid = own.oid
