#!/bin/bash
# released_parity.sh PROGRAM PACKED: a release, packed with xz, reads and prunes a folder with parity.
# A release that knows no parity leaves that of pruned sectors behind, and PROGRAM removes it.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
new=$(realpath "$1") old=$work/released
xz -dc "$2" >"$old"
chmod +x "$old"
export ZONEWARD_PASSPHRASE='a passphrase for two releases' ZONEWARD_HOME=$work/home XDG_STATE_HOME=$work/user LC_ALL=C.UTF-8
cd "$work"

fail() { echo "released_parity.sh: $*" >&2; exit 1; }
copies() { find target/zones -name "*.$1" -printf '%f\n' | cut -d. -f1 | sort; }
back_up() {
  head -c 3M /dev/urandom >source/changes
  "$1" -q backup source
}
cut_ends() { truncate -s -100 target/zones/*/sectors/*/*.zws; }
restores() {
  "$1" -q restore latest --to out
  diff -r source "out$work/source"
  rm -r out
}

mkdir source
"$old" -q init --target target --sector-min 1MiB </dev/null
head -c 2M /dev/urandom >source/stays
back_up "$old"
own_parity=$(copies zwp)
for _ in 1 2 3; do back_up "$new"; done
copies zwp >before-prune
restores "$old"
"$old" -q forget --keep-last 1 --apply --now
"$old" -q prune --apply --owner --max-waste 0
"$old" -q check --read-data
[ -n "$(comm -13 <(copies zws) before-prune)" ] || fail "the release has removed no sector that had parity"
orphans=$(comm -13 <(copies zws) <(copies zwp))
if [ "$own_parity" ]; then
  [ -z "$orphans" ] || fail "the release knows parity, and has left that of a pruned sector"
else
  [ "$orphans" ] || fail "the release knows no parity, and yet none is left to clean up"
fi
restores "$new"
"$new" -q check --read-data
[ "$(copies zws)" = "$(copies zwp)" ] || fail "after a full read, sectors and parity are not of the same copies"
cut_ends
restores "$new"
if [ "$own_parity" ]; then
  cut_ends
  restores "$old"
fi
