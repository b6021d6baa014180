#!/bin/bash
# The units in deploy/systemd, run by a systemd that boots in a container of its own: they back up to every kind of target,
# and what is restored is what was there. Needs root, loop devices and systemd-nspawn, and takes some two minutes.
# usage: systemd.sh ZONEWARD
set -euo pipefail
zoneward=$(realpath "$1")
here=$(dirname "$(realpath "$0")")
work=$(mktemp -d)
chmod 755 "$work"
# The container's processes are in a control group of their own, which its systemd takes for the whole machine's.
groups=$work/groups
group=$groups$(sed -n 's/^0:://p' /proc/self/cgroup)/zoneward-$$
clean() {
  if [ -n "${run-}" ]; then
    kill "$run" 2>/dev/null || true
    wait "$run" || true
  fi
  if [ -d "$group" ]; then
    for _ in {1..600}; do
      if grep -qx 'populated 0' "$group/cgroup.events"; then break; fi
      sleep 0.1
    done
    find "$group" -depth -type d -exec rmdir {} +
  fi
  if mountpoint -q "$groups"; then umount "$groups"; fi
  rm -rf --one-file-system "$work"
}
trap clean EXIT
mkdir "$groups"
mount -t cgroup2 none "$groups"
mkdir "$group"

# All that is started ends with the first process there, and reaches no network but its own loopback.
# shellcheck disable=SC2016 # The inner shell is to read them.
timeout --kill-after=2 900 bash -c 'echo 0 >"$1/cgroup.procs" && exec "${@:2}"' enter "$group" \
  unshare --mount --net --ipc --uts --cgroup --pid --fork --kill-child --mount-proc \
  bash "$here/systemd/machine.sh" "$zoneward" "$work" &
run=$!
wait "$run"
