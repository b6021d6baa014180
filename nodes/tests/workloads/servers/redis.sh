# shellcheck shell=bash disable=SC2154 # servers.rs sets SCHEME, SOCKET and PASSWORD.
create() { mkdir data; }
serve() { exec "$SCHEME-server" --port 0 --unixsocket "$SOCKET" --dir data --save '' --repl-diskless-sync-delay 0 --rdbcompression no "$@"; }
cli() { "$SCHEME-cli" -e -s "$SOCKET" "$@"; }
answers() { cli dbsize; }

fill() {
  cli eval 'for i = 1, 5000 do redis.call("hset", "orders", i, i * i); redis.call("set", "k \0\r\n\255" .. i, i) end' 0
  cli set session x ex 86400
  cli -n 3 set other 1
  cli acl setuser saver on ">$PASSWORD" '~*' +@all
  cli function load $'#!lua name=own\nredis.register_function("seven", function() return 7 end)'
}
grow() { cli eval 'for i = 1, 8000 do redis.call("set", i, string.rep(redis.sha1hex(i), 25)) end' 0 && cli save; }
orders() { cli -n "$1" hget orders 4999; }
facts() {
  orders "$1"
  cli -n "$1" eval 'return {redis.call("dbsize"), redis.call("get", "k \0\r\n\25577"), redis.call("ttl", "session") > 80000}' 0
  cli fcall seven 0
}
spoil() { cli del orders; }
empty() { cli flushall; }
is_unlocked() { cli info replication | grep connected_slaves:0; }
