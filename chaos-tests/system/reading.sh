#!/bin/bash
# A backup leaves nothing out in silence, wherever and however the source is seen. Needs root, loop devices, FUSE and Python.
# usage: reading.sh ZONEWARD
set -euo pipefail
zoneward=$(realpath "$1")
work=$(mktemp -d)
export ZONEWARD_HOME=$work/home ZONEWARD_PASSPHRASE=reading
clean() {
  for m in "$work/disk" "$work/coarse"; do
    if mountpoint -q "$m"; then umount -l "$m"; fi
  done
  rm -rf "$work"
}
trap clean EXIT
cd "$work"
fail() { echo "FAILED: $1"; cat out err; exit 1; }
backup() { # WHAT CODE ARGUMENTS…
  local what=$1 want=$2 code=0
  shift 2
  timeout 600 "$zoneward" backup --json "$@" >out 2>err || code=$?
  [ "$code" = "$want" ] || fail "$what: exit $code, not $want"
}
figure() { grep -o "\"$1\":[0-9]*" out | tail -n 1 | cut -d: -f2; }
restored() { # WHAT PATH TEXT
  rm -rf back
  "$zoneward" --quiet restore latest --to back >out 2>err || fail "$1: restore"
  [ "$(head -c "${#3}" "back$2")" = "$3" ] || fail "$1: $(head -c 20 "back$2" | tr -d '\0'), not $3"
  echo "$1"
}

"$zoneward" init --target "$work/target" --sector-min 1MiB --quiet >out

# A program writes through a map: the kernel moves the file's time once for all writes until the page is on the disk.
mkdir maps
for size in 4096 3000000; do
  rm -f ready go
  python3 - "$size" <<'P' &
import mmap, os, sys, time
size = int(sys.argv[1])
open('maps/f', 'wb').write(b'\0' * size)
f = os.open('maps/f', os.O_RDWR); m = mmap.mmap(f, size)
m[0:3] = b'old'; open('ready', 'w').close()
while not os.path.exists('go') and os.path.exists('ready'): time.sleep(.01)
m[0:3] = b'new'; m.close(); os.close(f)
P
  until [ -e ready ]; do sleep .05; done
  backup "while it is mapped" 0 maps
  touch go
  wait
  backup "after the last write" 0 maps
  restored "a write through a map, $size bytes" "$work/maps/f" new
done

# More fresh files than are written out one by one: none of them is lost, and not each costs a call.
mkdir many
python3 - <<'P' &
import mmap, os, time
maps = []
for i in range(300):
    open(f'many/{i}', 'wb').write(b'\0' * 4096)
    f = os.open(f'many/{i}', os.O_RDWR); maps.append(mmap.mmap(f, 4096)); maps[-1][0:3] = b'old'
open('many-ready', 'w').close()
while not os.path.exists('many-go') and os.path.exists('many-ready'): time.sleep(.01)
for m in maps: m[0:3] = b'new'
P
until [ -e many-ready ]; do sleep .05; done
backup "many files that are mapped" 0 many
touch many-go
wait
backup "many files after the last write" 0 many
restored "the first of many" "$work/many/0" new
[ "$(cat back"$work"/many/* | tr -d '\0' | sed 's/new//g')" = "" ] || fail "one of many has its old content"

# Whole seconds: the second of two writes within one of them, with a backup between them.
truncate -s 64M coarse.img
mkfs.ext4 -q -I 128 coarse.img 2>err
mkdir coarse
mount -o loop coarse.img coarse
for i in 1 2 3; do
  python3 -c 'import time; time.sleep(1.02 - time.time() % 1)'
  echo "one $i" >coarse/f
  backup "between two writes" 0 coarse
  echo "two $i" >coarse/f
  backup "after the second write" 0 coarse
  restored "the second write within a second" "$work/coarse/f" "two $i"
done

# A program that holds a file, as a file server does for its clients.
mkdir held
echo content >held/f
python3 -c '
import fcntl, os, signal, time
signal.signal(signal.SIGIO, signal.SIG_IGN)
f = os.open("held/f", os.O_RDWR); fcntl.fcntl(f, fcntl.F_SETLEASE, fcntl.F_WRLCK)
open("held-ready", "w").close(); time.sleep(2)' &
until [ -e held-ready ]; do sleep .05; done
backup "a file that is held" 0 held
wait
restored "a file that is held is waited for" "$work/held/f" content

# What cannot be read any more stays as it was, whatever the kind of backup.
mkdir -p kept/closed/deep
echo first >kept/closed/deep/f
echo first >kept/g
echo second >kept/h
ln kept/h kept/closed/h
# An ordinary user: root reads everything.
mkdir user
cp "$zoneward" user/zoneward
chmod 755 . user user/zoneward
chown -R 65534:65534 user kept
as_user() {
  local want=$1 code=0
  shift
  ZONEWARD_HOME=$work/user/home setpriv --reuid 65534 --regid 65534 --clear-groups "$work/user/zoneward" "$@" >out 2>err || code=$?
  [ "$code" = "$want" ] || fail "$*: exit $code, not $want"
}
as_user 0 init --target "$work/user/target" --sector-min 1MiB
as_user 0 backup "$work/kept"
echo changed >kept/g
as_user 0 backup
chmod 0 kept/closed kept/g
# The first name of a file whose other name cannot be seen.
rm kept/h
for kind in --quiet --differential --full; do
  as_user 3 backup "$kind"
  chmod 755 kept/closed
  as_user 0 restore latest --to "$work/user/$kind"
  chmod 0 kept/closed
  chmod -R u+rwX "user/$kind"
  for f in closed/deep/f:first g:changed closed/h:second; do
    [ "$(cat "user/$kind$work/kept/${f%:*}")" = "${f#*:}" ] || fail "$kind: ${f%:*}"
  done
  echo "what cannot be read keeps its last version: $kind"
done

mkdir listed
echo content >listed/f
setfattr -n user.note -v kept listed/f
setfacl -m u:1:r listed/f
chmod 444 listed/f
chown -R 65534:65534 listed
as_user 0 backup "$work/listed"
as_user 0 restore latest --to "$work/user/listed"
attributes() { (cd "$1" && getfattr -d -m - f); }
[ "$(attributes "user/listed$work/listed")" = "$(attributes listed)" ] || fail "attributes of a read-only file"
echo "an ordinary user restores all attributes of a read-only file with an access list"

mkdir -p coarse/flags/folder
echo content | tee coarse/flags/plain >coarse/flags/small
head -c 600000 /dev/urandom >coarse/flags/large
chattr +i coarse/flags/small
chattr +a coarse/flags/large
chattr +d coarse/flags/folder
backup "chattr flags" 0 coarse/flags
grep -q 'without chattr flags, as were 2 more: [^"]*(+adi)' err || fail "chattr flags are not reported"
restored "chattr flags are reported once, and cost no content" "$work/coarse/flags/small" content

mkdir -p traced/inner traced/automount
echo before >traced/inner/f
backup "a new pattern" 0 traced --exclude automount
echo content >traced/inner/f
strace -f -o calls -e trace=%file,flistxattr -e inject=flistxattr:error=EIO \
  "$zoneward" backup --json traced >out 2>err || fail "attributes that cannot be listed"
grep -q "without extended attributes" err || fail "missing attributes are not reported"
restored "attributes that cannot be listed cost no content" "$work/traced/inner/f" content
grep -v execve calls | grep 'automount"' >asked
if grep -v AT_NO_AUTOMOUNT asked; then fail "an excluded folder would be mounted"; fi
echo "an excluded folder is not mounted"

inner=$work/back$work/traced/inner
unshare -m sh -c "mount -t tmpfs inner '$inner' &&
  strace -f -y -o calls -e trace=syncfs '$zoneward' restore latest --to back" >out 2>err || fail "a disk inside"
grep -qF "<$inner>" calls || fail "the disk inside the destination is not synced"
echo "a restore syncs each file system that it wrote to"

# One source, seen from six places. Only a dead share inside it makes a difference.
uuid=6c1f0a52-93be-4d47-8e25-b7d3094ac81e
mkdir -p tree/src/d disk elsewhere
for i in 1 2 3; do head -c 100000 /dev/urandom >tree/src/d/$i; done
touch -d '2 hours ago' tree/src/d/* tree/src/d tree/src
truncate -s 64M 1.img 2.img
mkfs.ext4 -q -U $uuid -d tree 1.img
touch tree/0
mkfs.ext4 -q -U $uuid -d tree 2.img
mount -o loop 1.img disk
backup "plain" 0 disk/src
same() { # WHAT SCRIPT
  local code=0
  export zoneward
  timeout 600 unshare -m bash -c "$2; \"\$zoneward\" backup --json disk/src" >out 2>err || code=$?
  [ "$code" = 0 ] || fail "$1: exit $code"
  [ "$(figure new) $(figure gone) $(figure new_bytes)" = "0 0 0" ] || fail "$1: it is not the same"
  echo "the same source: $1"
}
cat >dead.py <<'P'
import ctypes, os, subprocess, sys
# A file system that never answers, for as long as this program runs.
options = b'fd=%d,rootmode=40000,user_id=0,group_id=0' % os.open('/dev/fuse', os.O_RDWR)
assert ctypes.CDLL(None).mount(b'nas:/export', sys.argv[1].encode(), b'fuse', 0, options) == 0
sys.exit(subprocess.call(sys.argv[2:]))
P
device=$(findmnt -no SOURCE disk)
by_uuid="mkdir dev; mount -t tmpfs dev dev; mkdir -p dev/disk/by-uuid; cp -a /dev/null /dev/zero /dev/random /dev/urandom $device dev/
  ln -s ../../${device#/dev/} dev/disk/by-uuid/$uuid; mount --move dev /dev; rmdir dev"
same "mounted over itself, as a service sees it" 'mount --bind disk/src disk/src; mount -o remount,bind,ro disk/src'
same "with /dev/disk" "$by_uuid"
same "without /dev/disk" 'true'
umount disk
mount -o loop 2.img disk
same "with other inode numbers" 'true'
dead() { # WHERE ARGUMENTS…
  local where=$1 code=0
  shift
  timeout 600 unshare -m python3 dead.py "$where" "$zoneward" backup --json "$@" >out 2>err || code=$?
  echo "$code"
}
[ "$(dead elsewhere disk/src)" = 0 ] || fail "a dead share elsewhere"
[ "$(figure new) $(figure gone) $(figure new_bytes)" = "0 0 0" ] || fail "a dead share elsewhere: it is not the same"
echo "the same source: a dead share elsewhere"
mkdir disk/src/share
backup "with a folder for the share" 0 disk/src
[ "$(dead disk/src/share disk/src)" = 1 ] || fail "a dead share inside"
grep -q ZW-1420 err || fail "the reason is not named"
grep -q disk/src/share err || fail "the share is not named"
code=0
unshare -m python3 dead.py disk/src/share timeout --preserve-status -s INT 3 "$zoneward" backup disk/src >out 2>err || code=$?
[ "$code" = 130 ] || fail "Ctrl-C while a dead share is asked: exit $code"
[ "$(dead disk/src/share disk/src maps)" = 3 ] || fail "a dead share inside one of two sources"
# A recovery kit was written there, and a pattern names something in it.
echo "\"$work/disk/src/share/kit.html\"" >>home/kits
left_out=(--exclude share --exclude "$work/disk/src/share/x/y")
[ "$(dead disk/src/share disk/src "${left_out[@]}")" = 0 ] || fail "a dead share that is left out"
echo "a dead share inside costs its own source, and nothing where it is left out"

# A target on such a share is away, and the others go on.
"$zoneward" --quiet target add "$work/elsewhere/target" >out 2>err || fail "a second target"
[ "$(dead elsewhere maps)" = 3 ] || fail "a target on a dead share"
grep -q "does not respond" err || fail "the target is not named"
echo "a target on a dead share stops no backup"
