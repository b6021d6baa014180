-- The facts of about.json that a replay needs.
select json_strip_nulls(json_build_object(
  'admin', (select rolname from pg_roles where rolsuper and rolcanlogin order by rolname <> 'postgres', oid limit 1),
  'segment', pg_size_bytes(current_setting('wal_segment_size'))::text,
  'page', current_setting('wal_block_size'),
  'stuck-archive', (
    select case
      when current_setting('archive_mode') = 'off' then null
      when last_failed_time > coalesce(last_archived_time, '-infinity') then 'fails'
      when last_archived_time is null or exists (select from pg_ls_archive_statusdir()
        where name like '%.ready' and modification < now() - interval '1 minute') then 'unknown' end
    from pg_stat_archiver),
  'prepared', current_setting('max_prepared_transactions')));
