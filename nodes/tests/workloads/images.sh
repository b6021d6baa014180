# shellcheck shell=bash disable=SC2154 # common.sh sets $loop and $copy.
# The tests of images.rs. Each function below the helpers is one.
root=$(dirname "${BASH_SOURCE[0]}")/../../..
# shellcheck source=/dev/null
. "$root/chaos-tests/system/guests/common.sh"

noise() { head -c "$1" /dev/urandom; }
used() { head -c "$2" /dev/zero | tr '\0' '\252' >"$1"; }
holds() { zoneward cat latest "$1" | cmp - "$2"; }
no_leftovers() { same "$(ls -A tmp)" ''; }
# follow PAGE SED: types the first commands of a page of the manual, with some words replaced.
follow() { eval "$(awk '/^```/ { n++; next } n == 1' "$root/docs/$1" | sed "$2")"; }

# A disk whose second partition has the folder `files`, and noise in all of its free space.
ext_disk() {
    mkdir -p files/etc/empty
    echo web >files/etc/hosts
    noise 3M >files/photo
    head -c 2M /dev/zero >files/zeros
    noise 40M >disk
    printf 'label: gpt\nstart=2048, size=2048\nstart=4096, size=73728\n' | sfdisk -q disk
    mkfs.ext4 -qF -d files -E offset=2097152,nodiscard disk 36M
}

# A disk that prints "login:" on the serial line and halts.
boot_disk() {
    printf '\xfa\xfc\x31\xc0\x8e\xd8\xba\xf8\x03\xbe\x17\x7c\xac\x84\xc0\x74\x03\xee\xeb\xf8\xf4\xeb\xfdlogin:\n\0' >vda
    truncate -s 510 vda
    { printf '\x55\xaa'; noise "$1"; } >>vda
    truncate -s "$2" vda
    qemu-img convert -f raw -O qcow2 vda web.qcow2
}

machine() {
    qemu-system-x86_64 -accel tcg -m 32 -nodefaults -display none -drive file=web.qcow2,format=qcow2,if=virtio,id=vda,discard=on \
        -qmp unix:qmp,server=on,wait=off -qmp unix:own,server=on,wait=off "$@" >qemu.log &
    vm=$!
    till qmp own query-status
}
human() { qmp own human-monitor-command "{\"command-line\": \"$1\"}"; }
# writes DISK COMMAND: writes as the guest would, and does the same to the file DISK.
writes() { human "qemu-io $1 \\\"$2\\\"" >/dev/null; qemu-io -f raw -c "$2" "$1" >/dev/null; }
bitmaps() { qmp own query-block | { grep -oP '"name": "\Kzw[^"]+' || true; }; }
has_no_jobs() { [ "$(qmp own query-jobs)" = '[]' ]; }
is_tidy() { has_no_jobs && qmp own query-named-block-nodes | not grep '"node-name": "zw'; }
runs() { qmp own query-status | grep -q '"running": true'; }

# Backs up one source of each kind. The machine's last backup has a patch.
disk_and_machine() {
    ext_disk
    boot_disk 3M 8M
    machine
    zoneward -q source add disk://system --from disk
    zoneward -q source add vm://web --from qmp
    zoneward -q backup
    writes vda 'write -P 1 1M 4k'
    zoneward -q backup vm://web
}

# Begins a backup as $backup. It holds the machine's moment, and reads it only after `touch go`.
hold_backup() {
    rm -f go waiting
    zoneward -q source add stream://slow --priority 9 --command "cd '$PWD'; touch waiting; until [ -e go ]; do sleep 0.1; done; echo"
    zoneward backup >held 2>&1 &
    backup=$!
    till test -e waiting
}
held_backup() { hold_backup; not is_tidy; }
held_fails() { touch go; not wait "$backup"; grep -F "$1" held; till is_tidy; runs; }

