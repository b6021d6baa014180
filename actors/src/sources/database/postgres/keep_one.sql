-- Follows tables.sql. Drops all tables but one, its partitions, and the tables that it is a partition of.
, below as (select oid from own where name = :'name' union select inhrelid from pg_inherits join below on inhparent = oid)
, kept as (select oid from below union select inhparent from pg_inherits join kept on inhrelid = oid)
select format('drop table if exists %s cascade', oid::regclass) from own where oid not in (table kept) \gexec
