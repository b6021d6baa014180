#!/bin/bash
# The power is back, and nobody did anything.
# shellcheck source=deploy/tests/systemd/inside/common.sh
source "$(dirname "$0")/common.sh"

for unit in zoneward.service zoneward-target.service zoneward-backup.timer; do
  wait_for "$unit is back" systemctl is-active --quiet $unit
done
wait_for "the node of bob is back" as bob systemctl --user is-active --quiet zoneward
wait_for "the node answers" test -S "$home/zoneward.sock"
expect "a backup" zoneward --home "$home" backup
say "everything is back after a power cut"
