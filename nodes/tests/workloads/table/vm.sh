# shellcheck shell=bash disable=SC2154,SC2034 # See common.sh.
SOURCE=vm://main
OMITTED='vdb.raw is in the previous checkpoint'

needs() { is_root; type qemu-system-x86_64 qemu-img qemu-storage-daemon python3; }
# bootable FILE: a disk of noise that prints "login:" on the serial line, and halts.
bootable() {
    printf '\xfa\xfc\x31\xc0\x8e\xd8\xba\xf8\x03\xbe\x17\x7c\xac\x84\xc0\x74\x03\xee\xeb\xf8\xf4\xeb\xfdlogin:\n\0%s' "$PLAIN" >"$1"
    truncate -s 510 "$1"
    { printf '\x55\xaa'; head -c 4M /dev/urandom; } >>"$1"
    truncate -s 4M "$1"
}
switch_on() {
    qemu-system-x86_64 -accel tcg -m 32 -nodefaults -display none -daemonize -pidfile "$PWD/pid" \
        -drive "file=$PWD/vda,format=raw,if=virtio,id=vda" -drive "file=$PWD/vdb,format=raw,if=virtio,id=vdb" \
        -qmp "unix:$PWD/qmp,server=on,wait=off" -qmp "unix:$PWD/own,server=on,wait=off" >>qemu.log 2>&1
}
tear_down() { if [ -e pid ]; then kill "$(cat pid)"; till test ! -e pid; fi; }
# writes DISK COMMAND: writes as the guest would.
writes() { qmp own human-monitor-command "{\"command-line\": \"qemu-io $1 \\\"$2\\\"\"}"; }

set_up() { bootable first.raw; }
fill() { tear_down; rm -f copy; cp first.raw vda; head -c 64k first.raw >vdb; switch_on; }
add() { zoneward source add $SOURCE --from "$PWD/qmp"; }
look() { cat "${1:-vda}" vdb | cksum; }
change() { writes vda 'write -P 1 1M 4k'; }
ravage() { writes vda 'write -P 7 4k 3584k'; }
empty() { writes vda 'write -z 0 4M'; writes vdb 'write -z 0 64k'; }
exchange() { tear_down; bootable vda; switch_on; }
burn() { tear_down; rm vda vdb; }
# It has no libvirt to be defined in. home_server.sh has one that has.
finish_by_hand() { for disk in vda vdb; do zoneward restore latest:$SOURCE/$disk.raw --into $disk; done; switch_on; }
back() { tear_down; rm vda; zoneward restore latest:$SOURCE/vda.raw --into vda; switch_on; }
drill() { proves_by_drill; }
beside() {
    says 2 'in use' restore latest:$SOURCE/vda.raw --into vda --overwrite always
    zoneward restore latest:$SOURCE/vda.raw --into copy
    look copy
}
by_hand() { guide; qemu-img convert -f qcow2 -O raw rescued/$SOURCE/vda.qcow2 copy; look copy; }
omit() { zoneward source set $SOURCE --exclude vdb; }
# The files that QEMU has open, their bitmaps, and its exports.
inventory() { qmp own query-named-block-nodes | grep -oP '"(file|name)": "\K[^"]+' | sort; qmp own query-block-exports; }
is_well() { [[ $(qmp own query-status) = *'"running": true'* && $(qmp own query-jobs) = '[]' ]]; }
look_at_mirror() { cat mirror/vda.raw mirror/vdb.raw | cksum; }
