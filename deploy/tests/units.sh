#!/bin/bash
# What the units in deploy/systemd call is a command of the program, and old systemd finds it too.
# usage: units.sh ZONEWARD
set -euo pipefail
zoneward=$(realpath "$1")
cd "$(dirname "$(realpath "$0")")/../systemd"
fail() { echo "FAILED: $1"; exit 1; }
for unit in *.service user/*.service; do
  called=$(sed -n 's/^ExecStart=//p' "$unit")
  # A bare name is looked for in /usr/local/bin and /usr/bin, whatever PATH says.
  case $called in
    "zoneward "*) ;;
    "/usr/bin/env zoneward "*) grep -q '^Environment=PATH=' "$unit" || fail "$unit: which PATH?" ;;
    *) fail "$unit calls $called" ;;
  esac
  # Ubuntu 22.04 has systemd 249, which does not know it.
  if grep -q '^ExecSearchPath=' "$unit"; then fail "$unit needs systemd 250"; fi
  # Options from a settings file are none by default.
  called=${called%% \$*}
  read -ra words <<<"${called#*zoneward }"
  "$zoneward" "${words[@]}" --help >/dev/null || fail "$unit: $called"
  called=$(sed -n 's/^ExecStopPost=-.*zoneward //p' "$unit")
  [ -z "$called" ] || "$zoneward" "$called" --help >/dev/null || fail "$unit: $called"
  echo "$unit calls what there is"
done
