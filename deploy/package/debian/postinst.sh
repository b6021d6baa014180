#!/bin/sh
set -e
case $1 in configure | abort-upgrade | abort-deconfigure | abort-remove) ;; *) exit 0 ;; esac

sh /usr/share/zoneward/prepare.sh

# The node is enabled at the first installation, and waits for a zone. Later choices of the administrator stay.
if deb-systemd-helper --quiet was-enabled zoneward.service; then
  deb-systemd-helper enable zoneward.service >/dev/null
fi
for unit in zoneward.service zoneward-target.service zoneward-backup.timer; do
  deb-systemd-helper update-state "$unit" >/dev/null || true
done

if [ -e /usr/local/bin/zoneward ]; then
  echo "zoneward: commands and services find /usr/local/bin/zoneward first. Delete it to use the package's program." >&2
fi
for unit in zoneward.service zoneward-target.service zoneward-backup.service; do
  if [ -s "/etc/systemd/system/$unit" ]; then
    echo "zoneward: /etc/systemd/system/$unit hides the package's unit. Delete it unless you want that." >&2
  fi
done

sh /usr/share/zoneward/restart.sh /usr/bin/zoneward deb-systemd-invoke
