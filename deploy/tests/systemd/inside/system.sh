#!/bin/bash
# The system's units, with each kind of target.
# shellcheck source=deploy/tests/systemd/inside/common.sh
source "$(dirname "$0")/common.sh"

sources=(/home /usr/lib/modules)
zone() { zoneward --home "$home" "$@"; }
compare() { # WHAT
  expect "$1: restore" zone restore latest --to /back
  for source in "${sources[@]}"; do same "$1" "$source" "/back$source"; done
  rm -r /back
  say "$1"
}

# The device was off when the timer was due: it makes up for that. Nobody waits for its random hour here.
now=/etc/systemd/system/zoneward-backup.timer.d/now.conf
install -D /dev/stdin "$now" <<<$'[Timer]\nRandomizedDelaySec=0'
stamp=/var/lib/systemd/timers/stamp-zoneward-backup.timer
mkdir -p "$(dirname "$stamp")"
of_backup() { systemctl show --property="$1" --value zoneward-backup; }
has_run() { # WHAT BEFORE
  if [ "$(of_backup InvocationID)" = "$2" ] || [ "$(of_backup ActiveState)" = activating ]; then return 1; fi
  [ "$(of_backup Result)" = success ] || fail "$1: $(of_backup Result)"
}
by_timer() { # WHAT
  echo "$1" >>/home/ann/letters/secret
  head -c 100000 /dev/urandom >/home/ann/shared/new
  systemctl daemon-reload
  touch --date='2 days ago' "$stamp"
  local before
  before=$(of_backup InvocationID)
  expect "$1" systemctl start zoneward-backup.timer
  wait_for "$1" has_run "$1" "$before"
  systemctl stop zoneward-backup.timer
  compare "$1"
}

cd "$test"
sudo() { "$@"; }
sudoedit() { # FILE
  if [ -d "$folder" ]; then sed -i "s|^ReadWritePaths=.*|& $folder|" "$1"; fi
}
try() { # NAME URL [OPTION…]
  expect "$1: init" zone init --target "${@:2}" --sector-min 1MiB
  expect "$1: the first backup, typed" zone backup "${sources[@]}"
  by_timer "$1: timer"

  folder=$2
  eval "$(block 3)"
  by_timer "$1: timer, closed.conf"
  rm /etc/systemd/system/zoneward-backup.service.d/closed.conf

  expect "$1: up" systemctl start zoneward
  wait_for "$1: up" test -S "$home/zoneward.sock"
  by_timer "$1: timer, up"
  expect "$1: up ends" systemctl stop zoneward
  rm -r "$home"
}
install -d -o ann -m 700 /media/ann /media/ann/stick
mount --bind /media/ann/stick /media/ann/stick
try "a folder" /srv/backup
try "another disk" /mnt/backup
try "somebody's disk" /media/ann/stick/backup
each_on_network system try
