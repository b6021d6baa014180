#!/bin/bash
# released_rescue.sh PROGRAM COMMIT PACKED: the rescue script of a release restores a new zone. That release
# itself, packed with xz, refuses the zone.
set -euo pipefail
program=$(realpath "$1") packed=$(realpath "$3")
cd "$(dirname "$(realpath "$0")")/../.."
golden=sectors/tests/golden/v3/patches
told() { python3 -c 'import json, sys; print(json.load(sys.stdin)[sys.argv[1]])' "$1" <"$golden/expected.json"; }
fail() { echo "released_rescue.sh: $*" >&2; exit 1; }

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
git show "$2:docs/rescue/rescue.py" >"$work/old.py"
cp docs/rescue/rescue.py "$work/new.py"
ZONEWARD_WORDS=$(told words) python3 -B "$work/old.py" --target "$golden/store" --to "$work/out"
echo "$(told sha256)  $work/out$(told path)" | sha256sum --check

cd "$work"
export ZONEWARD_PASSPHRASE='a passphrase for two releases' ZONEWARD_HOME=$work/home XDG_STATE_HOME=$work/user
new_zone() {
  rm -rf home target
  "$program" -q init --target target --sector-min 1MiB </dev/null
  grep -oP '<li><span>\d+</span>\K[a-z]+' home/recovery-kit.html | sed -n 1,24p | xargs >words
}
back_up() { mkdir -p source; date +%N >source/letter; "$program" -q backup source; }
rescue() { rm -rf out; python3 -B "$1" --target target --words-file words --to out; }
restores() { rescue "$1"; diff -r source "out$work/source"; }

new_zone
back_up
restores old.py
back_up
restores old.py
restores new.py

# The outer source leaves the inner one out, has a pattern that does not explain this, and is read last.
mkdir source/private
echo diary >source/private/diary
"$program" -q source add source/private --write-only
"$program" -q backup source/private
rm source/private/diary
"$program" -q backup source --exclude '*.tmp' || [ $? = 4 ]
echo diary >source/private/diary
restores old.py
restores new.py

xz -dc "$packed" >released
chmod +x released
if ./released checkpoints 2>said; then fail "the release opens a new zone"; fi
grep newer said || fail "the release does not ask for a newer program: $(<said)"
if ZONEWARD_PASSPHRASE=$(<words) ./released --home recovered recover --target target --state-only </dev/null 2>said; then
  fail "the release recovers a new zone"
fi
grep 'use a newer zoneward' said || fail "its recovery does not ask for a newer program: $(<said)"
[ ! -e recovered/zone.redb ] || fail "the release leaves a state of a new zone behind"
