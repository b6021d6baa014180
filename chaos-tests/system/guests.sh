#!/bin/bash
# Disks and machines with real guests, emulated. Needs root, QEMU, libvirt, libguestfs, OVMF, swtpm and mmdebstrap.
# usage: guests.sh ZONEWARD IMAGE [PART…]
# IMAGE is the Debian guest, and is made if it is missing. Without a PART the tests run: debian, filling, volumes and firmware.
# The parts changes, answer, login and sparse print figures, and want a release build. changes needs virtnbdbackup.
# ROUNDS is the number of boots of each kind in login, and of days in changes (3). GIB is the size of the disk in changes (8).
# shellcheck disable=SC2154 # common.sh sets $loop and $copy.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
# shellcheck disable=SC2034 # parts.sh reads it.
default_parts=(debian filling volumes firmware)
# shellcheck source=/dev/null
. "$here/guests/parts.sh"
zoneward -q init --target target >/dev/null 2>&1

# cpu_ms [PID]: the CPU time of this script's ended children, and of one process that still runs.
cpu_ms() { awk '{ sum += NR == 1 ? $16 + $17 : $14 + $15 } END { print sum * 10 }' /proc/$$/stat ${1:+"/proc/$1/stat"}; }
median() { sort -n | awk '{ all[NR] = $1 } END { print all[int((NR + 1) / 2)] }'; }

# guest LOG DRIVE…: runs a guest without libvirt, as $guest.
guest() {
    local drive drives=()
    for drive in "${@:2}"; do drives+=(-drive "if=virtio,file=$drive"); done
    rm -f "$1"
    qemu-system-x86_64 -accel tcg -cpu max -m "${memory:-256}" -nodefaults -display none -device VGA -no-reboot -serial "file:$1" "${drives[@]}" &
    guest=$!
}

# job DISK: a fresh Debian runs the script on standard input in the folder `job`. DISK is its second disk.
job() {
    mkdir -p job
    # shellcheck disable=SC2016 # The guest expands it.
    { echo 'set -o pipefail; export PATH=$PWD:$PATH HOME=/root'; cat; } >job/job
    strip -o job/zoneward "$program"
    mkfs.ext4 -q -L job -d job job.raw 4G >/dev/null
    memory=1024 guest job.log "$debian,format=raw,snapshot=on" "$1,format=raw" job.raw,format=raw
    pause=2 till grep '^job: ' job.log
    wait $guest
    grep -q '^job: 0' job.log
}

# Waits for the login in a guest's log. Prints the rows of its database, if that and the file system are whole.
rows() { till grep login: "$1" && grep -q '^fsck: 0' "$1" && grep -oP '^database: ok \K\d+(?=\|0\s*$)' "$1"; }
agent() { virsh qemu-agent-command web "{\"execute\": \"$1\"}"; }
is_thawed() { agent guest-fsfreeze-status | grep -q thawed; }
writes() { virsh domblkstat web vda | awk '/wr_req/ { print $3 }'; }
has_written() { [ "$(writes)" -gt "$1" ]; }
goes_on() { till has_written $(($(writes) + 100)); }

debian() {
    own_libvirt
    qemu-img convert -f raw -O qcow2 "$debian" web.qcow2
    define web 256 "<channel type='unix'><target type='virtio' name='org.qemu.guest_agent.0'/></channel>"
    virsh -q start web
    till agent guest-ping
    for snapshot in auto off auto off auto; do
        goes_on
        zoneward -q source add vm://web --snapshot $snapshot
        read=$(backup_reads "$(cat /run/libvirt/qemu/web.pid)")
        frozen=$(zoneward cat latest vm://web/about.json | grep -oP '"frozen": \K\w+')
        [[ $snapshot/$frozen =~ auto/true|off/false ]]
        echo "backup: $read bytes read, frozen: $frozen"
    done

    # The backup stands still while the guest is frozen. Then it is killed: alone, or with the shells that guard it.
    stall_virsh transaction
    for fate in hangs killed all-killed; do
        PATH=$PWD/slow:$PATH zoneward -q backup &
        backup=$!
        till rm stalled
        mapfile -t guards < <(pgrep -P $backup)
        case $fate in
        hangs) till is_thawed; kill -9 $backup ;;
        killed) kill -9 $backup; till is_thawed ;;
        all-killed) kill -9 "${guards[@]}" $backup; not is_thawed ;;
        esac
        wait $backup 2>/dev/null || true
        zoneward -q backup
        goes_on
    done
    virsh -q snapshot-create-as web early
    goes_on
    zoneward -q backup
    virsh -q snapshot-revert web early --paused
    says 0 'vda.raw was read in full' backup
    virsh -q destroy web
    zoneward -q restore latest:vm://web/vda.raw --into reverted
    qemu-img compare -q -F raw web.qcow2 reverted

    local before=1 n
    for n in 1 2 3 4 5; do
        rm -rf copy
        serve $n:vm://web copy
        found=$(rows copy/console.log)
        finish "$copy"
        below "$before" "$found"
        before=$found
        echo "backup $n boots, passes fsck and integrity_check, and has $found rows"
    done
    same "$(zoneward cat 4:vm://web/vda.raw/1/etc/hostname)" guest
    zoneward check --drill
    zoneward restore 5:vm://web --into vm://web2
    till virsh qemu-agent-command web2 '{"execute": "guest-ping"}'
    virsh -q destroy web2

    # The second guest has the program, the 24 words and one target.
    mkdir job
    cp -r target job
    grep -oP '</span>\K[a-z]+(?=</li>)' zone/recovery-kit.html | xargs >job/words
    chmod 600 job/words
    truncate -s 2G metal
    job metal <<'END'
