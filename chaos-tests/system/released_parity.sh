#!/bin/bash
# released_parity.sh PROGRAM PACKED: a release, packed with xz, reads and prunes a folder with parity, which it does not know.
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
restores() {
  "$1" -q restore latest --to out
  diff -r source "out$work/source"
  rm -r out
}

mkdir source
"$old" -q init --target target --sector-min 1MiB </dev/null
head -c 2M /dev/urandom >source/stays
for program in "$old" "$new" "$new" "$new"; do
  head -c 3M /dev/urandom >source/changes
  "$program" -q backup source
done
restores "$old"
"$old" -q forget --keep-last 1 --apply --now
"$old" -q prune --apply --owner --max-waste 0
"$old" -q check --read-data
[ -n "$(comm -13 <(copies zws) <(copies zwp))" ] || fail "the release has removed no sector that had parity"
restores "$new"
"$new" -q check --read-data
[ "$(copies zws)" = "$(copies zwp)" ] || fail "after a full read, sectors and parity are not of the same copies"
for sector in target/zones/*/sectors/*/*.zws; do truncate -s -100 "$sector"; done
restores "$new"
