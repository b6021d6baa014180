-- The end of the log, and the first reason against a history. :'slot' is the name of our slot.
select pg_drop_replication_slot(slot_name) from pg_replication_slots
where slot_name = :'slot' and current_setting('max_slot_wal_keep_size', true) = '-1';
select json_build_object(
  'obstacle', case
    when current_setting('server_version_num')::int < 140000 then 'version'
    when pg_is_in_recovery() then 'standby'
    when not (rolsuper or rolreplication and pg_has_role('pg_monitor', 'usage')) then 'rights'
    when current_setting('max_wal_senders')::int < 2 or current_setting('max_replication_slots') = '0' then 'senders'
    when current_setting('max_slot_wal_keep_size', true) = '-1' then 'unlimited'
    when exists (select from pg_tablespace where spcname !~ '^pg_') then 'tablespaces' end,
  'user', quote_ident(rolname),
  'system', (select system_identifier::text from pg_control_system()),
  'clock_ms', floor(extract(epoch from clock_timestamp()) * 1000)::bigint,
  -- A commit that does not wait for the disk is there after three rounds of the log's writer.
  'lag_ms', case when pg_is_in_recovery() then 0 when pg_current_wal_insert_lsn() <= pg_current_wal_flush_lsn() then 0
    -- After a switch, which ends each base, only the 40 bytes of the next file's header lie between the two.
    when pg_current_wal_insert_lsn() - pg_current_wal_flush_lsn() = 40
      and (pg_current_wal_flush_lsn() - '0/0') % pg_size_bytes(current_setting('wal_segment_size')) = 0 then 0
    else (extract(epoch from current_setting('wal_writer_delay')::interval) * 3000)::bigint end,
  'end', case when not pg_is_in_recovery() then json_build_array(pg_walfile_name(pg_current_wal_flush_lsn()),
    pg_size_bytes(current_setting('wal_segment_size')), pg_current_wal_flush_lsn() - '0/0') end)
from pg_roles where rolname = current_user