zoneward --passphrase-file words recover --target /mnt/target --state-only
zoneward -q restore 5:vm://web/vda.raw --into /dev/vdb
END
    guest metal.log metal,format=raw
    same "$(rows metal.log)" "$found"
    echo "backup 5 boots on bare metal"
}

# The restore is killed before it has filled anything. The guest must wait, and see no error.
filling() {
    own_libvirt
    qemu-img create -q -f qcow2 -b "$debian" -F raw web.qcow2
    define web 256 ''
    zoneward -q source add vm://web
    zoneward -q backup
    virsh -q undefine web
    stall_virsh blockpull
    PATH=$PWD/slow:$PATH zoneward restore 1:vm://web --into vm://web --as-stored &
    till grep 'Pass 1' web.log
    kill -9 $!
    till eval 'virsh domstate web --reason | grep I/O'
    zoneward restore 1:vm://web --into vm://web
    rows web.log >/dev/null
    not grep 'I/O error' web.log
    qemu-img info -U web-vda.qcow2 | not grep backing
}

volumes() {
    truncate -s 750M disk
    printf '%s\n' size=320M size=32M size=250M , | sfdisk -q disk
    head -c 3M /dev/urandom >photo
    printf '%s\n' none '0 0' 'd--755 0 0' 'photo ---644 0 0 photo' '$' >proto
    attach --offset 1M --sizelimit 320M disk
    mkfs.xfs -q -p proto "$loop"
    attach --offset 321M --sizelimit 32M disk
    mkfs.vfat "$loop" >/dev/null
    MTOOLS_SKIP_CHECK=1 mcopy -i "$loop" photo ::
    mkdir job
    cp photo job
    attach --offset 603M disk
    mkfs.btrfs -q --rootdir job "$loop" >/dev/null
    job disk <<'END'
export ZONEWARD_PASSPHRASE='guests of a test' DM_DISABLE_UDEV=1
modprobe -a dm-snapshot fuse
vgcreate group /dev/vdb3
for name in live back; do lvcreate -L 100M -n $name group; done
mkfs.ext4 -q /dev/group/live
mount /dev/group/live /media
head -c 20M /dev/urandom >/media/deleted; sync; rm /media/deleted
zoneward -q init --target target
zoneward source add disk://live --from /dev/group/live
cp photo /media
(set +x; while sleep 2; do date; done >/media/log) &
zoneward backup 2>&1 | cat
[ "$(lvs --noheadings | wc -l)" = 2 ]
[ "$(du -sm --exclude=zoneward-reserve target | cut -f1)" -lt 12 ]
for used in /dev/group/live /dev/vdb3 /dev/vdb; do
    { zoneward restore latest:disk://live --into $used --overwrite always 2>&1 || true; } | grep 'mounted or in use'
done
zoneward -q restore latest:disk://live --into /dev/group/back
e2fsck -fn /dev/group/back
END
    zoneward -q source add disk://all --from disk
    zoneward -q backup
    # A reader is killed in the middle of a file. The next one removes its mount.
    mkfifo unread
    zoneward cat latest:disk://all/disk.raw/4/photo >unread &
    { cmp -n 100000 - photo; kill -9 $!; } <unread
    till not pgrep 'qemu|guestmount'
    zoneward -q restore latest:disk://all/disk.raw/1/photo --to out
    cmp out/photo photo
    for volume in 2 3/back; do zoneward cat latest:disk://all/disk.raw/$volume/photo | cmp - photo; done
    same "$(ls tmp)" ''
    not grep "$PWD/tmp" /proc/mounts
}

# UEFI's shell sets a variable. Only a machine with the stored variables shows it.
firmware() {
    own_libvirt
    define_uefi
    virsh -q start web
    till grep login: web.log
    not grep -q seen=before web.log
    zoneward source add vm://web
    zoneward -q backup
    zoneward cat latest:vm://web/tpm.state | cmp - /var/lib/libvirt/swtpm/*/tpm2/tpm2-00.permall
    uuid=$(virsh domuuid web)
    virsh -q destroy web
    virsh -q undefine web --nvram
    rm web.log
    # shellcheck disable=SC2016 # The drill expands it.
    zoneward -q source set vm://web --drill 'grep -q seen=before "$ZONEWARD_CONSOLE"'
    zoneward check --drill
    zoneward restore latest:vm://web --into vm://web --as-stored
    till grep seen=before web.log
    same "$(virsh domuuid web)" "$uuid"
    virsh -q destroy web
    zoneward restore latest:vm://web --into vm://web2
    same "$(virsh domstate web2)" running
    # Each TPM was made once.
    same "$(cat /var/log/swtpm/libvirt/qemu/* | grep -c 'Starting vTPM manufacturing')" 1
}

# Makes m/piece, 256 MiB of noise on a file system that can share them.
piece() {
    truncate -s 1G xfs
    mkfs.xfs -q xfs
    mount -o loop xfs m
    head -c 256M /dev/urandom >m/piece
}

# repeated GIB: makes the disk m/GIB of that piece, again and again.
repeated() {
    seq -f 'reflink -q m/piece 0 %.0fm 256m' 0 256 $(($1 * 1024 - 1)) | xfs_io -f -m 0644 "m/$1" >/dev/null
}

# day_of_changes SEED: 1 % of 8 GiB changes, in writes of 4 to 64 KiB of noise at random places. Both tools back that up.
day_of_changes() {
    mkdir noise
    python3 - "$1" >commands <<'END'
import os, random, sys
random.seed(int(sys.argv[1]))
blocks = set()
while len(blocks) < (2 << 20) // 100:
    count = random.randint(1, 16)
    at = random.randrange((int(os.environ["GIB"]) << 18) - count)
    blocks.update(range(at, at + count))
    name = f"{os.getcwd()}/noise/{at}"
    open(name, "wb").write(os.urandom(count * 4096))
    print(f"""qemu-monitor-command web --hmp 'qemu-io -d virtio-disk0/virtio-backend "write -q -s {name} {at * 4096} {count * 4096}"'""")
open("sums", "w").write(f"{len(blocks) * 4096} {len({block // 16 for block in blocks}) << 16}\n")
END
    virsh -q <commands >writes.log
    rm -r noise
    read -r changed marked <sums
    qemu=$(cat /run/libvirt/qemu/web.pid)
    before=$(stored) begun=$(ms) cpu=$(cpu_ms "$qemu")
    read=$(backup_reads "$qemu")
    echo "changed: $changed bytes, which the bitmap marks as $marked"
    echo "zoneward: $(($(ms) - begun)) ms, $(($(cpu_ms "$qemu") - cpu)) ms of CPU, $read bytes read, $(($(stored) - before)) stored"
    below "$changed" $(($(stored) - before))
    below $(($(stored) - before)) $((3 * changed))
    before=$(cat peer/*.data | wc -c) begun=$(ms) cpu=$(cpu_ms "$qemu")
    virtnbdbackup -d web -l inc -o peer >peer.log 2>&1
    echo "virtnbdbackup: $(($(ms) - begun)) ms, $(($(cpu_ms "$qemu") - cpu)) ms of CPU, $(($(cat peer/*.data | wc -c) - before)) bytes stored"
}

changes() {
    own_libvirt
    piece
    export GIB=${GIB:-8}
    repeated "$GIB"
    # Zoneward reads all of it once. virtnbdbackup gets its checkpoint while the disk is still empty, to save room.
    qemu-img create -q -f qcow2 web.qcow2 "${GIB}G"
    define web 32 ''
    virsh -q start web --paused
    virtnbdbackup -d web -l full -o peer >peer.log 2>&1
    virsh -q destroy web
    qemu-img rebase -u -b "$PWD/m/$GIB" -F raw web.qcow2
    virsh -q start web --paused
    zoneward -q source add vm://web
    zoneward -q backup
    for day in $(seq "${ROUNDS:-3}"); do day_of_changes "$day"; done
    virsh -q destroy web
    serve latest:vm://web/vda.raw copy
    qemu-img compare -q -F raw web.qcow2 "nbd+unix:///?socket=$PWD/copy/nbd.sock"
}

# From `start` until the disk's last data has been read.
answer() {
    piece
    for size in 1 64; do
        repeated $size
        zoneward -q source add disk://of$size --from m/$size
    done
    zoneward -q backup
    mkfifo ready
    for _ in {1..11}; do
        for size in 1 64; do
            rm -rf copy
            cpu=$(cpu_ms) begun=$(ms)
            zoneward --json start latest:disk://of$size copy >ready &
            read -r _ <ready
            qemu-io -f raw -c "read -q $(((size << 30) - 4096)) 4k" "nbd+unix:///?socket=$PWD/copy/nbd.sock"
            echo $(($(ms) - begun)) >>$size.ms
            finish $!
            echo $(($(cpu_ms) - cpu)) >>$size.cpu
        done
    done
    for size in 1 64; do echo "$size GiB: $(median <$size.ms) ms, $(median <$size.cpu) ms of CPU"; done
    echo "catalogs: $(find zone/catalogs -type f -printf '%s ')bytes"
}

login() {
    ip link set lo up
    (umask 077; zoneward --json target token add --data server --account test | grep -oP '"token":"[^"]+"' | sed 's/.*/{&}/' >credentials)
    zoneward --json target serve --data server --listen 127.0.0.1:7001 --host 127.0.0.1 >server.log 2>&1 &
    till grep '"url"' server.log
    python3 "$here/guests/line.py" 7002 7001 80 &
    till bash -c ': </dev/tcp/127.0.0.1/7002'
    ZONEWARD_CREDENTIALS_FILE=credentials zoneward --home far -q init --target "$(grep -oP '"url":"\K[^"]+' server.log | sed s/:7001/:7002/)" >init.log 2>&1
    qemu-system-x86_64 -S -m 256 -nodefaults -display none -drive "file=$debian,format=raw,if=virtio,id=vda,snapshot=on" -qmp unix:qmp,server=on,wait=off &
    till qmp qmp query-status
    for home in zone far; do
        zoneward --home $home -q source add vm://web --from qmp
        zoneward --home $home -q backup
    done
    finish $!
    for _ in $(seq "${ROUNDS:-3}"); do
        cpu=$(cpu_ms) begun=$(ms)
        guest file.log "$debian,format=raw,snapshot=on"
        rows file.log >/dev/null
        echo $(($(ms) - begun)) >>file.ms
        finish $guest
        echo $(($(cpu_ms) - cpu)) >>file.cpu
        for home in zone far; do
            rm -rf copy
            cpu=$(cpu_ms) begun=$(ms)
            ZONEWARD_HOME=$PWD/$home serve latest:vm://web copy
            rows copy/console.log >/dev/null
            echo $(($(ms) - begun)) >>$home.ms
            finish "$copy"
            echo $(($(cpu_ms) - cpu)) >>$home.cpu
        done
    done
    echo "ms to the login. Local file: $(xargs <file.ms); local target: $(xargs <zone.ms); at 80 ms: $(xargs <far.ms)"
    echo "ms of CPU. Local file: $(xargs <file.cpu); local target: $(xargs <zone.cpu); at 80 ms: $(xargs <far.cpu)"
}

# 4 TiB with an ext4 and 512 MiB of noise. The peak is that of the largest process, Zoneward's or a tool's.
sparse() {
    peak() {
        command time -o peak -f '%M %e' zoneward -q "$@"
        read -r kib seconds <peak
        echo "$*: $((kib >> 10)) MiB, $seconds s"
        below "$kib" $((200 << 10))
    }
    mkdir files
    for n in {1..128}; do head -c 4M /dev/urandom >"files/$n"; done
    truncate -s 4T disk
    mkfs.ext4 -q -d files disk
    zoneward -q source add disk://large --from disk
    peak backup disk://large
    peak restore latest:disk://large --into back
    e2fsck -fn back >fsck.log 2>&1
    peak restore latest:disk://large/disk.raw/0/77 --to one
    cmp one/77 files/77
    qemu-system-x86_64 -S -m 32 -nodefaults -display none -drive file=disk,format=raw,if=virtio,id=vda -qmp unix:qmp,server=on,wait=off &
    till qmp qmp query-status
    zoneward -q source add vm://large --from qmp
    peak backup vm://large
    peak backup vm://large
    serve latest:disk://large copy
    qemu-io -f raw -c 'read -q 0 1G' "nbd+unix:///?socket=$PWD/copy/nbd.sock"
    kib=$(awk '/VmHWM/ { print $2 }' "/proc/$copy/status")
    echo "start, after 1 GiB was read: $((kib >> 10)) MiB"
    below "$kib" $((200 << 10))
}

"$3"
