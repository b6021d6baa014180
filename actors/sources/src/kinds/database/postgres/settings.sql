-- The content of settings.txt.
select '# postgresql.conf';
select format('%s = %L', name, reset_val) from pg_settings
where source in ('configuration file', 'command line', 'global') order by name;
select current_setting('is_superuser') as may_read \gset
\if :may_read
select E'\n# pg_hba.conf';
select concat_ws(' ', type, array_to_string(database, ','), array_to_string(user_name, ','), address, netmask, auth_method,
  array_to_string(options, ' ')) from pg_hba_file_rules;
\endif
