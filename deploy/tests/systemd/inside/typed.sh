#!/bin/bash
# A unit does what the same command does when root types it: for a home that is a link, and for commands of sources.
# shellcheck source=deploy/tests/systemd/inside/common.sh
source "$(dirname "$0")/common.sh"

zone() { zoneward --home "$home" "$@"; }
ends() { [ "$(systemctl show --property=ActiveState --value zoneward-backup)" = deactivating ]; }
has_ended() { ! ends; }

# It was started too early, and that is no obstacle.
if systemctl start zoneward-backup 2>/dev/null; then fail "a backup without a zone"; fi
rmdir "$home" || fail "a backup without a zone left something"
mkdir -p /srv/large/zone
ln -s /srv/large/zone "$home"
expect "init" zone init --target /srv/typed --sector-min 1MiB
expect "a typed backup" zone backup /home/ann/shared
echo dump >/root/dump
begun=/srv/large/begun go=/srv/large/go ended=/srv/large/ended
expect "commands" zone source set /home/ann/shared --before 'cp ~/dump /home/ann/shared/dump' \
  --after "touch $begun; until [ -e $go ]; do sleep 0.1; done; touch $ended"
touch $go
expect "a backup" systemctl start zoneward-backup
expect "what a command wrote is stored" zone cat latest /home/ann/shared/dump

# Whoever stops a backup does not stop the command that starts a database again.
rm $begun $go $ended
systemctl start --no-block zoneward-backup
wait_for "the command after a source" test -e $begun
systemctl stop --no-block zoneward-backup
wait_for "the unit is told to stop" ends
touch $go
wait_for "the unit ends" has_ended
[ -e $ended ] || fail "the command after a source was killed"

# The command also runs if all processes of the unit are killed at once.
rm $begun $go $ended
systemctl start --no-block zoneward-backup
wait_for "the command after a source" test -e $begun
rm $begun
systemctl kill --signal=KILL zoneward-backup
wait_for "the command runs again" test -e $begun
touch $go
wait_for "the unit ends" has_ended
[ -e $ended ] || fail "the command after a killed backup did not run"
say "commands of sources"
rm -r /srv/large "$home" /home/ann/shared/dump
systemctl reset-failed
