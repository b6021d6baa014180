#!/bin/bash
# A program that people install has no switch for tests. Usage: no_switches.sh PATH-TO-ZONEWARD
set -euo pipefail
zoneward=$(realpath "$1")
work=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -rf "$work"' EXIT
export ZONEWARD_HOME=$work/zone ZONEWARD_PASSPHRASE=no-switches-passphrase ZONEWARD_NO_DISCOVERY=true
mapfile -t heeded < <(grep -aoE 'ZONEWARD_(PLANTED|FAULT|TEST_CHEAP_KEYS|TEST_LEVEL)' "$zoneward" | sort -u)

# A program that reads one of these variables refuses a value that is no number.
"$zoneward" init --quiet --target "$work/target"
mkdir "$work/src"
echo letter >"$work/src/letter"
ZONEWARD_TEST_SECTOR_MS=x "$zoneward" backup --quiet "$work/src" || heeded+=(ZONEWARD_TEST_SECTOR_MS)
for name in ZONEWARD_TEST_{,LOCK_,NOTICE_}DAY_MS; do
  exec 3< <(exec env "$name=x" "$zoneward" --json up --api off --listen 127.0.0.1:0)
  daemon=$!
  read -r line <&3 || true
  [[ $line = *zoneward.up/1* ]] || heeded+=("$name")
  kill "$daemon" 2>/dev/null || true
  wait "$daemon" || true
done

[ ${#heeded[@]} = 0 ] || { echo "it has these switches: ${heeded[*]}" && exit 1; }
echo "it has no switch for tests"
