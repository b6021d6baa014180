-- Follows tables.sql. Drops all tables but one, its partitions, the tables that serve as types, and the parents of those.
, below as (select oid from own where name = :'name' union select inhrelid from pg_inherits join below on inhparent = oid)
, types as (
  select typrelid from pg_type t join pg_depend on refclassid = 'pg_type'::regclass and refobjid in (t.oid, typarray)
  where deptype = 'n' and classid in ('pg_class'::regclass, 'pg_type'::regclass))
, kept as (table below union table types union select inhparent from pg_inherits join kept on inhrelid = oid)
select line from (
  select 1 step, format('alter event trigger %I disable', evtname) line from pg_event_trigger
  union select 2, format('drop table if exists %s cascade', oid::regclass) from own where oid not in (table kept)
) lines order by step \gexec
