# shellcheck shell=bash disable=SC2154,SC2034,SC2120 # See common.sh.
SCHEME=mariadb CLIENT=mariadb-dump SOCKET=$PWD/live/sock
# shellcheck source=/dev/null
. "$TESTS/table/database.sh"
odd=\`${ODD//\`/\`\`}\`
OMITTED='without their history: shop.prices'

drop() { sql mysql 'drop database if exists shop; drop database if exists old'; }
empty() { drop; sql mysql 'create database shop'; sql shop "create table orders(id int, s text); create table $odd(n int)"; }
# The application has made its tables, and noted their version.
exchange() { empty; sql shop "insert into $odd values (1), (2), (3)"; }
fill() { exchange; sql shop "insert into orders select seq, concat(md5(seq), ' $PLAIN') from seq_1_to_12000"; }
look() { sql "${1:-shop}" "select sum(crc32(concat(id, s))), (select sum(n) from $odd) from orders"; }
change() { sql shop "insert into orders values (0, '$PLAIN')"; }
finds_odd() { same "$(sql shop "select sum(n) from $odd")" 6; }
# A lock that a backup has left would hold this up.
is_well() { sql shop 'set lock_wait_timeout = 1; lock tables orders write'; }
inventory() {
    sql mysql "show databases; show tables from shop; select user, host from user order by 1, 2; show slave hosts;
        select variable_name, global_value from information_schema.system_variables
        where global_value_origin = 'SQL' and global_value != default_value order by 1"
}
omit() { sql shop 'create table prices(n int) with system versioning'; }
ravage() {
    if [ "$CONTINUOUS" ]; then sql shop 'delete from orders where id > 100'; else sql shop 'update orders set s = sha2(s, 256)'; fi
}
