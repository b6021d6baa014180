# shellcheck shell=bash
# The tarball, on a machine without the package.

install_tarball() {
  (cd /opt/test && sha256sum --quiet --check SHA256SUMS && grep -q tar.gz SHA256SUMS) || fail "the checksums"
  find /usr/local /etc/systemd ! -type d | sort >/root/before
  tar -C /opt -xzf /opt/test/zoneward-*.tar.gz
  refused 1 runuser -u nobody -- /opt/zoneward-*/install.sh
  has_said "needs root"
  refused 2 /opt/zoneward-*/install.sh --unknown
  touch "$(echo /opt/zoneward-*/files/share/man/man1)/zoneward-gone.1.gz"
  # Root may have any umask, and users must be able to run the program.
  (umask 077 && expect "install" /opt/zoneward-*/install.sh)
}

upgrade_tarball() {
  local before
  before=$(daemon)
  echo "ZONEWARD_LOG=warn" >>/etc/default/zoneward
  rm /opt/zoneward-*/files/share/man/man1/zoneward-gone.1.gz
  expect "upgrade" /opt/zoneward-*/install.sh
  [ "$(daemon)" != "$before" ] || fail "the service was not restarted"
  [ ! -e /usr/local/share/man/man1/zoneward-gone.1.gz ] || fail "a file of the old version is left"
  expect "settings stay" grep -q ^ZONEWARD_LOG= /etc/default/zoneward
  expect "a target server" systemctl enable --now zoneward-target
  wait_for "its URL" test -s /srv/zones/server/url
  restores /home
}

uninstall_tarball() {
  rm -r /opt/zoneward-*
  expect "uninstall" /usr/local/share/zoneward/install.sh --uninstall
  has_said "kept: /var/lib/zoneward"
  if pgrep -x zoneward; then fail "a service runs on"; fi
  find /usr/local /etc/systemd ! -type d | sort | diff /root/before - || fail "files are left"
  [ -e /var/lib/zoneward/zone.redb ] || fail "the zone is gone"
}
