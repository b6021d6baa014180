#!/bin/sh
set -e
# During an upgrade the services run on. They are restarted once the new program is in place.
if [ "$1" = remove ] && [ -d /run/systemd/system ]; then
  deb-systemd-invoke stop zoneward-backup.timer zoneward-backup.service zoneward.service zoneward-target.service || true
fi
