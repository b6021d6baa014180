-- One database's part of about.json. pg_restore sets these only under the old name; here the name is a variable of psql.
-- Columns that only some versions have are read through JSON.
select json_build_object(
  'options', concat_ws(' ',
    format('template template0 owner %I encoding %L lc_collate %L lc_ctype %L',
      pg_get_userbyid(datdba), pg_encoding_to_char(encoding), datcollate, datctype),
    case j ->> 'datlocprovider'
      when 'c' then 'locale_provider libc'
      when 'b' then format('locale_provider builtin builtin_locale %L', j ->> 'datlocale')
      when 'i' then format('locale_provider icu icu_locale %L', coalesce(j ->> 'datlocale', j ->> 'daticulocale'))
    end,
    'icu_rules ' || quote_literal(j ->> 'daticurules')),
  'statements', array_remove(array[
      'alter database :"name" connection limit ' || nullif(datconnlimit, -1),
      'comment on database :"name" is ' || quote_literal(shobj_description(d.oid, 'pg_database')),
      case when datacl is not null then 'revoke all on database :"name" from public' end], null)
    || array(
      select format('grant %s on database :"name" to %s%s', privilege_type,
        case grantee when 0 then 'public' else quote_ident(pg_get_userbyid(grantee)) end,
        case when is_grantable then ' with grant option' end)
      from aclexplode(datacl))
    || array(
      select format('alter %s database :"name" set %I to %s',
        case when setrole <> 0 then format('role %I in', pg_get_userbyid(setrole)) end, name,
        -- A list is stored with its quotation marks.
        case when name !~ '^(search_path|temp_tablespaces|.*_preload_libraries)$' then quote_literal(value)
          else coalesce((
            select string_agg(quote_literal(coalesce(replace(m[1], '""', '"'), m[2])), ', ')
            from regexp_matches(value, '"((?:[^"]|"")*)"|([^, "]+)', 'g') m), quote_literal('')) end)
      from pg_db_role_setting, unnest(setconfig) line, split_part(line, '=', 1) name, substr(line, length(name) + 2) value
      where setdatabase = d.oid and name !~ '_tablespaces?$'),
  'users', array(
    with recursive needed(id) as (
      select refobjid from pg_shdepend where dbid = d.oid or (classid = 'pg_database'::regclass and objid = d.oid)
      union select setrole from pg_db_role_setting where setdatabase = d.oid
      union select member from pg_auth_members join needed on roleid = id)
    -- The first superuser, number 10, has no records in pg_shdepend.
    select rolname from pg_roles where oid = 10 or oid in (table needed)),
  'search_path', concat_ws(', ',
    (select nullif(reset_val, '') from pg_settings where name = 'search_path'),
    (select string_agg(quote_ident(nspname), ', ') from (
      select nspname from pg_namespace where nspname !~ '^(pg_|information_schema$)' order by oid limit 200) schemas)),
  'time_zone', current_setting('TimeZone'),
  'extensions', array(select extname || ' ' || extversion from pg_extension order by 1))
from pg_database d, to_jsonb(d) j
where datname = current_database();
