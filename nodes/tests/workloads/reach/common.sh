# shellcheck shell=bash disable=SC2034 # The other scripts use these names.
# reach.rs runs each function in namespaces of its own, with a new zone whose target is the folder `target`.
here=$(dirname "${BASH_SOURCE[0]}")
root=$here/../../../..
# shellcheck source=/dev/null
. "$root/chaos-tests/system/guests/common.sh"
# shellcheck source=/dev/null
. "$here/servers.sh"
ip link set lo up
python=${ZONEWARD_TEST_PYTHON:-python3}
grep -oP '</span>\K[a-z]+(?=</li>)' zone/recovery-kit.html | xargs | (umask 077; cat >words)

# block PAGE WORDS: the block of commands in a page of the manual that has these words.
block() { awk -v words="$2" '/^```/ { if (open && index(all, words)) { printf "%s", all; exit } open = !open; all = ""; next } { all = all $0 "\n" }' "$root/docs/$1" | grep ''; }
# follow PAGE WORDS [SED]: types that block.
follow() { local lines; lines=$(block "$1" "$2" | sed "s/sudo //; ${3:-}"); eval "$lines"; }

add_own() { mkdir own; echo own >own/file; zoneward -q source add own; }
noise() { head -c "$1" /dev/urandom; }
status() { zoneward --json status | jq -e "$1" >/dev/null; }
has_trouble() { status ".troubles | any(.kind == \"$1\" and .severity != \"info\")"; }
backups() { zoneward --json checkpoints | jq '.checkpoints | length'; }
has_backups() { [ "$(backups)" = "$1" ]; }
# tree FOLDER FORMAT: all that is compared of a tree.
tree() { (cd "$1" && find . -mindepth 1 ! -type d -printf "%p %y %l $2\n" | sort && find . -type d | sort && find . -type f -exec cksum {} + | sort); }
# restores CP:NAME FOLDER [FORMAT]
restores() {
    rm -rf out
    zoneward -q restore "$1" --to out
    diff <(tree "$2" "${3:-}") <(tree out "${3:-}")
}
up() {
    zoneward --json up --listen 127.0.0.1:0 "$@" >up.json 2>up.log &
    daemon=$!
    till grep -q zoneward.up/1 up.json
}
down() { finish "$daemon"; }

web() { curl -sfL --noproxy '*' -b jar -c jar "$@"; }
# post PAGE FIELD=VALUE…: a form of the console on port 7443.
post() {
    local field fields=() console=http://127.0.0.1:7443
    for field in "${@:2}"; do fields+=(--data-urlencode "$field"); done
    web -H "Origin: $console" -H 'Sec-Fetch-Site: same-origin' "${fields[@]}" "$console/$1"
}

# relay OPTION…: the line from port 4000 to the server on port 4001. `moved` gets a line with its bytes when it ends.
relay() {
    python3 -S "$here/relay.py" 4000 4001 "$@" >>moved 2>relay.log &
    line=$!
    till eval "ss -Htln sport = :4000 | grep -q ."
}
end_relay() { kill "$line" 2>/dev/null || true; wait "$line"; rm -f paused go; }
