#!/bin/bash
# A small machine for the units, and the servers that it backs up to: called by ../systemd.sh, in namespaces of its own.
# usage: machine.sh ZONEWARD WORK
set -euo pipefail
zoneward=$1
work=$2
here=$(dirname "$(realpath "$0")")
root=$work/root
# What is made below /run is gone with this namespace.
mount -t tmpfs -o mode=755 run /run
mount -t cgroup2 none /sys/fs/cgroup
ip link set lo up
# shellcheck source=deploy/tests/systemd/servers.sh
source "$here/servers.sh"

disk() { # NAME SIZE FOLDER
  truncate -s "$2" "$work/$1.img"
  mkfs.ext4 -q "$work/$1.img"
  mount -o loop "$work/$1.img" "$3"
}
mkdir "$root"
disk system 2G "$root"
mkdir -p "$root"/{usr,etc/systemd/system,var,run,tmp,home,srv,proc,sys,dev,mnt/backup,media,opt}
mkdir -m 700 "$root/root"
disk second 1G "$root/mnt/backup"
ln -s usr/{bin,sbin,lib,lib64} "$root"
# The programs are this machine's own; what is written there goes with the container.
mkdir "$work/programs"
mount -t tmpfs programs "$work/programs"
mkdir -p "$work"/programs/{new/lib/modules,work}
echo module >"$work/programs/new/lib/modules/module"
# Each case backs this folder up, restores it and compares it. So it hides this machine's own modules, which may be large.
setfattr -n trusted.overlay.opaque -v y "$work/programs/new/lib/modules"
mount -t overlay -o "lowerdir=/usr,upperdir=$work/programs/new,workdir=$work/programs/work" usr "$root/usr"
# None of the services that are enabled here, and no keys.
for name in alternatives dbus-1 default group gshadow ld.so.cache ld.so.conf ld.so.conf.d localtime login.defs nsswitch.conf \
  pam.conf pam.d passwd profile security shadow; do
  if [ -e "/etc/$name" ]; then cp -a "/etc/$name" "$root/etc"; fi
done
echo "127.0.0.1 localhost box" >"$root/etc/hosts"
mkdir "$root/etc/ssl"
cp -a /etc/ssl/certs "$root/etc/ssl"
ln -s ../usr/lib/os-release "$root/etc"
tr -d - </proc/sys/kernel/random/uuid >"$root/etc/machine-id"

install -D "$zoneward" "$root/root/.cargo/bin/zoneward"
mkdir -p "$root/opt/test/deploy"
cp -r "$here/inside" "$root/opt/test"
cp -r "$here"/../../{README.md,package,systemd,sysusers.d} "$root/opt/test/deploy"
start_servers "$work" "$root/opt/test"

boot() {
  systemd-nspawn --quiet --boot --directory="$root" --machine=box --register=no --keep-unit --link-journal=no \
    --console=pipe systemd.unit=multi-user.target </dev/null >>"$work/console" 2>&1 &
  container=$!
  local state
  for _ in {1..1800}; do
    if first=$(pgrep -P "$container"); then
      state=$(inside systemctl is-system-running 2>&1 || true)
      case $state in running | degraded) return ;; esac
    fi
    sleep 0.1
  done
  echo "FAILED: the container does not start: ${state-}"
  cat "$work/console"
  journalctl --directory="$root/var/log/journal" --no-pager --lines=50
  exit 1
}
# Runs what root types there.
inside() { # COMMAND…
  nsenter --target "$first" --mount --uts --ipc --pid --cgroup --root --wd -- env -i HOME=/root USER=root LOGNAME=root \
    LANG=C.UTF-8 PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin "$@"
}
boot
for part in people typed system user before; do inside bash "/opt/test/inside/$part.sh"; done
kill -9 "$first"
wait "$container" || true
boot
inside bash /opt/test/inside/after.sh
