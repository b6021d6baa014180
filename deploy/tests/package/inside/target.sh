# shellcheck shell=bash disable=SC2317 # wait_for calls them.
# The package's target server on the machine `friend`, and a node that uses it.

target_server() {
  echo 'ZONEWARD_TARGET_OPTIONS="--host friend --lock-days 1"' >>/etc/default/zoneward-target
  expect "start" systemctl enable --now zoneward-target
  wait_for "its URL" grep -qs //friend: /srv/zones/server/url
  [ "$(stat -c %U "/proc/$(daemon zoneward-target)")" = zoneward-target ] || fail "it runs as another user"
  zoneward --quiet target token add --data /srv/zones --account ann --code >/root/code
}

backup_to_a_friend() {
  expect "add" zoneward target add - --name friend </root/code
  expect "remove the film" rm /home/ann/film
  for target in first usb; do expect "pause" zoneward target pause $target; done
  expect "backup" zoneward backup --full
}

server_comes_back() {
  local before
  before=$(daemon zoneward-target)
  [ "$before" != 0 ] || fail "the server is not back"
  expect "upgrade" apt-get install -y /opt/test/zoneward_*-2_*.deb
  [ "$(daemon zoneward-target)" != "$before" ] || fail "the server was not restarted"
  listens() { [ -n "$(ss -Htln sport 7443)" ]; }
  wait_for "it listens" listens
}

# The home is lost, and both disks.
recovery_from_a_friend() {
  local words url
  words=$(grep -oP '</span>\K[a-z]+(?=</li>)' /var/lib/zoneward/recovery-kit.html | sed -n 1,24p | xargs)
  url=$(zoneward --json target ls | jq -r '.targets[] | select(.name == "friend") | .url')
  expect "stop" systemctl stop zoneward
  find /var/lib/zoneward /mnt/disk /mnt/drawer -mindepth 1 -delete
  ZONEWARD_PASSPHRASE=$words expect "recover" zoneward recover --target "$url" --credentials-file /root/code --to /back
  same "recover" /home /back/home
  expect "a boot before the files are in place" systemctl start zoneward
  [ "$(systemctl is-active zoneward)" = inactive ] || fail "the service does not wait for the end of the recovery"
  expect "finish" zoneward recover --finish
  has_said "zoneward.service is running and starts at each boot"
  expect "the service runs" systemctl is-active zoneward
}

server_is_purged() {
  expect "purge" apt-get purge -y zoneward
  has_said "/srv/zones is kept"
  if pgrep -x zoneward; then fail "the server runs on"; fi
  [ -z "$(find /etc /var/lib -name '*zoneward*')" ] || fail "left: $(find /etc /var/lib -name '*zoneward*')"
}
