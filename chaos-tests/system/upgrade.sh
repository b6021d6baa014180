#!/bin/bash
# upgrade.sh PROGRAM RELEASE SCENARIO: updates the nodes of a zone that a released program made below feature level 5.
#
#   behind    `zone upgrade` is typed on a node that has missed a setting and a backup. Each step of it is killed once
#   absent    one node stays offline during the upgrade, and returns afterwards
#   pair      the zone has two nodes, of which one votes
#   witness   `zone upgrade` is typed on a witness
#   waiting   one node is updated beside two that are not. It backs up by its schedule, and sends a notification
#   lost      two nodes are lost for good, so `zone recover-quorum` upgrades the zone
#   joined    the zone is at level 5 with a log from level 1. An updated node joins 0.5.0, and one returns from level 1
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "$0")/../../nodes/tests/cluster/frozen/common.sh"
[ -n "${FROZEN_ROOT:-}" ] || exec 7<"$2"
enter_namespaces "$(realpath "$1")" "$2" "$3"
mkdir /mnt/old
cat <&7 >/mnt/old/zoneward
chmod +x /mnt/old/zoneward

# old COMMAND…: runs a command or function with the released program.
old() { PATH=/mnt/old:$PATH "$@"; }
fails() { if "$@"; then return 1; fi; }
has_level() { on "$1" --json up --check | jq -e ".feature_level == $2" >/dev/null; }
has_the_setting() { on "$1" retention show | grep -qw 7654; }
has_text() { [ "$(on "$1" cat "latest:/mnt/zone/$2/file")" = "$3" ]; }
all_vote() { [ "$(on 1 node ls | grep -cE 'leader|leads|voter')" = 3 ]; }

# back_up NODE SOURCE TEXT
back_up() {
  mkdir -p "$2"
  echo "$3" >"$2/file"
  # 3 means that there were warnings.
  on "$1" backup "/mnt/zone/$2" || [ $? = 3 ]
}

# join NODE [old [OPTION]]: node 1 invites with the released program.
join() {
  old on 1 node invite --name "node$1" "${@:3}" >"/mnt/code$1" &
  soon test -s "/mnt/code$1"
  ${2:-} on "$1" join "$(head -1 "/mnt/code$1")"
  wait $!
  ${2:-} up "$1"
}

state_of() { curl -sf --unix-socket "home$1/zoneward.sock" 'http://node/local/state?level=99' | jq -S .; }

# ends_equal NODE…
ends_equal() {
  local node
  for node; do soon has_level "$node" 7; done
  for node; do has_the_setting "$node"; done
  back_up 3 laptop 'after the upgrade'
  soon has_text 1 laptop 'after the upgrade'
  has_text 3 papers missed
  on 1 check --read-data
  soon all_equal "$@"
}
all_equal() {
  local node
  state_of 1 >/mnt/state && [ -s /mnt/state ] || return
  for node; do state_of "$node" | diff /mnt/state - || return; done
}

# add_channel NODE: its notifications go to /mnt/notifications.
add_channel() {
  printf '#!/bin/sh\ncat >>/mnt/notifications\n' >/mnt/bin/notify
  chmod +x /mnt/bin/notify
  on "$1" notify add command /mnt/bin/notify --no-test
}
# Days of some seconds shorten the waits before an offline backup and before a notification.
up_with_short_days() { ZONEWARD_TEST_DAY_MS=24000 ZONEWARD_TEST_NOTICE_DAY_MS=10000 up "$@"; }

# dies_at POINT NODE: starts a daemon that is killed at this point.
dies_at() { ZONEWARD_POINT=$1:1 up "$2"; }
# shellcheck disable=SC2154 # common.sh has the array.
is_dead() { ! kill -0 "${daemons[$1]}" 2>/dev/null; }

level=()
if old zoneward init --help | grep -q -e --feature-level; then level=(--feature-level 1); fi
old on 1 init --target /mnt/zone/target --sector-min 1MiB --kit /mnt/kit.html "${level[@]}"
old on 1 schedule remove daily
old back_up 1 papers first
old up 1
join 3 old
if [ "$3" = witness ]; then
  join 2 old --witness
