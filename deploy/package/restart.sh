#!/bin/sh
# Brings the services onto a program that was just installed. A node keeps its old program if the new one cannot read
# its zone. A service that does not start is reported, but is no reason to undo the installation.
# usage: restart.sh PROGRAM SYSTEMCTL     SYSTEMCTL is the command that starts units
set -eu
program=$1
invoke=$2
[ -d /run/systemd/system ] || exit 0
ask() { "$invoke" "$1" "$2" || echo "zoneward: $2 did not start. This shows why: journalctl -e -u $2" >&2; }

systemctl daemon-reload
# Target servers are upgraded before nodes.
if systemctl --quiet is-active zoneward-target.service; then
  ask restart zoneward-target.service
elif systemctl --quiet is-enabled zoneward-target.service; then
  ask start zoneward-target.service
fi

if ! systemctl --quiet is-active zoneward.service; then
  if systemctl --quiet is-enabled zoneward.service; then ask start zoneward.service; fi
elif "$program" --home /var/lib/zoneward --quiet up --check; then
  ask restart zoneward.service
else
  echo "zoneward: the new program cannot read this zone, so the service goes on with the old one." >&2
  echo "zoneward: install the former version again before the next boot." >&2
fi
