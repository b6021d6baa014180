# shellcheck shell=bash
# What make.sh and check.sh share. A state directory holds absolute paths, addresses and the identity of its machine. So
# both scripts run in private namespaces, in which those are always the same: the zone is in a tmpfs at /mnt, and node N
# listens on 127.0.0.N. Nothing outside the namespaces changes, and no process outlives them.

# enter_namespaces PROGRAM ARGUMENT…: runs the calling script again, with the program as `zoneward`.
enter_namespaces() {
  if [ -z "${FROZEN_ROOT:-}" ]; then
    local root user=() code=0
    root=$(mktemp -d)
    [ "$(id -u)" = 0 ] || user=(--user --map-root-user)
    env -i PATH="$PATH:/usr/sbin:/sbin" FROZEN_ROOT="$root" \
      unshare "${user[@]}" --mount --net --uts --pid --kill-child --mount-proc bash "$0" "$@" || code=$?
    rmdir "$root"
    exit $code
  fi
  mount -t tmpfs -o mode=755 frozen "$FROZEN_ROOT"
  mkdir "$FROZEN_ROOT"/{bin,etc,log,root,zone}
  touch "$FROZEN_ROOT/bin/zoneward"
  mount --bind "$1" "$FROZEN_ROOT/bin/zoneward"
  mount --rbind "$FROZEN_ROOT" /mnt
  cd /mnt/zone || exit
  echo root:x:0:0::/mnt/root:/bin/sh >/mnt/etc/passwd
  echo root:x:0: >/mnt/etc/group
  echo 0123456789abcdef0123456789abcdef >/mnt/etc/machine-id
  for file in passwd group machine-id; do
    if [ -e /etc/$file ]; then mount --bind /mnt/etc/$file /etc/$file; fi
  done
  # Each run is another boot of that machine.
  cat /proc/sys/kernel/random/uuid >/mnt/etc/boot_id
  mount --bind /mnt/etc/boot_id /proc/sys/kernel/random/boot_id
  hostname node1
  ip link set lo up
  umask 022
  export PATH=/mnt/bin:$PATH HOME=/mnt/root LC_ALL=C TZ=UTC
  export ZONEWARD_PASSPHRASE='correct horse battery staple' ZONEWARD_NO_DISCOVERY=1
  set -E
  trap 'echo "failed in line $LINENO: $BASH_COMMAND" >&2; find /mnt/log -type f -exec tail -vn 15 {} + >&2' ERR
}

declare -A daemons

# on NODE COMMAND…
on() { zoneward --home "/mnt/zone/home$1" --quiet "${@:2}"; }

# Repeats a command until it succeeds, for up to two minutes.
soon() {
  local end=$((SECONDS + 120))
  while ((SECONDS < end)); do
    if "$@" >/dev/null 2>&1; then return; fi
    sleep 0.3
  done
  "$@"
}

# has_problem NODE KIND
has_problem() { { on "$1" --json status || true; } | jq -e --arg kind "$2" 'any(.troubles[]; .kind == $kind)' >/dev/null; }

# up NODE…
up() {
  local node
  for node; do
    rm -f "/mnt/zone/home$node/zoneward.sock"
    zoneward --home "/mnt/zone/home$node" up --listen "127.0.0.$node:27541" --api off >>"/mnt/log/node$node" 2>&1 &
    daemons[$node]=$!
  done
  for node; do soon test -S "/mnt/zone/home$node/zoneward.sock"; done
}

# down SIGNAL NODE…
down() {
  local node pids=()
  for node in "${@:2}"; do pids+=("${daemons[$node]}"); done
  kill "-$1" "${pids[@]}"
  wait "${pids[@]}" 2>/dev/null || true
}

# describe FOLDER: everything about a tree that a restore must reproduce.
describe() (
  cd "$1" || exit
  find . -mindepth 1 -printf '%p %y %m %T@ %l\n' | sort
  find . -type f -printf '%p has %n names\n' | sort
  find . -type f -exec sha256sum {} + | sort
)