a_disk_comes_back_without_its_free_space() {
    ext_disk
    truncate -s 48M blank
    follow sources/disks.md 's|/dev/disk/by-id/OLD|disk|; s|/dev/disk/by-id/NEW|blank|'
    below "$(stored)" $((12 << 20))
    cmp restored/hosts files/etc/hosts
    zoneward -q restore latest:disk://system --into copy
    holds disk://system/disk.raw copy
    used new 48M
    says 2 'contains data' restore latest:disk://system --into new
    zoneward -q restore latest:disk://system --into new --overwrite always
    for image in blank new; do
        sfdisk -V $image 2>&1 | not grep -iE 'not on the end|corrupt|mismatch'
        e2fsck -fn "$image?offset=2097152"
        for file in photo zeros; do debugfs -R "cat $file" "$image?offset=2097152" | cmp - files/$file; done
    done
    qemu-img convert -f raw -O vmdk disk export.vmdk
    zoneward -q source add disk://export --from export.vmdk
    zoneward -q backup
    holds disk://export/disk.raw copy
    truncate -s 0 disk
    truncate -s 40M disk
    says 4 --allow-empty backup disk://system
    no_leftovers
}

a_disk_that_does_not_fit_or_is_in_use_is_refused() {
    ext_disk
    says 2 'needs --from' source add disk://system
    says 2 'neither a disk' source add disk://system --from files
    zoneward -q source add disk://system --from disk
    zoneward -q backup
    used small 38M
    used other 48M
    sums=$(cksum small other)
    attach small
    says 2 'needs 39862784' restore latest:disk://system --into "$loop" --overwrite always
    attach --sector-size 4096 other
    says 2 'sector size of 4096' restore latest:disk://system --into "$loop" --overwrite always
    mv target away
    not zoneward restore latest:disk://system --into other --overwrite always
    mv away target
    same "$(cksum small other)" "$sums"
    attach --offset 2M disk
    mount "$loop" m
    for to in disk "$loop"; do says 2 'mounted or in use' restore latest:disk://system --into "$to" --overwrite always; done
    says 8 'mounted or in use' backup
    says 8 'mounted or in use' source add disk://part --from "$loop"
    attach disk
    says 8 'mounted or in use' source add disk://twin --from "$loop"
    { zoneward doctor || true; } | grep 'mounted or in use'
    umount m
}

a_file_that_only_the_journal_knows_is_stored_and_found() {
    truncate -s 32M old
    mkfs.ext4 -q -b 4096 old
    noise 12M >late
    cp old new
    debugfs -w -R 'write late late' new
    # The data is in place, and all that names it is in the journal alone.
    python3 - "$(debugfs -R 'blocks late' new)" >changed <<'END'
import sys
data, old, new, log = set(sys.argv[1].split()), open("old", "r+b"), open("new", "rb"), open("log", "wb")
for n in range(1, 8192):
    old.seek(n * 4096), new.seek(n * 4096)
    block = new.read(4096)
    if str(n) in data:
        old.write(block)
    elif block != old.read(4096):
        log.write(block), print(n)
old.close(), log.close()
END
    printf '%s\n' jo "jw -b $(paste -sd, changed) log" jc | debugfs -w -f - old
    debugfs -R ls old | not grep late
    zoneward -q source add disk://crashed --from old
    says 0 'not unmounted cleanly' backup
    holds disk://crashed/disk.raw/0/late late
    holds disk://crashed/disk.raw old
}

