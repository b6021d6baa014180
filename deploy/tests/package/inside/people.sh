# shellcheck shell=bash
# What several parts of package.sh do on their machines. It follows deploy/tests/systemd/inside/common.sh.
unset ZONEWARD_TARGET_DATA

has_said() { grep -qF -- "$1" /tmp/said || fail "it did not say \"$1\", but: $(cat /tmp/said)"; }
refused() { # CODE COMMAND…
  local code=0
  "${@:2}" >/tmp/said 2>&1 || code=$?
  [ "$code" = "$1" ] || fail "${*:2}: exit $code, not $1: $(cat /tmp/said)"
}
daemon() { systemctl show --property=MainPID --value "${1:-zoneward}"; }
# The troubles that `doctor` finds with services, one a line.
service_troubles() { # [COMMAND_BEFORE_IT…]
  { "$@" zoneward --json doctor || true; } | jq -r '.checks[] | select(.check == "service") | .trouble.kind // "well"'
}
# shellcheck disable=SC2120 # Other files pass them.
service_is_well() { [ "$(service_troubles "$@")" = well ] || fail "doctor: $("$@" zoneward doctor 2>&1)"; }

install_package() {
  expect "install" apt-get install -y /opt/test/zoneward_*-1_*.deb
}

add_ann() {
  useradd --create-home --shell /bin/bash ann
  chmod 700 /home/ann
  as ann sh -c 'cd; umask 077; echo "only mine" >secret; head -c 300000 /dev/urandom >noise; ln -s secret link'
}

restores() { # FOLDER
  expect "restore" zoneward restore latest "$1" --to /back
  same "restore" "$1" "/back$1"
  rm -r /back
}

signs_in_once() { # LINK
  local form="secret=${1#*code=}" cookies=() http
  for _ in 1 2; do
    exec {http}<>/dev/tcp/127.0.0.1/7440
    printf 'POST /login HTTP/1.0\r\nHost: localhost\r\nSec-Fetch-Site: same-origin\r\nContent-Length: %s\r\n\r\n%s' ${#form} "$form" >&$http
    cookies+=("$(grep -aci '^set-cookie: zoneward' <&$http || true)")
    exec {http}>&-
  done
  [ "${cookies[*]}" = "1 0" ] || fail "the link $1 gave these numbers of cookies: ${cookies[*]}"
}

# The first screen of the README.
first_backup() {
  add_ann
  # Only a terminal is shown a link.
  expect "init" script -qec "zoneward init --target /mnt/disk/backup" /dev/null </dev/null
  has_said "State directory: /var/lib/zoneward"
  has_said "zoneward.service is running and starts at each boot"
  signs_in_once "$(grep -o 'http://127.0.0.1:7440/login?code=[A-Z0-9-]*' /tmp/said)"
  expect "the service runs" systemctl is-active zoneward
  expect "backup" zoneward backup /home
  restores /home
  service_is_well
  refused 10 as ann zoneward status
  has_said "run the command with sudo"
}

comes_back() {
  expect "the service runs" systemctl is-active zoneward
  date >>/home/ann/secret
  expect "backup" zoneward backup
  restores /home
}
