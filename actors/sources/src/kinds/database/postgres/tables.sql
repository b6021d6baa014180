-- Begins a query with the tables that neither the system nor an extension owns.
with recursive own as (
  select c.oid, nspname || '.' || relname as name
  from pg_class c join pg_namespace n on n.oid = relnamespace
  where relkind in ('r', 'p') and nspname !~ '^(pg_|information_schema$)'
    and not exists (select from pg_depend where classid = 'pg_class'::regclass and objid = c.oid and deptype = 'e'))
