#!/bin/bash
# What has to come back after the power was cut.
# shellcheck source=deploy/tests/systemd/inside/common.sh
source "$(dirname "$0")/common.sh"

expect "init" zoneward --home "$home" init --target /srv/last --sector-min 1MiB
expect "the first backup" zoneward --home "$home" backup /home/ann/shared
expect "up" systemctl enable --now zoneward zoneward-backup.timer
wait_for "up" test -S "$home/zoneward.sock"
is_stored() { as bob zoneward cat latest /srv/bob/diary 2>&1 | grep -q second; }
wait_for "a node makes a backup by its schedule" is_stored
say "a schedule"
