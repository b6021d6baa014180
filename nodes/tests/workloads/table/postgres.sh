# shellcheck shell=bash disable=SC2154,SC2034,SC2120 # See common.sh.
SCHEME=postgres CLIENT=psql SOCKET=$PWD/live/.s.PGSQL.5432
# shellcheck source=/dev/null
. "$TESTS/table/database.sh"
odd=\"${ODD//\"/\"\"}\"

set_up() { sql postgres "alter system set max_slot_wal_keep_size = '1GB'; select pg_reload_conf()"; }
drop() { sql postgres 'drop database if exists shop with (force); drop database if exists old'; }
empty() { drop; sql postgres 'create database shop'; sql shop "create table orders(id int, s text); create table $odd(n int)"; }
# The application has made its tables, and noted their version.
exchange() { empty; sql shop "insert into $odd values (1), (2), (3)"; }
fill() {
    exchange
    sql shop "insert into orders select g, md5(g::text) || ' $PLAIN' from generate_series(1, 12000) g;
        drop role if exists reader; select pg_drop_replication_slot(slot_name) from pg_replication_slots where not active"
}
look() { sql "${1:-shop}" "select md5(string_agg(s, '' order by id, s)), (select sum(n) from $odd) from orders"; }
change() { sql shop "insert into orders values (0, '$PLAIN')"; }
finds_odd() { same "$(sql shop "select sum(n) from $odd")" 6; }
is_well() { sql shop "begin; set local lock_timeout = '5s'; lock orders; commit"; }
inventory() {
    sql shop "select slot_name from pg_replication_slots union select datname from pg_database union select rolname from pg_roles
        union select tablename from pg_tables where schemaname = 'public' union select name from pg_file_settings order by 1"
}

if [ "$CONTINUOUS" ]; then
    OMITTED='empty after a restore: shop/scratch'
    omit() { sql shop 'create unlogged table scratch(n int)'; }
    ravage() { sql shop 'delete from orders where id > 100'; }
    by_hand() {
        local top=$PWD
        # The guide calls the server as whoever types it, and root may not run that.
        # shellcheck disable=SC2317
        postgres() { mv data "$top/hand"; cd "$top/hand" || exit; chown -R --reference="$top/live" .; "${as[@]}" env postgres "$1" -D data "${@:4}"; }
        mkdir hand
        guide
        unset -f postgres
        cp live/data/pg_hba.conf hand/data
        (cd hand || exit; serve) >hand/log 2>&1 &
        trap 'kill $!; wait' EXIT
        export PGHOST=$top/hand
        till answers
        look
    }
else
    OMITTED='passwords of its users are not backed up'
    omit() {
        sql postgres 'create role reader login in role pg_read_all_data'
        zoneward source set "$SOURCE" --from "reader@$SOCKET"
    }
    ravage() { sql shop 'update orders set s = md5(s) || md5(s || id)'; }
fi
