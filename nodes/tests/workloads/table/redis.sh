# shellcheck shell=bash disable=SC2154,SC2034,SC2120 # See common.sh.
SCHEME=redis CLIENT=redis-cli SOCKET=$PWD/live/redis.sock
# shellcheck source=/dev/null
. "$TESTS/table/database.sh"
SHOP=0
COPY=5
OMITTED='settings.txt is not backed up'

set_up() { mkdir -p live/data; (cd live || exit; serve) >>live/log 2>&1 & till answers; }
tear_down() { cli shutdown nosave; till test ! -e "$SOCKET"; }
drop() { cli flushall; }
empty() { drop; }
exchange() { tear_down; rm -f live/data/*; set_up; cli set version 3; }
fill() {
    cli acl setuser default +config
    drop
    cli eval 'for i = 1, 2000 do redis.call("set", i, ARGV[1] .. i) end; redis.call("set", ARGV[2], 7)' 0 "$PLAIN" "$ODD"
}
look() {
    cli -n "${1:-0}" eval 'local all = redis.call("keys", "*"); table.sort(all)
        for i, key in ipairs(all) do all[i] = key .. "=" .. redis.call("get", key) end; return all' 0 | cksum
}
change() { cli set "new$RANDOM" "$PLAIN"; }
ravage() { cli eval 'for i = 100, 2000 do redis.call("del", i) end' 0; }
finds_odd() { same "$(cli eval 'return redis.call("get", ARGV[1])' 0 "$ODD")" 7; }
is_well() { is_unlocked; }
inventory() { cli acl users; cli function list; cli config get '*' | paste - - | sort; }
omit() { cli acl setuser default -config; }
by_hand() {
    guide
    SOCKET=$PWD/rescued/$SOURCE/redis.sock
    trap 'cli shutdown nosave >&2' EXIT
    till answers
    look
}
