-- Gives a row if a slot now keeps the log for a base. The slot ends with this session, also after a kill.
-- Only a server with an archive needs it. A large one gets none: it would pile up much log to save one second.
set idle_session_timeout = 0;
select pg_create_physical_replication_slot('zoneward_base_' || pg_backend_pid(), true, true)
where case
  when current_setting('archive_mode') = 'off' then false
  -- One slot stays free.
  when (select count(*) from pg_replication_slots) + 2 > current_setting('max_replication_slots')::int then false
  else (
    select data <= pg_size_bytes('4GB')
      and 2 * data + pg_size_bytes('1GB') <= pg_size_bytes(current_setting('max_slot_wal_keep_size'))
    from (select sum(pg_database_size(oid)) data from pg_database) sizes) end;
-- A new slot begins at the last checkpoint, and that older log would count against the limit.
select pg_replication_slot_advance(slot_name, pg_current_wal_flush_lsn()) from pg_replication_slots
where temporary and active_pid = pg_backend_pid()
