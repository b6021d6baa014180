# shellcheck shell=bash disable=SC2317 # wait_for calls them.
# The life of a node that the package installed.

try_it() {
  [ "$(systemctl is-enabled zoneward) $(systemctl is-active zoneward)" = "enabled inactive" ] || fail "it does not wait"
  [ "$(systemctl is-enabled zoneward-target)" = disabled ] || fail "nobody asked for a target server"
  expect "the units" systemd-analyze verify --man=no /usr/lib/systemd/system/zoneward*
  [ ! -s /tmp/said ] || fail "$(cat /tmp/said)"
  expect "the package's files" dpkg --verify zoneward
  expect "a man page" zgrep -q listen /usr/share/man/man1/zoneward-up.1.gz
  expect "the libraries' notices" grep -q aws-lc-sys /usr/share/doc/zoneward/LICENSES.txt
  expect "the changelog" zgrep -qF "zoneward ($(dpkg-query -Wf '${Version}' zoneward))" /usr/share/doc/zoneward/changelog.Debian.gz
  expect "completions" bash -c 'source /usr/share/bash-completion/completions/zoneward && complete -p zoneward'
  expect "try" zoneward try /usr/share/doc/zoneward
  [ -z "$(ls -A /var/lib/zoneward)" ] || fail "try wrote into the service's home"
}

# Nobody types a command of Zoneward, and one o'clock comes.
nightly_backup() {
  echo "written in the evening" >>/home/ann/secret
  # The load of the machine that runs this test would put the backup off.
  for load in /proc/stat /proc/pressure/io; do
    if [ -e $load ]; then mount --bind /dev/null $load; fi
  done
  # A time zone in which it is one o'clock in two seconds.
  local east=$((86400 - ($(date +%s) + 2 - 3600) % 86400))
  echo "TZ=NIGHT-$(date -u -d "@$east" +%T)" >>/etc/default/zoneward
  expect "restart" systemctl restart zoneward
  is_stored() { zoneward cat latest /home/ann/secret 2>&1 | grep -q evening; }
  wait_for "the nightly backup" is_stored
}

is_running() { [ "$(zoneward --json status | jq .running)" != null ]; }
# It would take hours, unless the limit is lifted.
begin_slow_backup() {
  head -c 40M /dev/urandom >/home/ann/film
  expect "a limit" zoneward schedule limit --window 00:00-24:00 --upload 64KiB
  zoneward backup >/root/backup.log 2>&1 &
  wait_for "the backup begins" is_running
}

slow_backup_begins() { begin_slow_backup; }

cut_backup_ends() {
  expect "the service runs" systemctl is-active zoneward
  is_running || fail "the backup was not under way"
  expect "no limit" zoneward schedule limit --clear
  has_ended() { ! is_running; }
  wait_for "the backup ends by itself" has_ended
  restores /home
}

disk_plugged_in() {
  mkdir -p /media/usb
  mount --bind /mnt/drawer /media/usb
  expect "a second target" zoneward target add /media/usb/backup --name usb
  expect "backup" zoneward backup
  has_copies() { [ -n "$(find /mnt/drawer/backup -type f -size +10M)" ]; }
  wait_for "the service writes to the new disk" has_copies
}

command_as_another_user() {
  expect "a command" zoneward source set /home --before "runuser -u ann -- sh -c 'id -un >/home/ann/dump; cat /proc/self/cgroup >>/home/ann/dump'"
  expect "backup" zoneward backup
  expect "what it wrote is stored" zoneward cat latest /home/ann/dump
  has_said ann
  has_said /zoneward.service
}

# A service with mounts of its own would see another /etc, and refuse it.
etc_by_hand_and_by_service() {
  expect "stop" systemctl stop zoneward
  expect "by hand" zoneward backup /etc
  expect "start" systemctl start zoneward
  echo new >/etc/new
  expect "by the service" zoneward backup /etc
  expect "it is stored" zoneward cat latest /etc/new
}

upgrade_during_a_backup() {
  begin_slow_backup
  local backup=$! before
  before=$(daemon)
  expect "upgrade" apt-get install -y /opt/test/zoneward_*-2_*.deb
  [ "$(daemon)" != "$before" ] || fail "the service was not restarted"
  [ "$(readlink "/proc/$(daemon)/exe")" = /usr/bin/zoneward ] || fail "the old program runs"
  is_running || fail "the backup was not under way"
  expect "no limit" zoneward schedule limit --clear
  wait "$backup" || fail "the typed backup: $(cat /root/backup.log)"
  restores /home
  expect "settings stay" grep -q ^TZ= /etc/default/zoneward
}

# The package's script, with a program that cannot read the zone.
unfit_upgrade() {
  local before
  before=$(daemon)
  mv /usr/bin/zoneward /root/fit
  ln -s false /usr/bin/zoneward
  expect "configure" dpkg-reconfigure --no-reload --force zoneward
  has_said "goes on with the old one"
  mv /root/fit /usr/bin/zoneward
  [ "$(daemon)" = "$before" ] || fail "the service was restarted"
}

removal() {
  expect "remove" apt-get remove -y zoneward
  if pgrep -x zoneward; then fail "the service runs on"; fi
  install_package
  expect "the service runs again" systemctl is-active zoneward
  expect "disable" systemctl disable --now zoneward
  expect "upgrade" apt-get install -y /opt/test/zoneward_*-2_*.deb
  [ "$(systemctl is-enabled zoneward) $(systemctl is-active zoneward)" = "disabled inactive" ] || fail "it came back"
  expect "enable" systemctl enable --now zoneward
}

purge() {
  expect "purge" apt-get purge -y zoneward
  has_said "/var/lib/zoneward is kept"
  [ -z "$(find /etc /usr /srv -name '*zoneward*' -o -name zones)" ] || fail "left: $(find /etc /usr /srv -name '*zone[ws]*')"
  install_package
  expect "the service runs again" systemctl is-active zoneward
  restores /home
}
