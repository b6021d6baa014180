# shellcheck shell=bash
# Zones in ~/.zoneward, on a machine that gets the package later.

# Types what `doctor` advises against a trouble.
follow_advice() { # KIND USER [OPTION…]
  local advice
  advice=$({ as "$2" zoneward "${@:3}" --json doctor || true; } | jq -er ".checks[].trouble | select(.kind == \"$1\") | .commands[0]")
  expect "$advice" as "$2" sh -c "$advice"
}

own_zones_from_before() {
  add_ann
  as ann sh -c 'mkdir ~/letters; echo first >~/letters/one'
  dpkg-deb -x /opt/test/zoneward_*-1_*.deb /opt/before
  local before=/opt/before/usr/bin/zoneward
  expect "ann's zone" as ann $before init --target /home/ann/backup
  expect "ann's backup" as ann $before backup /home/ann/letters
  expect "root's zone" $before init --target /srv/root
  expect "root's backup" $before backup /etc/passwd
  install_package
  expect "ann's zone is found" as ann zoneward cat latest /home/ann/letters/one
  expect "root's zone is found" zoneward cat latest /etc/passwd
  mv /root/.zoneward /srv/home

  expect "ann stays" loginctl enable-linger ann
  wait_for "the systemd of ann" test -S "/run/user/$(id -u ann)/bus"
  follow_advice no-service ann
  # The system's unit is enabled too, but has no zone.
  service_is_well as ann
}

service_beside_a_users() {
  # Ann's node has the port.
  expect "init" zoneward init --target /srv/backup
  service_troubles | grep -qx port-taken || fail "doctor does not say that the port is taken"
  service_troubles as ann | grep -qx port-shared || fail "doctor does not name the port"
  printf 'ZONEWARD_LISTEN=0.0.0.0:7442\nZONEWARD_API=127.0.0.1:7439\n' >>/etc/default/zoneward
  expect "restart" systemctl restart zoneward
  service_is_well
  service_is_well as ann
  expect "stop" systemctl stop zoneward
  find /var/lib/zoneward -mindepth 1 -delete
}

# The steps are those of docs/getting-started/install.md.
home_of_a_user_moves() {
  echo 'ann ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/ann
  local steps
  steps=$(awk '/^## /{ here = /Moving/ } /^```$/{ on = 0 } on; here && /^```sh/{ on = 1 }' /usr/share/doc/zoneward/docs/getting-started/install.md)
  [ -n "$steps" ] || fail "docs/getting-started/install.md has no steps"
  expect "the move" as ann bash -ec "$steps"
  echo "after the move" >>/home/ann/letters/one
  expect "backup" as ann sudo zoneward backup
  expect "the old checkpoint" as ann sudo -E zoneward cat 1 /home/ann/letters/one
  restores /home/ann/letters
  service_is_well
  expect "stop" systemctl stop zoneward
  find /var/lib/zoneward -mindepth 1 -delete
}

home_in_another_place() {
  follow_advice no-service root --home /srv/home
  service_is_well
  expect "its zone is the service's" zoneward cat latest /etc/passwd
}
