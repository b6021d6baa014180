#!/bin/bash
# A source whose mount changed is refused until a person says so. Needs root and loop devices.
# usage: mounts.sh ZONEWARD
set -euo pipefail
zoneward=$(realpath "$1")
work=$(mktemp -d)
memory=$(mktemp -d -p /dev/shm)
export ZONEWARD_HOME=$work/home ZONEWARD_PASSPHRASE=mounts
clean() {
  for m in "$work/tree/below" "$work/disk" "$work/people" "$work/more/mnt/usb" "$work/more/bare" \
    "$work/parts/ram" "$work/parts/disk" "$work/parts/bare" "$memory/disk" "$work/btrfs/data" "$work/btrfs"; do
    if mountpoint -q "$m"; then umount "$m"; fi
  done
  rm -rf "$work" "$memory"
}
trap clean EXIT
for d in a b c; do
  truncate -s 64M "$work/$d.img"
  mkfs.ext4 -q "$work/$d.img"
done
mkdir -p "$work/disk" "$work/tree/below" "$work/disk/photos"
echo old >"$work/disk/photos/old"
mount_on() { mount -o loop "$work/$1.img" "$2"; }
expect() { # CODE WHAT COMMAND…
  local want=$1 what=$2 code=0
  shift 2
  "$@" >"$work/out" 2>"$work/err" || code=$?
  if [ "$code" != "$want" ]; then
    echo "FAILED: $what: exit $code, not $want"
    cat "$work/out" "$work/err"
    exit 1
  fi
  echo "$what: exit $code"
}

"$zoneward" init --target "$work/target" --sector-min 1MiB --quiet >"$work/out"
mount_on b "$work/disk"
mkdir -p "$work/disk/photos"
echo b >"$work/disk/photos/b"
umount "$work/disk"
mount_on a "$work/disk"
mkdir -p "$work/disk/photos"
echo a >"$work/disk/photos/a"
mount_on c "$work/tree/below"
echo c >"$work/tree/below/c"
expect 0 "three sources" "$zoneward" backup "$work/disk" "$work/disk/photos" "$work/tree"
expect 0 "again" "$zoneward" backup
umount "$work/disk"
mount_on a "$work/disk"
expect 0 "mounted again" "$zoneward" backup
umount "$work/disk"
mount_on b "$work/disk"
expect 4 "another file system on the same mount point" "$zoneward" backup "$work/disk"
expect 4 "a plain folder, on another file system" "$zoneward" backup "$work/disk/photos"
umount "$work/disk"
expect 4 "no file system on the mount point" "$zoneward" backup "$work/disk"
expect 4 "a folder of that name below the mount point" "$zoneward" backup "$work/disk/photos"
mount_on a "$work/disk"
expect 0 "back again" "$zoneward" backup "$work/disk" "$work/disk/photos"
umount "$work/tree/below"
expect 4 "a mount inside the source is gone" "$zoneward" backup "$work/tree"
grep -q "$work/tree/below" "$work/err"
expect 0 "a person says so" "$zoneward" backup "$work/tree" --allow-empty
expect 0 "and it stays so" "$zoneward" backup "$work/tree"
echo "changed mounts are refused"

# A rollback moves nothing that is mounted, and knows another disk, and one that has no room.
has() { # WHAT FILE TEXT
  grep -qF "$3" "$work/$2" || { echo "FAILED: $1:"; cat "$work/$2"; exit 1; }
  echo "$1"
}
mount_on c "$work/tree/below"
umount "$work/disk"
mount_on b "$work/disk"
expect 0 "what a rollback would do" "$zoneward" rollback latest
has "a mount inside stays" out "a file system is mounted on $work/tree/below"
has "another disk is not written to" out "is the right disk mounted?"
expect 4 "no source can go back" "$zoneward" rollback latest --apply
umount "$work/disk"
mount_on a "$work/disk"
head -c 35M /dev/urandom >"$work/disk/large"
sum=$(sha256sum <"$work/disk/large")
expect 0 "a large file" "$zoneward" backup "$work/disk"
touch "$work/disk/large"
expect 4 "no room beside what is there" "$zoneward" rollback latest --apply
has "it says so" err ZW-1654
rm "$work/disk/large"
echo since >"$work/disk/since"
expect 3 "there is room by now, and one source stays" "$zoneward" rollback latest --apply
[ "$sum" = "$(sha256sum <"$work/disk/large")" ] && [ ! -e "$work/disk/since" ]
umount "$work/disk"
expect 1 "undone without the disk" "$zoneward" rollback --undo
has "it names the cause" err "is the right disk mounted?"
mount_on a "$work/disk"
expect 0 "undone" "$zoneward" rollback --undo
[ ! -e "$work/disk/large" ] && [ "$(cat "$work/disk/since")" = since ]
expect 0 "released" "$zoneward" rollback --release --apply
[ -z "$(find "$work/disk" -name '.zoneward-*')" ]
echo "a rollback leaves mounts alone"

