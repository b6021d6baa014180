#!/bin/bash
# mixed.sh PROGRAM RELEASED: a zone with a node of the first release works without a roster, and gets one once all are new.
set -euo pipefail
new=$(realpath "$1") old=$(realpath "$2")
work=$(mktemp -d)
declare -A program pid
trap 'kill "${pid[@]}" 2>/dev/null || true; wait; rm -rf "$work"' EXIT
export ZONEWARD_PASSPHRASE='a passphrase for a mixed zone' ZONEWARD_NO_DISCOVERY=1 XDG_STATE_HOME=$work/user LC_ALL=C.UTF-8

fail() { echo "mixed.sh: $*" >&2; exit 1; }
on() { "${program[$1]}" --home "$work/$1" "${@:2}" </dev/null; }
unsigned() { env -u ZONEWARD_PASSPHRASE "${program[$1]}" --home "$work/$1" "${@:2}" </dev/null; }

# says TEXT COMMAND...: whether the command prints the text, however it ends.
says() { [[ $("${@:2}" 2>&1) == *"$1"* ]]; }

soon() {
  for _ in $(seq 600); do "$@" && return; sleep 0.2; done
  fail "never: $*"
}

start() {
  rm -f "$work/$1.up"
  "${program[$1]}" --home "$work/$1" --json up --listen 127.0.0.1:0 --api off >"$work/$1.up" 2>"$work/$1.log" </dev/null &
  pid[$1]=$!
  soon grep -qs zoneward.up/1 "$work/$1.up"
}

stop() { kill "${pid[$1]}"; wait "${pid[$1]}" || true; unset "pid[$1]"; }

invite() {
  rm -f "$work/code"
  "${program[$1]}" --home "$work/$1" -q node invite --name "$2" >"$work/code" </dev/null &
  pid[invite]=$!
  soon test -s "$work/code"
}

join() {
  invite "$1" "$2"
  on "$2" -q join "$(cat "$work/code")"
  wait "${pid[invite]}"
  unset 'pid[invite]'
  start "$2"
}

votes() { [ "$(on nas node ls | grep -cE ' (leader|voter) ')" = "$1" ]; }
has_level() { says "feature level $1" on nas up --check || fail "the feature level is not $1"; }
same_keys() { cmp -s "$work/$1/owner-key.json" "$work/$2/owner-key.json"; }
back_up() { date +%N >"$work/source/file"; on "$1" -q backup "$work/source" --shared --copies 1; }

program=([nas]=$new [laptop]=$old [desktop]=$new [spare]=$new [late]=$old)
mkdir "$work/source"
on nas -q init --target "$work/target" --sector-min 1MiB --feature-level 1
start nas

echo "an old device joins a new one, and invites a new one"
join nas laptop
join laptop desktop
soon votes 3
back_up nas
says "update zoneward on laptop" on nas node confirm || fail "node confirm does not name the old device"
says "update zoneward on laptop" on nas retention set --prune auto || fail "--prune auto does not name the old device"
if says "node confirm" on nas status; then fail "status asks for a list that cannot be signed"; fi

echo "both programs change keys and devices as the first release does"
on desktop -q key rotate
soon same_keys desktop laptop
ZONEWARD_NEW_PASSPHRASE=$ZONEWARD_PASSPHRASE on laptop -q key passphrase
soon same_keys laptop nas
join nas spare
unsigned laptop -q node standby spare >/dev/null
unsigned nas -q node wipe spare --confirm spare >/dev/null
wait "${pid[spare]}"
unset 'pid[spare]'
[ ! -e "$work/spare/secrets" ] || fail "the spare device was not wiped"
back_up laptop
has_level 1

echo "once all are new, the owner signs the list"
stop laptop
program[laptop]=$new
start laptop
soon says "zoneward node confirm" on nas status
on nas -q node confirm
has_level 2
back_up laptop

echo "the first release is turned away, and leaves nothing behind"
invite nas late
says "needs a newer zoneward" on late join "$(cat "$work/code")" || fail "an old device was not told why it cannot join"
stop invite
if says late on nas node ls; then fail "the old device is in the zone"; fi
stop laptop
program[laptop]=$old
says newer on laptop checkpoints || fail "the first release opens a zone with a roster"
program[laptop]=$new
start laptop
back_up desktop
on laptop -q check --read-data
on nas -q retention set --prune auto >/dev/null
has_level 3

echo "a zone of the first release stays open to it, and a new one is closed to it"
mkdir "$work/photos"
head -c 20M /dev/urandom >"$work/photos/film"
program+=([upgraded]=$old [fresh]=$new)
for zone in upgraded fresh; do
  on "$zone" -q init --target "$work/$zone-target" >/dev/null
  program[$zone]=$new
  on "$zone" -q backup "$work/photos"
  program[$zone]=$old
  if [ "$zone" = upgraded ]; then
    on "$zone" -q check --read-data
  else
    says newer on "$zone" check --read-data || fail "the first release judges sectors with shared leaves"
  fi
done

echo "a home in a backup of the first release is named, and goes into no export"
program[ann/home]=$old
mkdir "$work/ann"
echo letter >"$work/ann/letter"
on ann/home -q init --target "$work/ann-target" --sector-min 1MiB >/dev/null
on ann/home -q backup "$work/ann"
program[ann/home]=$new
says zone-secret on ann/home find zone-secret || fail "the first release stored no home"
says "$work/ann/home" on ann/home check || fail "check does not name the stored home"
on ann/home -q user add ann --source "$work/ann"
ZONEWARD_USER_PASSPHRASE=$ZONEWARD_PASSPHRASE on ann/home -q user key ann --passphrase --kit "$work/ann.html"
on ann/home -q user export ann --to "$work/export"
program[guest]=$new
on guest -q recover --target "$work/export" --to "$work/out"
[ "$(find "$work/out" -type f)" = "$work/out$work/ann/letter" ] || fail "the export holds more or less than the letter"

echo "a target server of the first release goes on working, and status names it"
"$old" --home "$work/server" --json target token add --data "$work/served" --account ann |
  (umask 077; jq '{token}' >"$work/credentials")
"$old" --home "$work/server" --json target serve --data "$work/served" --listen 127.0.0.1:0 --host 127.0.0.1 \
  >"$work/server.up" 2>"$work/server.log" </dev/null &
pid[server]=$!
soon test -s "$work/server.up"
program[client]=$new
on client -q init --target "$(head -n 1 "$work/server.up" | jq -r .url)" --credentials-file "$work/credentials" \
  --sector-min 1MiB >/dev/null
on client -q backup "$work/source"
on client -q check --read-data
says "served by an older zoneward" on client status || fail "status does not name the older server"
echo "all right"
