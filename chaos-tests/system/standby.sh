#!/bin/bash
# Standby machines with real guests on two nodes, emulated. Needs root, QEMU, libvirt, OVMF, swtpm and mmdebstrap.
# usage: standby.sh ZONEWARD IMAGE [PART…]
# IMAGE is the Debian guest of guests.sh. Without a PART the tests run: manual and firmware.
# The parts update and takeover print figures, and want a release build. GIB is the size of their disk (8).
# shellcheck disable=SC2154 # nodes.sh sets $seq and $node.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
# shellcheck disable=SC2034 # parts.sh and nodes.sh read these.
default_parts=(manual firmware) has_libvirt=1
# shellcheck source=/dev/null
. "$here/guests/parts.sh"
# shellcheck source=/dev/null
. "$here/guests/nodes.sh"

# follow WORDS: types the block of the manual's page that has these words.
follow() {
    local lines
    lines=$(awk -v words="$1" '/^```/ { if (is_sh && index(all, words)) { printf "%s", all; exit } is_sh = /sh/; all = ""; next }
        { sub(/^sudo /, ""); all = all $0 "\n" }' "$here/../../docs/recovery/standby.md" | grep .)
    echo "--- on $node: $lines"
    eval "$lines"
}
identity() { virsh dumpxml web | grep -E '<(uuid|mac)'; }

# The guest writes each number to its first disk, and then to its second. It also counts in a file that it never syncs.
make_counter() {
    mkdir job
    cat >job/job <<'END'
set +x
modprobe -a button evdev
for input in /dev/input/event*; do (dd if=$input of=/dev/null bs=24 count=1; touch /run/off) & done
put() { printf '%09d' "$2" | dd of="$1" conv=notrunc,fsync status=none; }
found="$((10#$(cat /counter || echo 0))) $((10#$(cat counter || echo 0))) $(cat unsynced || echo 0)"
n=${found%% *}
until [ -e /run/off ]; do
    n=$((n + 1))
    put /counter $n
    put counter $n
    echo $n >unsynced
    echo "found $found, wrote $n."
    sleep 0.1
done
END
    mkfs.ext4 -q -L job -d job nas/srv/job.raw 32M >/dev/null
    qemu-img convert -f raw -O qcow2 "$debian" web.qcow2
    define web 256 "<interface type='user'/><disk type='file'><source file='/srv/job.raw'/><target dev='vdb' bus='virtio'/></disk>"
}
# Sets $first, $second and $unsynced to what the guest found when it booted, and $wrote to its last number.
read_counter() {
    local line=''
    until [[ $line =~ found\ ([0-9]+)\ ([0-9]+)\ ([0-9]*),\ wrote\ ([0-9]+)\. ]]; do
        line=$(timeout "$patience" grep -m 1 'found .*\.' "$(virsh ttyconsole web)")
    done
    first=${BASH_REMATCH[1]} second=${BASH_REMATCH[2]} unsynced=${BASH_REMATCH[3]} wrote=${BASH_REMATCH[4]}
}
# found_all_of DISK: the guest has booted with all $last writes that this second disk got on its old node.
found_all_of() {
    last=$((10#$(debugfs -R 'cat counter' "$1" 2>/dev/null)))
    read_counter
    below 0 "$last"
    same "$first $second $unsynced" "$last $last $last"
    echo "a switch to $node has kept all $last writes"
}

newest_counter() {
    rm -f newest.raw
    zoneward -q restore latest:vm://web/vdb.raw --into newest.raw
    echo $((10#$(debugfs -R 'cat counter' newest.raw 2>/dev/null)))
}

manual() {
    two_nodes
    make_counter
    virsh -q start web
    till grep 'wrote 5\.' web.log
    local own old before stored_at
    own=$(identity)
    follow 'source add'
    seq=$(newest)
    on attic
    till has_checkpoint "$seq"
    follow 'mirror add'
    follow 'mirror ls'

    on nas
    follow 'to attic'
    old=$(cksum web.qcow2 nas/srv/job.raw)
    till not virsh domstate web
    on attic
    same "$(identity)" "$own"
    found_all_of nas/srv/job.raw
    same "$last" "$(grep -oP 'wrote \K\d+' web.log | tail -n 1)"
    before=$(stored)
    zoneward -q backup vm://web
    echo "the first backup on attic has stored $(($(stored) - before)) bytes"
    below $(($(stored) - before)) $((before / 5))
    on nas
    follow 'rejoin vm://web --to'
    on attic
    follow 'to nas'
    follow 'rejoin vm://web --apply'
    on nas
    found_all_of attic/srv/web/vdb.raw
    same "$(cksum web.qcow2 nas/srv/job.raw)" "$old"

    read_counter
    stored_at=$wrote
    back_up vm://web
    till is_current
    pull_plug nas
    old=$(cksum nas/srv/web/*.raw)
    till zoneward mirror takeover vm://web
    follow 'mirror takeover vm://web --apply'
    read_counter
    echo "after the takeover, the disks have $first and $second writes"
    [ "$first" -ge "$stored_at" ] && [[ $((first - second)) = [01] ]]
    same "$(identity)" "$own"

    # The primary returns, at first without a quorum.
    kill -STOP "${daemon[attic]}"
    switch_on nas
    start_daemon
    sleep 10
    same "$(virsh domstate web)" 'shut off'
    zoneward -q backup vm://web || true
    kill -CONT "${daemon[attic]}"
    till not virsh domstate web
    same "$(pgrep -cf guest=web)" 1
    same "$(cksum nas/srv/web/*.raw)" "$old"
    on attic
    zoneward -q backup vm://web
    below "$second" "$(newest_counter)"
    echo "the old primary has stayed off"

    on nas
    follow 'rejoin vm://web --apply'
    same "$(cd nas/srv/web.zoneward/aside-* && cksum ./*.raw | cut -d ' ' -f 1)" "$(cut -d ' ' -f 1 <<<"$old")"
    on attic
    follow 'to nas'
    on nas
    found_all_of attic/srv/web/vdb.raw

    # The live node starts its machine after a boot.
    pull_plug nas
    switch_on nas
    start_daemon
    till eval 'virsh domstate web | grep running'
    # The source is this node's again, but its offline backup of the outdated disks must not count.
    below $((last - 1)) "$(newest_counter)"
}

# UEFI's shell sets a variable. Only a machine with the stored variables shows it.
firmware() {
    two_nodes
    define_uefi
    virsh -q start web
    till grep login: web.log
    zoneward -q source add vm://web
    back_up
    # The machine keeps its log, which is a file of the host.
    zoneward -q mirror add vm://web --to /srv/web --as-stored
    till is_current
    not has_problem mirror-cannot-start
    pull_plug nas
    rm web.log
    till zoneward mirror takeover vm://web
    zoneward mirror takeover vm://web --apply
    till grep seen=before web.log
    # libvirt makes a new TPM only if it finds no state.
    grep -qs 'Starting vTPM manufacturing' nas/libvirt/var/log/swtpm/libvirt/qemu/*
    not grep -qs 'Starting vTPM manufacturing' attic/libvirt/var/log/swtpm/libvirt/qemu/*
    zoneward -q backup
    zoneward cat latest:vm://web/tpm.state | cmp - attic/libvirt/var/lib/libvirt/swtpm/*/tpm2/tpm2-00.permall
}

loopback_bytes() { awk '$1 == "lo:" { print $2 }' /proc/net/dev; }
noise() { openssl enc -aes-128-ctr -K "$(openssl rand -hex 16)" -iv 0 </dev/zero 2>/dev/null | head -c "$1" || true; }
drop_caches() { sync; for file; do dd if="$file" iflag=nocache count=0 status=none; done; }

# 1 % of a disk changes, in writes of 4 to 64 KiB of noise at random places. The target is a server, and all traffic counts.
update() {
    local gib=${GIB:-8} changed before begun fetched
    (umask 077; command zoneward --json target token add --data server --account test | jq '{token}' >credentials)
    command zoneward --json target serve --data server --listen 127.0.0.1:7001 --host 127.0.0.1 >server.log 2>&1 &
    till grep '"url"' server.log
    ZONEWARD_CREDENTIALS_FILE=$PWD/credentials two_nodes "$(grep -oP '"url":"\K[^"]+' server.log)"
    noise "${gib}G" >disk
    zoneward -q source add disk://data --from "$PWD/disk"
    back_up
    zoneward -q pause
    zoneward -q mirror add disk://data --to /srv/data
    begun=$(ms)
    zoneward -q mirror update
    echo "first fill: $(($(ms) - begun)) ms"
    cp disk theirs
    for round in $(seq "${ROUNDS:-3}"); do
        changed=$(python3 - "$round" "$gib" <<'END'
import os, random, sys
random.seed(int(sys.argv[1]))
all, blocks = int(sys.argv[2]) << 18, set()
with open("disk", "r+b") as disk:
    while len(blocks) < all // 100:
        count = random.randint(1, 16)
        at = random.randrange(all - count)
        blocks.update(range(at, at + count))
        os.pwrite(disk.fileno(), os.urandom(count * 4096), at * 4096)
print(len(blocks) * 4096)
END
        )
        begun=$(ms)
        back_up
        echo "changed: $changed bytes; the backup: $(($(ms) - begun)) ms"
        drop_caches attic/srv/data/disk.raw
        before=$(loopback_bytes) begun=$(ms)
        zoneward -q mirror update
        fetched=$(($(loopback_bytes) - before))
        echo "zoneward: $(($(ms) - begun)) ms, $fetched bytes fetched ($((fetched * 100 / changed)) %), undo log: $(stat -c %s "attic/srv/data.zoneward/undo-$((seq - 1))") bytes"
        drop_caches disk theirs
        begun=$(ms)
        rsync --inplace --no-whole-file disk theirs
        sync theirs
        echo "rsync: $(($(ms) - begun)) ms"
        cmp disk attic/srv/data/disk.raw
    done
}

# From `takeover` until QEMU runs, for a small and a large disk.
takeover() {
    local size sizes=(64M "${GIB:-8}G") begun
    two_nodes
    for size in "${sizes[@]}"; do
        on nas
        noise "$size" >"$size.raw"
        qemu-img create -q -f qcow2 -b "$PWD/$size.raw" -F raw "of$size.qcow2"
        define "of$size" 32 ''
        zoneward -q source add "vm://of$size"
        back_up "vm://of$size"
        rm "$size.raw"
        zoneward -q mirror add "vm://of$size" --to "/srv/$size"
        zoneward -q mirror update
    done
    pull_plug nas
    till zoneward mirror takeover vm://of64M
    for size in "${sizes[@]}"; do
        drop_caches "attic/srv/$size/vda.raw"
        begun=$(ms)
        zoneward -q mirror takeover "vm://of$size" --apply
        same "$(virsh domstate "of$size")" running
        echo "$size: $(($(ms) - begun)) ms"
    done
}

"$3"
