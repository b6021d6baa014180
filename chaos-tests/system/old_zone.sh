#!/bin/bash
# Makes a zone with many backups of 20 sources and no rules. Then it is searched, checked, recovered, rescued and cleaned up.
# Usage: old_zone.sh PATH-TO-ZONEWARD PATH-TO-MANY_CHECKPOINTS COUNT [WORKDIR]
# With a WORKDIR, which must be new, the zone stays there and is not cleaned up.
set -euo pipefail
zoneward=$(realpath "$1")
maker=$(realpath "$2")
count=$3
here=$(dirname "$(realpath "$0")")
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
trap 'echo "old_zone.sh: line $LINENO failed" >&2' ERR
work=$(realpath "${4-$scratch/work}")
mkdir "$work" "$work/zone"
export ZONEWARD_HOME=$work/zone/home XDG_STATE_HOME=$work/zone/state
export ZONEWARD_PASSPHRASE="a passphrase for the years" ZONEWARD_NO_DISCOVERY=true
target=$work/zone/target
# No command may hold a file open for each backup.
ulimit -n 256

for source in "$work"/files/s{0..19}; do
  mkdir -p "$source"
  for name in note {0..8}; do
    head -c 750 /dev/urandom | base64 >"$source/$name.txt"
  done
done
"$zoneward" -q init --target "$target" --passphrase-on-targets --retention none >/dev/null
"$zoneward" -q schedule set daily --pause
"$zoneward" -q backup "$work"/files/s*
"$maker" "$ZONEWARD_HOME" "$count"
echo "$count" >"$work/age"
echo "$count backups made after $SECONDS s"

"$zoneward" check --read-data
test "$("$zoneward" checkpoints | wc -l)" = $((count * 21))
test "$("$zoneward" find note.txt | wc -l)" = $((count * 20))
# Backup 20 n + 1 has written the number 20 n into the first source.
note=$work/files/s0/note.txt
changes=$(((count - 1) / 20))
test "$("$zoneward" -q versions "$note" | wc -l)" = $((changes + 1))
test "$("$zoneward" cat "21:$note")" = 20

XDG_STATE_HOME=$scratch/state "$zoneward" -q recover --home "$scratch/home" --target "$target" --to "$scratch/recovered" --api off
diff -r "$work/files" "$scratch/recovered$work/files"
echo "recovered after $SECONDS s"
python3 -B "$here/../../docs/rescue/rescue.py" --target "$target" --key "$ZONEWARD_HOME/owner-key.json" --to "$scratch/rescued" >/dev/null
diff -r "$work/files" "$scratch/rescued$work/files"
echo "rescued after $SECONDS s"

if [ $# -lt 4 ]; then
  "$zoneward" -q forget --keep-last 10 --apply --now >/dev/null
  "$zoneward" prune --apply --owner
  test "$(find "$target" -name '*.zws' | wc -l)" -lt 50
  "$zoneward" check --read-data
  "$zoneward" -q restore latest --to "$scratch/restored"
  diff -r "$work/files" "$scratch/restored$work/files"
fi
