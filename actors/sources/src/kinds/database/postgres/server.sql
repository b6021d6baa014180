-- The server's part of about.json.
select json_build_object(
  'version', current_setting('server_version'),
  'facts', json_strip_nulls(json_build_object(
    'superuser', nullif(current_setting('is_superuser'), 'off'),
    'encoding', current_setting('server_encoding'),
    'libraries', (select nullif(setting, '') from pg_settings where name = 'shared_preload_libraries'))));