the_free_space_of_other_file_systems_is_left_out() {
    mkdir files
    noise 3M >files/photo
    printf '%s\n' none '0 0' 'd--755 0 0' 'photo ---644 0 0 files/photo' '$' >proto
    for kind in xfs btrfs ntfs vfat; do
        truncate -s 321M $kind
        echo start=2048 | sfdisk -q $kind
        noise 16M | dd of=$kind bs=1M seek=290 conv=notrunc status=none
        attach --offset 1M $kind
        case $kind in
        xfs) mkfs.xfs -qK -p proto "$loop" ;;
        btrfs) mkfs.btrfs -qK -d dup -r files "$loop" ;;
        ntfs) mkfs.ntfs -qFQ "$loop"; ntfscp "$loop" files/photo photo ;;
        vfat) mkfs.vfat "$loop"; MTOOLS_SKIP_CHECK=1 mcopy -i "$loop" files/photo :: ;;
        esac
        before=$(stored)
        zoneward -q source add disk://$kind --from $kind
        zoneward backup disk://$kind
        below $(($(stored) - before)) $((10 << 20))
        zoneward -q restore latest:disk://$kind --into $kind.back
        attach --offset 1M $kind.back
        case $kind in
        xfs) xfs_repair -n "$loop"; cmp -n 280M xfs xfs.back ;;
        btrfs) btrfs check --check-data-csum "$loop" ;;
        ntfs) holds disk://ntfs/disk.raw/1/photo files/photo ;;
        vfat) fsck.vfat -n "$loop"; MTOOLS_SKIP_CHECK=1 mtype -i "$loop" ::photo | cmp - files/photo ;;
        esac
    done
    for bits in 12 16 32; do
        mkfs.vfat -F $bits -C fat$bits $((bits * bits * 64))
        mcopy -i fat$bits files/photo ::
        zoneward -q source add disk://fat$bits --from fat$bits
        zoneward -q backup disk://fat$bits
        holds disk://fat$bits/disk.raw fat$bits
    done
    attach --offset 1M ntfs
    echo hibr >memory
    ntfscp "$loop" memory hiberfil.sys
    says 0 'not unmounted cleanly' backup disk://ntfs
}

files_of_any_name_come_out_of_ntfs() {
    mkdir -p files/folder
    for name in "it's" 'a "b" c' $'line\nend' "\$(touch ran)" -n 照片; do echo "$name" >"files/folder/$name"; done
    noise 3M >files/photo
    ln -s folder/-n files/link
    touch -d '2001-02-03 04:05:06.7' files/photo
    # These programs take a file for mounted if any mount has its name.
    truncate -s 16M windows.raw
    mkfs.ntfs -qFQ windows.raw
    ntfs-3g -o no_detach windows.raw m &
    till mountpoint m
    cp -a files/. m
    mkdir m/packed
    touch m/packed/{a,m,z}
    # Windows has compacted this one.
    setfattr -n system.ntfs_reparse_data -v 0x170000801000000001000000020000000100000001000000 m/packed/m
    umount m
    wait $!
    zoneward -q source add disk://d --from windows.raw
    zoneward -q backup
    same "$(zoneward ls latest:disk://d/disk.raw/0/packed | wc -l)" 3
    says 3 'only Windows can read it' restore latest:disk://d/disk.raw/0 --to out
    diff -r --no-dereference -x packed files out
    same "$(stat -c %y out/photo)" "$(stat -c %y files/photo)"
    till not pgrep ntfs-3g
    no_leftovers
}