elif [ "$3" != pair ]; then
  join 2 old
  old soon all_vote
fi
old soon back_up 3 laptop first
if [ "$3" = waiting ]; then old on 1 schedule set often --cron '* * * * *' --idle-wait 0; fi
down TERM 3
old soon on 1 retention set --keep-last 7654
old soon back_up 1 papers missed

case $3 in
  behind)
    down KILL 1 2
    back_up 3 laptop 'without a daemon'
    up 3
    has_problem 3 upgrade-needed
    [ "$(on 3 cat 2:/mnt/zone/laptop/file)" = first ]
    fails has_the_setting 3
    fails on 3 retention set --keep-last 5
    back_up 3 laptop offline
    fails on 3 zone upgrade
    dies_at upgrade:elected 1
    dies_at upgrade:elected 2
    fails on 3 zone upgrade
    # Either may have the newest log.
    if is_dead 1; then newest=1 other=2; else newest=2 other=1; fi
    soon is_dead $newest
    dies_at upgrade:converted $newest
    fails on 3 zone upgrade
    soon is_dead $newest
    down KILL $other
    dies_at upgrade:fetched $other
    up $newest
    soon is_dead $other
    up $other
    on 3 zone upgrade
    soon has_text 1 laptop offline
    ends_equal 1 2 3
    ;;
  absent)
    down TERM 1 2
    up 1 2
    { on 1 zone upgrade 2>&1 || true; } | grep 'older release: node3'
    has_problem 1 upgrade-needed
    on 1 zone upgrade --without-absent 2>&1 | grep 'were skipped cannot back up'
    soon has_problem 1 upgrade-blocked
    has_level 1 5
    soon back_up 1 papers missed
    up 3
    ends_equal 1 2 3
    ;;
  pair)
    # A package replaces the program before it restarts the daemon.
    on 1 up --check 2>&1 | grep 'zoneward zone upgrade'
    { on 1 backup 2>&1 || true; } | grep 'the daemon is running an older release'
    down KILL 1
    up 1
    has_problem 1 upgrade-needed
    back_up 1 papers missed
    up 3
    on 3 zone upgrade
    ends_equal 1 3
    ;;
  witness)
    down TERM 1 2
    up 1 2 3
    on 2 zone upgrade
    ends_equal 1 3
    ;;
  waiting)
    echo scheduled >laptop/file
    up_with_short_days 3
    add_channel 3
    soon grep -q 'node3 makes only offline backups' /mnt/notifications
    grep -q 'zoneward zone upgrade' /mnt/notifications
    soon has_text 3 laptop scheduled
    echo 'changed since' >laptop/file
    { on 3 zone upgrade 2>&1 || true; } | grep 'older release: node1, node2'
    down TERM 1 2 3
    # No later backup may hide the loss of the offline one.
    mv laptop laptop.away
    up 1 2 3
    on 2 zone upgrade
    on 1 schedule remove often
    soon has_text 1 laptop scheduled
    mv laptop.away laptop
    ends_equal 1 2 3
    ;;
  lost)
    down KILL 1 2
    on 3 zone recover-quorum --confirm home
    up 3
    soon has_level 3 7
    has_text 3 papers missed
    back_up 3 laptop 'after the upgrade'
    on 3 check --read-data
    ;;
  joined)
    old on 1 node mark-faulty node3
    old soon on 1 zone upgrade
    old has_level 1 5
    join 4
    soon has_problem 4 upgrade-blocked
    up_with_short_days 3
    soon has_the_setting 3
    old on 1 node mark-faulty --undo node3
    soon add_channel 3
    soon grep -q 'the upgrade is waiting for node1, node2' /mnt/notifications
    for node in 1 2; do
      has_level 4 5
      down TERM $node
      up $node
    done
    ends_equal 1 2 3 4
    ;;
  *) exit 2 ;;
esac
echo "$3: passed"
