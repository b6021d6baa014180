-- Moves our slot to the start of :'file'. A slot that is missing, or that the server has given up, is made anew.
select pg_drop_replication_slot(slot_name) from pg_replication_slots
where slot_name = :'slot' and (restart_lsn is null or wal_status = 'lost');
select pg_create_physical_replication_slot(:'slot', true)
where not exists (select from pg_replication_slots where slot_name = :'slot');
select pg_replication_slot_advance(slot_name, lsn) from pg_replication_slots, (
  select (substr(:'file', 9, 8) || '/0')::pg_lsn
    + ('x' || right(:'file', 8))::bit(32)::bigint * pg_size_bytes(current_setting('wal_segment_size')) lsn) wanted
where slot_name = :'slot' and restart_lsn < lsn