# Each program is a script that notes its user, the map of its user namespace, and its network.
no_parser_of_a_disk_is_root() {
    local all=(blkid btrfs debugfs dumpe2fs ntfs-3g ntfscat partclone.ntfs partclone.xfs partx xfs_logprint)
    chmod 755 .
    mkdir spies
    mkdir -m 777 seen
    for name in "${all[@]}"; do
        # shellcheck disable=SC2016 # The script expands it.
        printf '#!/bin/sh\necho $(stat -c %%u /proc/self/) $(cat /proc/self/uid_map) $(readlink /proc/self/ns/net) >%s/seen/%s.$(mktemp -u XXXXXX)\nexec %s "$@"\n' \
            "$PWD" "$name" "$(type -P "$name")" >"spies/$name"
    done
    chmod 755 spies/*
    ext_disk
    chmod 600 disk
    zoneward -q source add disk://ext --from disk
    for kind in xfs btrfs ntfs; do
        (umask 077; truncate -s 320M $kind)
        case $kind in ntfs) mkfs.ntfs -qFQ ntfs ;; *) mkfs.$kind -q $kind ;; esac
        zoneward -q source add disk://$kind --from $kind
    done
    PATH=$PWD/spies:$PATH zoneward backup 2>&1 | not grep 'backed up too'
    PATH=$PWD/spies:$PATH holds disk://ext/disk.raw/2/etc/hosts files/etc/hosts
    PATH=$PWD/spies:$PATH zoneward ls latest:disk://ntfs/disk.raw/0
    for name in "${all[@]}"; do
        cat seen/"$name".* | while read -r user inner outer _ network; do
            not getent passwd $((user - inner + outer))
            [[ $network = net:* ]]
            not same "$network" "$(readlink /proc/self/ns/net)" 2>/dev/null
        done
    done
    same "$(stat -c %a disk)" 600
    no_leftovers
    not grep "$PWD/tmp" /proc/mounts
}

a_table_of_too_many_partitions_starts_no_program_for_each() {
    truncate -s 16M disk
    { printf 'label: gpt\ntable-length: 2000\n'; seq -f 'start=%.0f, size=8' 2048 8 4440; } | sfdisk -q disk
    zoneward -q source add disk://many --from disk
    says 0 'more than 256 partitions' backup
    says 2 'more than 256 partitions' ls latest:disk://many/disk.raw
    holds disk://many/disk.raw disk
}

root_opens_no_base_that_the_owner_of_an_image_cannot_read() {
    chmod 755 .
    (umask 077; noise 1M >secret)
    qemu-img create -q -f qcow2 -b "$PWD/secret" -F raw own.qcow2
    chown 61001 own.qcow2
    zoneward -q source add disk://own --from own.qcow2
    says 8 'the owner of the former cannot read' backup
    chmod 644 secret
    zoneward -q backup
    holds disk://own/disk.raw secret
}

files_of_any_name_come_out_of_an_image() {
    mkdir -p files/etc
    for name in 'a "b" c' $'line\nend' $'\xff' '<2>' 照片; do echo "$name" >"files/etc/$name"; done
    touch -d 1969-07-20 files/etc/old
    install -m 4755 /bin/true files/etc/su
    ln -s /etc files/config
    ln -s "$(printf 'long%.0s' {1..60})" files/etc/long
    ln -s loop files/loop
    install -D -m 644 /dev/null files/ann/docs/diary
    chmod 700 files/ann
    ext_disk
    zoneward -q source add disk://web --from disk
    zoneward -q backup
    top=disk://web/disk.raw
    says 0 "$top/2 (ext4)" ls -l latest:$top
    holds $top/2/config/hosts files/etc/hosts
    says 1 "ls -l latest:$top/2/etc" cat latest:$top/2/etc/none/deeper
    says 1 'does not contain' cat latest:$top/2/loop/x
    says 2 'no file system' ls latest:$top/1
    says 2 'accepts only one' restore latest:$top/2/etc --in-place
    zoneward restore latest:$top/2 --to out
    diff -r --no-dereference -x lost+found files out
    same "$(stat -c %a out/etc/su) $(stat -c %Y out/etc/old)" "755 $(stat -c %Y files/etc/old)"
    # A closed folder in the image protects the files below it here too.
    mkdir open
    chmod 755 . open
    for path in ann/docs/diary etc/su; do zoneward -q restore latest:$top/2/$path --to open; done
    zoneward -q restore latest:$top/2/ann/docs --to open/docs
    same "$(stat -c %a open/{diary,su,docs,docs/diary} | xargs)" '600 755 700 644'
    echo mine >out/etc/hosts
    zoneward restore latest:$top/2/etc/hosts --to out/etc --overwrite never
    says 0 'was saved as' restore latest:$top/2 --to out
    same "$(find out -path 'out/*kept*' -type f -exec cat {} +)" mine
    sector=$(find target -type f -size +4M -not -name 'zoneward-reserve*')
    noise 3M | dd of="$sector" bs=1M seek=3 conv=notrunc status=none
    says 5 '' restore latest:$top/2/photo --to broken
    not test -e broken/photo
    no_leftovers
}

a_served_disk_keeps_its_writes_and_holds_a_prune_off() {
    noise 5000001 >disk
    zoneward -q source add disk://odd --from disk
    zoneward -q backup
    url="nbd+unix:///?socket=$PWD/copy/nbd.sock"
    serve latest:disk://odd copy
    qemu-img compare -f raw -F raw "$url" disk
    qemu-io -f raw -c 'write -P 9 1M 4k' "$url"
    says 2 'is running from a checkpoint' prune --apply
    says 2 'contains a different test instance' start latest:disk://odd copy
    echo more >>disk
    mkdir files
    zoneward -q source add files
    for _ in 1 2; do
        noise 1000000 >files/replaced
        zoneward -q backup
    done
    zoneward -q forget 2 --apply --now
    zoneward -q retention set --prune auto
    says 0 'disk://odd' backup
    not grep 'created by a prune' said
    finish "$copy"
    says 0 'created by a prune' backup
    says 2 'contains a different test instance' start latest:disk://odd copy
    serve 1:disk://odd copy
    qemu-io -f raw -c 'read -P 9 1M 4k' "$url"
    kill -9 "$copy"
    till not pgrep qemu-nbd
    zoneward prune --apply
}

a_bitmap_is_used_only_while_it_can_be_trusted() {
    boot_disk 24M 64M
    machine
    zoneward -q source add vm://web --from qmp
    zoneward -q backup
    human 'savevm early'
    reads_all() { says 0 'vda.raw was read in full' backup; holds vm://web/vda.raw vda; }
    for write in 'write -P 1 5M 4k' 'write -z -u 9M 1M' 'write -P 2 50M 64k' 'write -z 50M 64k'; do
        writes vda "$write"
        below "$(backup_reads $vm)" $((400 << 10))
        holds vm://web/vda.raw vda
    done
    zoneward backup --dry-run
    below "$(backup_reads $vm)" $((1 << 20))
    same "$(bitmaps | wc -l)" 2
    human 'loadvm early' | grep 'dirty bitmaps'
    qmp own cont
    for name in $(bitmaps); do qmp own block-dirty-bitmap-disable "{\"node\": \"vda\", \"name\": \"$name\"}"; done
    writes vda 'write -P 3 7M 4k'
    reads_all
    human 'block_resize vda 80M'
    truncate -s 80M vda
    reads_all
    finish $vm
    for image in web.qcow2 '-fraw vda'; do eval "qemu-io -c 'write -P 4 3M 4k' $image"; done
    says 0 'the virtual machine is off' backup
    holds vm://web/vda.raw vda
    { zoneward doctor || true; } | not grep 'no virtual machine responds'
    machine
    reads_all
    says 8 'in use' source add disk://same --from web.qcow2
    attach web.qcow2
    says 2 'in use' restore latest:vm://web/vda.raw --into "$loop" --overwrite always
    says 2 'only raw' restore latest:vm://web/vda.raw --into new.qcow2
    qmp own blockdev-snapshot-sync '{"device": "vda", "snapshot-file": "top.qcow2"}'
    mv qmp lost
    says 8 'but a QEMU process is using' backup
    mv lost qmp
    writes vda 'write -P 5 2M 4k'
    reads_all
    zoneward -q source remove vm://web
    same "$(bitmaps)" ''
    is_tidy
    no_leftovers
}

a_wiped_device_leaves_no_bitmap() {
    disk_and_machine
    bitmaps | grep -q zw
    touch zone/wipe-begun
    says 0 'was wiped' up
    same "$(bitmaps)" ''
    runs
}

random_writes_and_discards_give_exact_images() {
    boot_disk 6M 12M
    machine -S
    zoneward -q source add vm://web --from qmp
    RANDOM=1
    for round in {1..6}; do
        for how in "-P $round" '-P 0' '-z -u' "-P 1$round"; do
            writes vda "write $how $((RANDOM % 20000 * 512)) $(((1 + RANDOM % (1 << RANDOM % 13)) * 512))"
        done
        [ "$round" != 4 ] || rm -r zone/blocks
        zoneward -q backup
        holds vm://web/vda.raw vda
    done
    zoneward -q forget 1 2 3 4 5 --apply --now --owner
    zoneward -q prune --apply --owner --max-waste 0
    writes vda 'write -P 9 1M 4k'
    zoneward backup 2>&1 | not grep 'was read'
    holds vm://web/vda.raw vda
    zoneward -q check --read-data
}

a_disk_that_another_machine_may_write_is_read_whole() {
    boot_disk 1M 2M
    noise 1M >vdb
    machine -S -drive file=vdb,format=raw,if=none,id=vdb -device virtio-blk-pci,drive=vdb,share-rw=on
    zoneward -q source add vm://web --from qmp
    zoneward -q backup
    noise 4k | dd of=vdb conv=notrunc status=none
    zoneward -q backup
    holds vm://web/vdb.raw vdb
}

the_thirtieth_backup_finds_a_bitmap_that_missed_a_change() {
    boot_disk 1M 2M
    machine -S
    zoneward -q source add vm://web --from qmp
    for _ in {1..30}; do zoneward -q backup; done
    writes vda 'write -P 1 512k 4k'
    for name in $(bitmaps); do qmp own block-dirty-bitmap-clear "{\"node\": \"vda\", \"name\": \"$name\"}"; done
    says 3 'missed some changes' backup
    holds vm://web/vda.raw vda
}

a_guest_goes_on_whatever_happens_to_its_backup() {
    boot_disk 4M 8M
    noise 4M >vdb
    cp vdb second
    mount -t tmpfs -o size=200M scratch tmp
    machine -drive file=second,format=raw,if=none,id=vdb -usb -device usb-storage,drive=vdb,removable=on
    zoneward -q source add vm://web --from qmp
    held_backup
    for disk in vda vdb; do cp $disk $disk.then; writes $disk 'write -P 1 1M 1M'; writes $disk 'write -z -u 2M 1M'; done
    touch go
    wait $backup
    for disk in vda vdb; do holds vm://web/$disk.raw $disk.then; done

    held_backup
    fallocate -l 150M tmp/other
    till is_tidy
    writes vda 'write -P 2 64k 4k'
    held_fails 'not enough space in'
    rm tmp/other
    held_backup
    qmp own job-cancel "{\"id\": \"$(qmp own query-jobs | grep -oP 'zw[^"]+' | sed -n 1p)\"}"
    held_fails 'was cancelled'
    held_backup
    kill -9 $backup
    writes vdb 'write -P 3 3M 4k'
    till not pgrep -f zoneward-guard
    till has_no_jobs
    touch go
    zoneward backup
    for disk in vda vdb; do holds vm://web/$disk.raw $disk; done
    is_tidy
    runs
    no_leftovers
}

disks_with_an_io_thread_are_exact_and_their_machine_goes_on() {
    boot_disk 1M 2M
    for disk in vdb sda; do { head -c 512 vda; noise 4M; } >$disk; truncate -s 1G $disk; cp $disk $disk.img; done
    machine -object iothread,id=io -device virtio-scsi-pci,iothread=io -serial file:serial \
        -drive file=vdb.img,format=raw,if=none,id=vdb -device virtio-blk-pci,drive=vdb,iothread=io \
        -drive file=sda.img,format=raw,if=none,id=sda -device scsi-hd,drive=sda
    till grep login: serial
    mount -t tmpfs -o size=200M scratch tmp
    zoneward -q source add vm://web --from qmp
    zoneward -q backup
    held_backup
    qmp own stop
    qmp own cont
    writes vda 'write -P 1 1M 4k'
    kill -9 $backup
    till has_no_jobs
    touch go
    zoneward backup
    for disk in vda vdb sda; do holds vm://web/$disk.raw $disk; done
    is_tidy
    runs
    no_leftovers
}

a_smaller_disk_takes_the_partitions_that_fit() {
    for table in gpt dos; do
        ext_disk
        [ $table = gpt ] || printf 'label: dos\nstart=4096, size=73728\n' | sfdisk -q --wipe always --wipe-partitions never disk
        zoneward -q source add disk://$table --from disk
        zoneward -q backup disk://$table
        used $table 39M
        says 0 'is smaller' restore latest:disk://$table --into $table --overwrite always
        same "$(stat -c %s $table)" $((39 << 20))
        sfdisk -V $table 2>&1 | grep 'No errors'
        sfdisk -d $table 2>&1 | not grep -iE 'not on the end|corrupt|mismatch'
        debugfs -R 'cat photo' "$table?offset=2097152" | cmp - files/photo
    done
    mkfs.ext4 -qF disk
    says 4 'replaced or recreated' backup disk://dos
    zoneward -q backup disk://dos --allow-empty
    says 2 'needs 41943040' restore latest:disk://dos --into dos --overwrite always
}

a_dying_disk_is_stored_on_request() {
    noise 8M >good
    touch dying
    qemu-storage-daemon --blockdev '{"node-name": "d", "driver": "blkdebug", "image": {"driver": "file", "filename": "good"},
        "inject-error": [{"event": "read_aio", "sector": 6150, "iotype": "read"}]}' --blockdev raw,node-name=r,file=d \
        --export fuse,id=e,node-name=r,mountpoint=dying &
    till test -s dying
    attach --read-only dying
    zoneward -q source add disk://old --from "$loop"
    says 8 '--exclude unreadable' backup
    says 3 '4096 bytes of the disk are unreadable' backup disk://old --exclude unreadable
    same "$(zoneward cat latest disk://old/unreadable.txt)" "$((3 << 20)) 4096"
    says 0 'contains zeros' restore latest:disk://old --into copy
    dd if=/dev/zero of=good bs=4k seek=768 count=1 conv=notrunc status=none
    cmp copy good
}

a_drill_fails_unless_the_machine_boots() {
    boot_disk 1M 2M
    machine
    zoneward -q source add vm://web --from qmp
    zoneward -q backup
    says 0 'started with 1 disk' check --drill
    serve latest:vm://web copy
    till grep login: copy/console.log
    not getent passwd "$(awk '/^Uid/ { print $2 }' "/proc/$(pgrep -f 'qemu.*copy/qmp.sock')/status")"
    qmp copy/qmp.sock quit || true
    wait "$copy"
    writes vda 'write -z 0 512'
    zoneward -q backup
    says 5 'nothing to boot' check --drill
    same "$(pgrep qemu)" $vm
    no_leftovers
}

a_machine_of_libvirt_comes_back_as_a_new_one() {
    own_libvirt
    boot_disk 12M 1G
    noise 1M >vdb
    define web 32 "<interface type='user'><rom enabled='no'/></interface>
        <disk type='file'><driver type='raw'/><source file='$PWD/vdb'/><target dev='vdb' bus='virtio'/></disk>"
    virsh start web
    { zoneward doctor || true; } | grep 'source add vm://web'
    says 8 'failed to get domain' source add vm://none
    follow sources/machines.md '/etc\/hosts\|zoneward start/d'
    same "$(virsh domstate web2)" running
    for fact in domuuid domiflist; do not test "$(virsh $fact web)" = "$(virsh $fact web2)"; done
    says 4 'already exists' restore latest:vm://web --into vm://web2
    virsh destroy web2
    for disk in vda vdb; do qemu-img compare -U -F raw web2-$disk.qcow2 $disk; done
    below "$(du -m web2-vda.qcow2 | cut -f1)" 20
    below "$(backup_reads "$(cat /run/libvirt/qemu/web.pid)")" $((1 << 20))
    virsh destroy web
    zoneward -q source set vm://web --exclude vda
    says 0 'vda.raw is in the previous checkpoint' backup
    holds vm://web/vdb.raw vdb

    # A name may be the id of another machine.
    virsh start web2
    number=$(virsh domid web2)
    zoneward -q restore latest:vm://web --into "vm://$number"
    zoneward -q source add "vm://$number"
    zoneward -q backup "vm://$number"
    zoneward cat latest "vm://$number/domain.xml" | grep "<name>$number<"
    for name in web2 "$number"; do virsh destroy "$name"; done

    # A filling that is cut goes on.
    stall_virsh blockpull
    PATH=$PWD/slow:$PATH zoneward restore 1:vm://web --into vm://web3 2>cut.log &
    till test -e stalled
    not finish $!
    same "$(virsh domstate web3)" paused
    eval "$(grep -oP 'To resume: \K.*' cut.log)"
    same "$(virsh domstate web3)" running
    qemu-img compare -U -F raw web3-vda.qcow2 vda
    virsh destroy web3

    # A stored disk becomes a machine.
    zoneward -q source add disk://old --from vda
    zoneward -q backup disk://old
    mkdir -p /var/lib/libvirt/images
    zoneward restore latest:disk://old --into vm://old
    same "$(virsh domstate old)" running
    qemu-img compare -U -F raw "$(virsh domblklist old | grep -o '/.*')" vda
    virsh destroy old

    # A machine that cannot start on its overlays is filled first. This one was not libvirt's.
    machine
    zoneward -q source add vm://plain --from qmp
    zoneward -q backup vm://plain
    sed -i 's/[*]blockpull[*])/*create*) exit 1;/' slow/virsh
    PATH=$PWD/slow:$PATH says 0 'cannot start yet' restore latest:vm://plain --into vm://web4
    same "$(virsh domstate web4)" running
    qemu-img compare -U -F raw web4-vda.qcow2 vda
}

# A machine of libvirt that has one backup. Its name is in the paths that QEMU is told, and is hard to type into a shell.
backed_up_in_libvirt() {
    own_libvirt
    boot_disk 3M 8M
    define web 32 ''
    uuid=$(virsh domuuid web)
    virsh domrename web "bü'ro; 1"
    virsh start "$uuid"
    zoneward -q source add "vm://$uuid"
    zoneward -q backup
}
in_qemu() { virsh qemu-monitor-command "$uuid" "$@"; }
is_tidy_in_libvirt() { in_qemu query-named-block-nodes >nodes && not grep -q '"node-name":"zw' nodes; }
has_no_virsh() { not pgrep -r R,S,D -x virsh; }

a_backup_under_libvirt_starts_few_programs() {
    export XDG_CACHE_HOME=$PWD/cache
    backed_up_in_libvirt
    in_qemu --hmp 'qemu-io -d virtio-disk0/virtio-backend "write -P 1 1M 4k"'
    qemu-io -f raw -c 'write -P 1 1M 4k' vda
    mkdir counted
    # Without SIGTERM a shell ends at the end of its input, where it would write its history.
    for program in virsh qemu-img; do
        printf '#!/bin/sh\ntrap "" TERM\necho %s "$*" >>%s/starts\nexec %s "$@"\n' $program "$PWD" "$(command -v $program)" >counted/$program
        chmod +x counted/$program
    done
    PATH=$PWD/counted:$PATH zoneward -q backup
    cat starts
    # Three lists, two definitions and two shells. A long transaction has its own.
    below "$(grep -c ^virsh starts)" 9
    same "$(grep -c ^qemu-img starts)" 1
    holds "vm://$uuid/vda.raw" vda
    is_tidy_in_libvirt
    not grep -r qemu-monitor-command cache
}

a_backup_under_libvirt_outlasts_its_virsh_and_leaves_none() {
    backed_up_in_libvirt
    # While the backup waits, its virsh dies, or libvirt restarts.
    hold_backup
    kill -9 "$(pgrep -P $backup -x virsh)"
    touch go
    wait $backup
    is_tidy_in_libvirt
    hold_backup
    daemon=$(cat /run/libvirtd.pid)
    finish "$daemon"
    TMPDIR=/tmp libvirtd >>libvirt/log 2>&1 &
    till in_qemu query-status
    touch go
    wait $backup
    is_tidy_in_libvirt
    holds "vm://$uuid/vda.raw" vda

    hold_backup
    not is_tidy_in_libvirt
    kill -9 $backup
    till is_tidy_in_libvirt
    till has_no_virsh

    # A command hangs, until the backup is stopped or its time is up.
    stall_virsh block-export-add
    PATH=$PWD/slow:$PATH zoneward -q backup "vm://$uuid" &
    till rm stalled
    not finish $!
    is_tidy_in_libvirt
    zoneward -q source set "vm://$uuid" --hook-limit 10
    PATH=$PWD/slow:$PATH not zoneward backup "vm://$uuid" >said 2>&1
    grep 'virsh: no output for 10 s' said
    is_tidy_in_libvirt
    till has_no_virsh

    # The machine goes off between two commands.
    sed -i "s|touch .*sleep 600|$(command -v virsh) destroy $uuid >/dev/null|" slow/virsh
    zoneward -q source set "vm://$uuid" --hook-limit 600
    PATH=$PWD/slow:$PATH not zoneward backup "vm://$uuid" >said 2>&1
    grep 'virsh: error: .*domain is not running' said
}