# A part of a disk that is mounted at its place, and mounts that may come and go.
mkdir -p "$work/store" "$work/people" "$work/nothing" "$work/more/mnt/usb" "$work/more/bare"
touch "$work/store/"{1,2,3} "$work/people/.profile" "$work/more/f"
mount --bind "$work/store" "$work/people"
mount --bind "$work/nothing" "$work/more/bare"
mount_on b "$work/more/mnt/usb"
expect 0 "a part of a disk" "$zoneward" backup "$work/people"
expect 0 "a disk in a folder that is left out" "$zoneward" backup "$work/more" --exclude "$work/more/mnt"
umount "$work/people" "$work/more/bare" "$work/more/mnt/usb"
expect 4 "the part is not mounted, and its place holds a new folder's files" "$zoneward" backup "$work/people"
grep -q ZW-1402 "$work/err"
expect 0 "what was not stored is not missed" "$zoneward" backup "$work/more"

# What was mounted in a source and is not: the source keeps what it has of it, until a person says that it is gone.
holds() { # WHAT COUNT
  local count
  count=$("$zoneward" ls latest "$work/parts" | grep -c -e /ram/r -e /disk/c)
  [ "$count" = "$2" ] || { echo "FAILED: $1: $count files of 2"; exit 1; }
  echo "$1"
}
mkdir -p "$work/parts/"{ram,disk,bare}
echo below >"$work/parts/disk/below"
mount -t tmpfs ram "$work/parts/ram"
mount -t tmpfs bare "$work/parts/bare"
mount_on c "$work/parts/disk"
echo r >"$work/parts/ram/r"
expect 0 "a disk and a file system in memory, inside a source" "$zoneward" backup "$work/parts"
holds "both are stored" 2
umount "$work/parts/ram" "$work/parts/bare" "$work/parts/disk"
for kind in "" --full; do
  # shellcheck disable=SC2086 # No kind is no word.
  expect 3 "neither is mounted $kind" "$zoneward" backup "$work/parts" $kind
  has "the one in memory is named" err "ram: cannot check it for changes: nothing is mounted there now"
  has "the disk is named" err "disk: cannot check it for changes"
  holds "their last versions stay" 2
done
expect 4 "they do not come back into their mount points" "$zoneward" restore latest "$work/parts/ram" --in-place
expect 0 "a person says that they are gone" "$zoneward" backup "$work/parts" --allow-empty
[ "$("$zoneward" ls latest "$work/parts" | grep -c -e /ram/r -e /disk/below)" = 1 ]
expect 0 "and it stays so, too" "$zoneward" backup "$work/parts"

# In memory nothing but its place tells a file system from the one that it is mounted on.
mkdir "$memory/disk"
mount -t tmpfs disk "$memory/disk"
mkdir "$memory/disk/photos"
echo a >"$memory/disk/photos/a"
expect 0 "a source in memory, below another" "$zoneward" backup "$memory/disk/photos"
umount "$memory/disk"
expect 4 "its mount point is no place for it" "$zoneward" restore latest "$memory/disk/photos" --in-place
has "it says what lay there" err "was on tmpfs at $memory/disk"
[ ! -e "$memory/disk/photos" ]
mount -t tmpfs disk "$memory/disk"
expect 0 "a new one in the old place is" "$zoneward" restore latest "$memory/disk/photos" --in-place
[ "$(cat "$memory/disk/photos/a")" = a ]

# A part of a disk, which the same disk shows otherwise when it is not mounted.
if command -v mkfs.btrfs >/dev/null && command -v btrfs >/dev/null; then
  truncate -s 256M "$work/btrfs.img"
  mkfs.btrfs -q "$work/btrfs.img"
  mkdir "$work/btrfs"
  mount -o loop "$work/btrfs.img" "$work/btrfs"
  btrfs subvolume create "$work/btrfs/@data" >/dev/null
  mkdir "$work/btrfs/data"
  mount --bind "$work/btrfs/@data" "$work/btrfs/data"
  touch "$work/btrfs/data/"{1,2,3}
  expect 0 "a subvolume at its place" "$zoneward" backup "$work/btrfs/data"
  umount "$work/btrfs/data"
  expect 4 "a backup sees that it is not mounted" "$zoneward" backup "$work/btrfs/data"
  expect 4 "so does a restore" "$zoneward" restore latest "$work/btrfs/data" --in-place
  expect 0 "and a rollback" "$zoneward" rollback latest
  has "it names the place" out "$work/btrfs/data was"
fi

bash "$(dirname "$(realpath "$0")")/reading.sh" "$zoneward"
