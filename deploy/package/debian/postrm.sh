#!/bin/sh
set -e
if [ "$1" = purge ]; then
  if [ -x /usr/bin/deb-systemd-helper ]; then
    deb-systemd-helper purge zoneward.service zoneward-target.service zoneward-backup.timer >/dev/null || true
  fi
  # Keys and backups are never deleted. The user zoneward-target stays, because files may belong to it.
  for folder in /var/lib/zoneward /srv/zones; do
    if [ -e "$folder" ] && ! rmdir "$folder" 2>/dev/null; then
      echo "zoneward: $folder is kept, as it may hold keys or backups. To delete it for good: sudo rm -r $folder"
    fi
  done
fi
if [ -d /run/systemd/system ]; then systemctl daemon-reload || true; fi
