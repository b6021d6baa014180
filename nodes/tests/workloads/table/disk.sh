# shellcheck shell=bash disable=SC2154,SC2034 # See common.sh.
SOURCE=disk://main
OWN_ID=11111111-1111-4111-8111-111111111111

needs() { is_root; [ -e /dev/fuse ]; type qemu-storage-daemon sfdisk debugfs getfattr; }
# format FILE ID: a file system with a new photo.
format() {
    mkdir -p files
    head -c 3M /dev/urandom >files/photo
    echo "$PLAIN" | tee "files/$ODD" >files/note
    rm -f "$1"
    mkfs.ext4 -q -U "$2" -d files "$1" 12M
}
set_up() { mkdir live; format first.raw $OWN_ID; }
fill() { chmod 755 live; rm -f live/disk copy; cp first.raw live/disk; }
add() { zoneward source add $SOURCE --from "$PWD/live/disk"; }
look() { for file in photo note; do debugfs -R "cat $file" "${1:-live/disk}"; done | cksum; }
change() { echo "$PLAIN $RANDOM" >note; printf '%s\n' 'rm note' 'write note note' | debugfs -w -f - live/disk; }
ravage() { format live/disk $OWN_ID; }
empty() { truncate -s 0 live/disk; truncate -s 12M live/disk; }
exchange() { format live/disk random; }
burn() { rm live/disk; }
finish_by_hand() { zoneward restore latest:$SOURCE --into live/disk; }
back() { rm live/disk; zoneward restore latest:$SOURCE --into live/disk; }
beside() {
    says 2 'contains data' restore latest:$SOURCE --into live/disk
    zoneward restore latest:$SOURCE --into copy
    look copy
}
finds_odd() { same "$(zoneward cat latest "$SOURCE/disk.raw/0/$ODD")" "$PLAIN"; }
by_hand() { empty; DISK=$PWD/live/disk guide; look; }
redirect() { chmod 777 live; ln -sf ../private/secret live/disk; }
is_well() { is_closed "$PWD/live/disk" && e2fsck -fn live/disk; }
inventory() { files_in live; losetup -j live/disk; }
look_at_mirror() { look mirror/disk.raw; }
