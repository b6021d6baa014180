#!/bin/sh
# Makes the user and the folders that the services need. Folders that exist keep their owner and mode, which tmpfiles.d
# would change at each boot.
set -eu
is_missing() { [ ! -e "$1" ] && [ ! -L "$1" ]; }

if is_missing /var/lib/zoneward; then install -d -m 700 /var/lib/zoneward; fi
if command -v systemd-sysusers >/dev/null; then
  systemd-sysusers zoneward.conf
elif ! id zoneward-target >/dev/null 2>&1; then
  useradd --system --user-group --no-create-home --home-dir /srv/zones --shell /bin/false zoneward-target
fi
if is_missing /srv/zones && ! install -d -m 700 -o zoneward-target -g zoneward-target /srv/zones; then
  echo "zoneward: /srv/zones cannot be made. A target server needs another folder: see /etc/default/zoneward-target" >&2
fi
