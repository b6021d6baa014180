select json_array(schema_name, replace(grantee, char(39 using ascii), '')) from information_schema.schema_privileges
  join information_schema.schemata on cast(schema_name as binary) = cast(table_schema as binary)
    or cast(schema_name as binary) like cast(table_schema as binary) group by 1;
select json_array(table_schema, replace(grantee, char(39 using ascii), '')) from information_schema.column_privileges group by 1;
select json_array(table_schema, replace(grantee, char(39 using ascii), '')) from information_schema.table_privileges group by 1;
select json_array(table_schema, definer) from information_schema.views where definer is not null group by 1;
select json_array(routine_schema, definer) from information_schema.routines group by 1;
select json_array(trigger_schema, definer) from information_schema.triggers where definer is not null group by 1;
select json_array(event_schema, definer) from information_schema.events group by 1;
