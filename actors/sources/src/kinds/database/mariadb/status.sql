-- The identity of the server, its clock, and the first reason against a history. An upgrade changes tables without a log.
select json_array(
  concat_ws('/', @@global.server_id, substring_index(version(), '.', 2), @@log_bin_basename),
  floor(unix_timestamp(now(3)) * 1000),
  case
    when not @@log_bin then 'off'
    when @@global.binlog_format = 'STATEMENT' then 'statement'
    when @@encrypt_binlog then 'encrypted'
    when not @@log_slave_updates and exists (select 1 from information_schema.global_status
      where variable_name in ('SLAVES_RUNNING', 'WSREP_CLUSTER_SIZE') and variable_value <> '0') then 'replica'
    else '' end)
