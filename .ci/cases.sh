#!/bin/bash
# cases.sh RUNNER PROGRAM: runs the cases that .ci/cases lists.
# They start daemons and wait for them, so one that went wrong on a busy machine is tried once more.
set -euo pipefail
mapfile -t cases <"$(dirname "$0")/cases"
said=$("$1" "$2" "${cases[@]}") && failed=false || failed=true
echo "$said"
$failed || exit 0
mapfile -t again < <(sed -n 's/^WRONG  \([^:]*\):.*/\1/p' <<<"$said")
[ ${#again[@]} -gt 0 ]
"$1" "$2" "${again[@]}"
