#!/bin/bash
# The user's unit: one node, with each kind of target in turn.
# shellcheck source=deploy/tests/systemd/inside/common.sh
source "$(dirname "$0")/common.sh"

user() { as ann "$@"; }
cd "$test"
# Only now, or each case of system.sh would back the program up with /home, restore it and compare it.
install -D -o ann /root/.cargo/bin/zoneward /home/ann/.cargo/bin/zoneward
chown ann /home/ann/.cargo{,/bin}
expect "init" user zoneward init --target /home/ann/backup --sector-min 1MiB
# They stay already; to allow that to themselves they would need polkit.
expect "up" user bash -ec "loginctl() { :; }; $(block 2)"
wait_for "up" test -S /home/ann/.zoneward/zoneward.sock
pid=$(user systemctl --user show --property=MainPID --value zoneward)
[ "$(readlink "/proc/$pid/exe")" = /home/ann/.cargo/bin/zoneward ] || fail "another program runs"

stored() { # NAME
  # All of it goes where the node may write, and is read from there.
  expect "$1: backup" user zoneward backup --full /home/ann/letters
  expect "$1: restore" user zoneward restore latest --to /home/ann/back
  same "$1" /home/ann/letters /home/ann/back/home/ann/letters
  rm -r /home/ann/back
  say "$1: the user's unit"
}
last=first
try() { # NAME URL [OPTION…]
  local options=("${@:2}")
  if [ $# -gt 2 ]; then options[2]=/home/ann/$(basename "$4"); fi
  expect "$1: add" user zoneward target add "${options[@]}" --name "${1// /-}"
  expect "$1: pause the last one" user zoneward target pause "$last"
  last=${1// /-}
  stored "$1"
}
stored "a folder"
install -d -o ann -m 700 /mnt/backup/ann
try "another disk" /mnt/backup/ann/zone
each_on_network user try
expect "up ends" user systemctl --user disable --now zoneward
