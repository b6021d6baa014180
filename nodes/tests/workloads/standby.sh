# shellcheck shell=bash disable=SC2154 # nodes.sh sets $seq.
# The tests of standby.rs. Each function below the helpers is one.
root=$(dirname "${BASH_SOURCE[0]}")/../../..
# shellcheck source=/dev/null
. "$root/chaos-tests/system/guests/common.sh"
# shellcheck source=/dev/null
. "$root/chaos-tests/system/guests/nodes.sh"
export patience=120
chmod 755 .

noise() { head -c "$1" /dev/urandom; }
# scribble FILE BLOCK COUNT: overwrites blocks of 4 KiB.
scribble() { dd if=/dev/urandom of="$1" bs=4k seek="$2" count="$3" conv=notrunc status=none; }
# sums FOLDER: the names and the content of the images in a folder of this node.
sums() { inside sh -c "cd $1 && cksum *.raw"; }
# run_machine FOLDER: a paused QEMU on this node with all images of a folder, behind /srv/web.qmp.
run_machine() {
    local image drives=()
    for image in $(inside sh -c "ls $1/*.raw"); do drives+=(-drive "if=virtio,format=raw,file=$image,id=$(basename "$image" .raw)"); done
    inside qemu-system-x86_64 -S -m 32 -nodefaults -display none -daemonize -pidfile /srv/pid -qmp unix:/srv/web.qmp,server=on,wait=off "${drives[@]}"
}
end_machine() { kill "$(cat "$node/srv/pid")"; till test ! -e "$node/srv/pid"; }
# Backs the images in `disks` up as one machine, and notes their sums as those of checkpoint $seq.
next_version() {
    on nas
    run_machine "$PWD/disks"
    zoneward -q source add vm://web --from /srv/web.qmp
    back_up vm://web
    on nas
    end_machine
    on attic
    sums disks >"sums.$seq"
}
# A machine with two disks, and its mirror on a small file system. Only commands update it.
mirrored_machine() {
    two_nodes
    mkdir disks
    noise 3M >disks/vda.raw
    noise 600K >disks/vdb.raw
    truncate -s 8M disks/vda.raw
    next_version
    mkfs.ext4 -q standby.img 64M >/dev/null
    inside mkdir /srv/m
    inside mount -o loop standby.img /srv/m
    zoneward -q pause
    zoneward -q mirror add vm://web --to /srv/m/web "$@"
    zoneward -q mirror update
    holds "$seq"
}
holds() { same "$(sums /srv/m/web)" "$(cat "sums.$1")"; }
# Every kind of change at once: writes, a discard, one disk grows, one shrinks, one comes and one goes.
change_all() {
    scribble disks/vda.raw $((RANDOM % 500)) 3
    scribble disks/vda.raw 600 20
    fallocate --punch-hole --offset $((RANDOM % 20 * 65536)) --length 64K disks/vda.raw
    if [ -e disks/vdb.raw ]; then
        rm disks/vdb.raw
        noise 70K >disks/vdc.raw
        noise 128K >>disks/vda.raw
    else
        rm disks/vdc.raw
        noise 600K >disks/vdb.raw
        truncate -s 8M disks/vda.raw
    fi
    next_version
}
# Loses all that is not synced on the mirror's file system.
cut_power() { inside sh -ec 'xfs_io -x -c shutdown /srv/m; umount /srv/m; mount -o loop standby.img /srv/m'; }
# killed_at CALL ARGUMENTS…: whether zoneward was killed at that file call.
killed_at() { local code=0; ZONEWARD_FAULT=$1:kill zoneward -q "${@:2}" >/dev/null 2>&1 || code=$?; [ $code = 137 ]; }
# Prints the one checkpoint that the mirror holds. It fails if the folder has its name and anything else.
version_held() {
    local held file
    held=$(sums /srv/m/web)
    for file in sums.*; do if [ "$held" = "$(cat "$file")" ]; then echo "${file#sums.}"; return; fi; done
    echo "the mirror equals no checkpoint: $held" >&2
    return 1
}
is_usable() { inside sh -c 'ls /srv/m/web/*.raw' >/dev/null 2>&1; }
without_target() { mv target away; "$@" || true; mv away target; }
lose_nas() { pull_plug nas; on attic; till zoneward mirror takeover vm://web; }
# machine_with_tpm DEVICES [OPTIONS…]: starts a machine on nas, and gives it a mirror with these options. attic's libvirt
# runs the script `hook`, if there is one, for each step of each machine.
machine_with_tpm() {
    mkdir -p attic/libvirt/etc/libvirt/hooks
    printf '#!/bin/sh\ncd %q; [ ! -e hook ] || . ./hook\n' "$PWD" | install /dev/stdin attic/libvirt/etc/libvirt/hooks/qemu
    has_libvirt=1 two_nodes
    noise 2M >content
    qemu-img convert -f raw -O qcow2 content web.qcow2
    define web 32 "<tpm model='tpm-tis'><backend type='emulator' version='2.0'/></tpm>$1"
    virsh -q start web
    zoneward -q source add vm://web --hook-limit 30
    back_up
    zoneward -q mirror add vm://web --to /srv/web "${@:2}"
    till is_current
}
# Whether attic has no machine, and no file of one outside the mirror.
has_no_trial() {
    on attic
    same "$(virsh list --all --name)" '' &&
        same "$(find attic/srv attic/libvirt/{etc,var} \( -name '*zoneward-trial*' -o -name '*.permall' \))" ''
}

a_power_cut_at_any_call_of_an_update_leaves_one_checkpoint() {
    mirrored_machine
    change_all
    local call=1 torn=0
    while killed_at $call mirror update; do
        cut_power
        if is_usable; then
            version_held >/dev/null
        else
            torn=$((torn + 1))
            # The rollback is cut too, at another call each time.
            without_target killed_at $((first_torn = torn == 1 ? call : first_torn, first_torn / 2 + torn)) mirror update
            cut_power
            without_target zoneward -q mirror update 2>/dev/null
        fi
        [ "$(version_held)" != "$seq" ] || change_all
        call=$((call + 1))
    done
    holds "$seq"
    echo "$call calls, of which $torn left the images torn"
    below 20 $torn
}

a_power_cut_while_a_takeover_goes_back_leaves_one_checkpoint() {
    mirrored_machine
    local first=$seq call=1 seen=''
    for _ in 1 2; do change_all; zoneward -q mirror update; done
    lose_nas
    mv target away
    # A try goes on where the one before was cut, so only its own rollback can end between two versions.
    while killed_at $call mirror takeover vm://web --checkpoint "$first" --apply && mirrors '.state != "live"'; do
        cut_power
        if is_usable; then seen+=" $(version_held)"; else seen+=' torn'; fi
        call=$((call + 2))
    done
    [[ $seen = *torn* ]]
    till mirrors '.state == "live"'
    holds "$first"
}

kept_versions_outlast_a_prune_and_a_full_disk_and_need_no_target() {
    mirrored_machine --keep 3
    local first=$seq second
    scribble disks/vda.raw 100 8
    next_version
    second=$seq
    zoneward --json mirror update | jq -e '.mirrors[0].bytes < 40000'
    below "$(inside stat -c %s "/srv/m/web.zoneward/undo-$first")" 42000
    # Most of the first sector is unused afterwards, so the prune moves the rest.
    scribble disks/vda.raw 0 330
    next_version
    zoneward -q mirror update
    scribble disks/vda.raw 400 330
    next_version
    zoneward -q mirror update
    change_all
    zoneward -q mirror update
    mirrors ".kept | map(.seq) == [$((seq - 1)), $((seq - 2)), $second]"
    not inside test -e "/srv/m/web.zoneward/undo-$first"
    zoneward -q resume
    zoneward -q forget "$first" --apply --now
    zoneward prune --apply --max-waste 0
    zoneward -q pause
    scribble disks/vda.raw 5 1
    next_version
    zoneward --json mirror update | jq -e '.mirrors[0].bytes < 10000'
    holds "$seq"

    local held=$seq
    inside sh -c 'cat /dev/zero >/srv/m/filler; truncate -s -3M /srv/m/filler' 2>/dev/null
    scribble disks/vda.raw 1000 1000
    next_version
    says 1 'No space left' mirror update
    holds "$held"
    mirrors '.state == "behind" and (.kept | length) == 3'

    lose_nas
    mv target away
    zoneward -q mirror takeover vm://web --checkpoint $((held - 3)) --apply
    holds $((held - 3))
    till inside sh -c '! ls /srv/m/web.zoneward/undo-*'
}

a_damaged_undo_log_is_never_applied() {
    mirrored_machine
    local first=$seq
    change_all
    zoneward -q mirror update
    inside dd if=/dev/urandom of="/srv/m/web.zoneward/undo-$first" bs=1 seek=9000 count=8 conv=notrunc status=none
    lose_nas
    mv target away
    not zoneward -q mirror takeover vm://web --checkpoint "$first" --apply
    holds "$seq"
    mv away target
    zoneward -q mirror takeover vm://web --checkpoint "$first" --apply
    holds "$first"
}

writes_into_a_mirror_are_put_aside() {
    mirrored_machine
    change_all
    zoneward -q mirror update
    # A new owner or time is no write.
    inside sh -c 'touch /srv/m/web/*; echo edited >/srv/m/web/note'
    says 0 'already at' mirror update
    mirrors '(.kept | length) == 1'

    run_machine /srv/m/web
    change_all
    says 4 'a program is using' mirror update
    end_machine
    inside sh -c 'cp -p /srv/m/web/vda.raw /srv/times; printf work | dd of=/srv/m/web/vda.raw bs=1 seek=7000000 conv=notrunc; touch -r /srv/times /srv/m/web/vda.raw'
    local written
    written=$(sums /srv/m/web)
    says 0 'moved aside' mirror update
    holds "$seq"
    same "$(sums '/srv/m/web.zoneward/aside-*')" "$written"
    has_problem mirror-put-aside
}

a_disk_moves_and_comes_back_and_its_original_is_never_written() {
    two_nodes
    noise 6M >content
    qemu-img convert -f raw -O qcow2 content nas/srv/data.qcow2
    zoneward -q source add disk://data --from /srv/data.qcow2
    on attic
    says 1 'back it up on its node first' mirror add disk://data --to /srv/data
    back_up
    says 4 'could run on both nodes' mirror add disk://data --to /srv/data --stop true --auto 60
    zoneward -q mirror add disk://data --to /srv/data --start 'touch /srv/started'
    till is_current

    on nas
    zoneward -q mirror set disk://data --start true
    inside qemu-nbd --fork --pid-file /srv/pid --socket /srv/nbd --persistent /srv/data.qcow2
    qemu-io -f raw -c 'write -q -P 5 1M 4k' content
    qemu-io -f raw -c 'write -q -P 5 1M 4k' "nbd+unix:///?socket=$PWD/nas/srv/nbd"
    says 1 'still in use' mirror switch disk://data --to attic
    # shellcheck disable=SC2016 # The command expands it.
    zoneward -q mirror set disk://data --stop 'kill $(cat /srv/pid); while [ -e /srv/nbd ]; do sleep 0.1; done; sleep 1'
    zoneward -q mirror switch disk://data --to attic
    cmp content attic/srv/data/disk.raw
    test -e attic/srv/started
    local original before
    original=$(cksum <nas/srv/data.qcow2)
    zoneward -q mirror set disk://data --stop true
    on attic
    says 4 'has mirrors' source set disk://data --from "$PWD/content"
    scribble attic/srv/data/disk.raw 10 1
    before=$(stored)
    zoneward -q backup disk://data
    below $(($(stored) - before)) $((5 << 20))
    seq=$(newest)

    on nas
    till has_checkpoint "$seq"
    says 4 '--to DIR' mirror rejoin disk://data --apply
    says 4 'not an empty folder' mirror rejoin disk://data --to /srv --apply
    # The target lacks most of the disk, so those blocks must come from the old one.
    local largest
    largest=$(find target -type f ! -name zoneward-reserve -size +5M)
    cp "$largest" intact
    scribble "$largest" 900 600
    says 0 '--start was removed' mirror rejoin disk://data --to /srv/data --apply
    not grep damage said
    cp intact "$largest"
    cmp attic/srv/data/disk.raw nas/srv/data/disk.raw
    on attic
    zoneward -q mirror switch disk://data --to nas
    same "$(cksum <nas/srv/data.qcow2)" "$original"
    # A folder that a switch has left rejoins in place.
    local inode
    inode=$(stat -c %i attic/srv/data/disk.raw)
    zoneward -q mirror rejoin disk://data --apply
    same "$(stat -c %i attic/srv/data/disk.raw)" "$inode"
    not has_problem mirror-put-aside
    scribble nas/srv/data/disk.raw 20 1
    back_up disk://data
    till cmp attic/srv/data/disk.raw nas/srv/data/disk.raw
}

a_machine_without_libvirt_is_never_backed_up_from_its_old_disks() {
    two_nodes
    mkdir disks
    noise 2M >disks/vda.raw
    next_version
    zoneward -q mirror add vm://web --to /srv/web
    on nas
    run_machine "$PWD/disks"
    says 1 'still in use' mirror switch vm://web --to attic
    end_machine
    zoneward -q mirror switch vm://web --to attic
    zoneward -q mirror rejoin vm://web --to /srv/web --apply
    scribble attic/srv/web/vda.raw 3 1
    on attic
    zoneward -q mirror switch vm://web --to nas

    on nas
    run_machine "$PWD/disks"
    not zoneward backup vm://web 2>said
    grep 'uses other disks' said
    end_machine
    not zoneward backup vm://web
    run_machine /srv/web
    zoneward -q backup vm://web
    zoneward cat latest vm://web/vda.raw | cmp - attic/srv/web/vda.raw
}

a_new_mirror_names_what_would_not_work() {
    has_libvirt=1 two_nodes
    noise 5M >content
    qemu-img convert -f raw -O qcow2 content web.qcow2
    noise 1M >scratch
    define web 32 "<interface type='bridge'><source bridge='br7'/></interface>
        <disk type='file' device='cdrom'><source file='$PWD/scratch'/><target dev='hdc'/></disk>
        <hostdev mode='subsystem' type='pci'><source><address bus='1' slot='9'/></source></hostdev>
        <disk type='file'><source file='$PWD/scratch'/><target dev='vdb' bus='virtio'/></disk>"
    virsh -q autostart web
    zoneward -q source add vm://web --exclude vdb
    back_up
    says 4 'virsh autostart --disable web' mirror add vm://web --to /srv/web
    on nas
    virsh -q autostart --disable web
    back_up
    inside sh -c 'mkdir /srv/small; mount -t tmpfs -o size=4M small /srv/small'
    says 4 'needs 5.00 MiB' mirror add vm://web --to /srv/small/web
    says 0 br7 mirror add vm://web --to /srv/web
    grep 'excluded disks are not in the mirror: vdb' said
    grep 'kept only with --as-stored: hdc, hostdev' said
    till has_problem mirror-cannot-start
    says 0 br7 mirror ls
    local token
    token=$(zoneward --json token create --label metrics --scope metrics:read | jq -r .token)
    curl -sf --noproxy '*' -H "Authorization: Bearer $token" http://127.0.0.1:7101/metrics >metrics
    grep '^zoneward_mirror_timestamp_seconds{.*vm://web' metrics
    zoneward status >said || true
    grep 'the mirror of vm://web on attic is current' said

    on nas
    same "$(virsh domstate web)" 'shut off'
    says 1 br7 mirror switch vm://web --to attic
    virsh -q autostart web
    says 0 'autostart was turned off' backup
    same "$(virsh list --all --autostart --name)" ''
    ip link add br7 type bridge
    on attic
    zoneward -q mirror update
    not has_problem mirror-cannot-start
}

a_switch_tries_the_machine_before_it_stops_it() {
    machine_with_tpm "<graphics type='vnc' port='5907' listen='127.0.0.1'/>
        <serial type='tcp'><source mode='bind' host='127.0.0.1' service='4555'/></serial>"
    not has_problem mirror-cannot-start
    till has_no_trial
    # Neither a backup nor the passing of time tells attic of this.
    inside mount --bind /dev/null "$(command -v swtpm)"
    on nas
    local id
    id=$(virsh domid web)
    says 1 'could not start on attic' mirror switch vm://web --to attic
    grep 'serial port at tcp:127.0.0.1:4555.*VNC display on port 5907' said
    not grep 'stopping the program' said
    same "$(virsh domid web) $(virsh domstate web)" "$id running"
    has_no_trial

    inside umount "$(command -v swtpm)"
    on nas
    virsh -q destroy web
    zoneward -q mirror switch vm://web --to attic
    on attic
    same "$(virsh list --all --name)" web
    same "$(virsh domstate web)" running
}

a_trial_opens_no_real_file_and_leaves_nothing_after_a_kill() {
    noise 1M >scratch
    machine_with_tpm "<disk type='file'><source file='$PWD/scratch'/><target dev='vdb' bus='virtio'/></disk>
        <channel type='unix'><target type='virtio' name='org.qemu.guest_agent.0'/></channel>" --as-stored
    on nas
    zoneward -q source set vm://web --exclude vdb
    back_up
    zoneward -q pause
    zoneward -q mirror update
    has_no_trial

    echo 'of the real machine' >web.log
    local before
    before=$(stat -c '%n %u %y %z' attic/srv/web/* scratch web.log)
    # shellcheck disable=SC2016 # The hook expands it.
    echo '[ "$2" != started ] || { cat >tried.xml; touch stalled; until [ -e go ]; do sleep 0.1; done; }' >hook
    nsenter --target "${holder[attic]}" --mount env -C "$PWD" zoneward -q mirror update &
    local update=$!
    till test -e stalled
    pgrep -f 'guest=zoneward-trial.* -S '
    grep /srv/web.zoneward-trial/vda.raw tried.xml
    not grep -F -e /srv/web/ -e "$PWD/scratch" -e "$PWD/web.log" -e "$(on nas; virsh domuuid web)" tried.xml
    kill -9 $update
    touch go
    till not pgrep -f guest=zoneward-trial
    rm hook
    kill "${daemon[attic]}"
    wait "${daemon[attic]}"
    start_daemon
    till has_no_trial
    same "$(stat -c '%n %u %y %z' attic/srv/web/* scratch web.log)" "$before"

    mv scratch moved
    says 0 'scratch: No such file' mirror update
}

the_old_definition_goes_last_and_takes_no_file_along() {
    machine_with_tpm ''
    on nas
    virsh -q destroy web
    virsh -q snapshot-create-as web first
    virsh -q start web
    virsh -q managedsave web
    local state=nas/libvirt/var/lib/libvirt
    cp -r "$state" before
    # attic passes the trial, and then cannot start the real machine.
    # shellcheck disable=SC2016 # The hook expands it.
    echo '[ "$1 $2" != "web prepare" ]' >hook
    kill -STOP "${daemon[nas]}"
    on attic
    till zoneward mirror takeover vm://web
    not zoneward mirror takeover vm://web --apply
    on nas
    kill -CONT "${daemon[nas]}"
    till sh -c 'ls nas/zone/machines/*.fenced'
    same "$(virsh snapshot-list web --name)" first

    rm hook
    till not virsh domstate web
    (on attic; same "$(virsh domstate web)" running)
    diff -r before/swtpm "$state/swtpm"
    cmp before/qemu/save/web.save "$state"/qemu/save/web.save.zoneward-*
    cmp before/qemu/snapshot/web/first.xml nas/zone/mirrors/*/*-snapshot-first.xml
    virsh -q define nas/zone/mirrors/*/*-domain.xml
    virsh -q snapshot-create web --redefine nas/zone/mirrors/*/*-snapshot-first.xml
    virsh -q snapshot-revert web first
}

a_primary_that_was_only_cut_off_is_fenced_when_it_hears_of_the_takeover() {
    has_libvirt=1 two_nodes
    noise 2M >content
    qemu-img convert -f raw -O qcow2 content web.qcow2
    define web 32 "<interface type='user'/>"
    virsh -q start web
    local identity
    identity=$(virsh dumpxml web | grep -E '<(uuid|mac)')
    zoneward -q source add vm://web --hook-limit 8
    back_up
    zoneward -q mirror add vm://web --to /srv/web
    till is_current
    # This guest has no operating system, and ignores its power button.
    on nas
    not zoneward mirror switch vm://web --to attic 2>said
    grep 'did not shut down within 8 s' said
    same "$(virsh domstate web)" running

    # Its backups are refused, but its guest may have work that none holds.
    virsh -q qemu-monitor-command web --hmp 'qemu-io -d virtio-disk0/virtio-backend "write -z 0 2M"'
    says 4 ZW-1401 backup
    truncate -s 0 content
    truncate -s 2M content
    on attic
    says 4 'still answers' mirror takeover vm://web --apply

    kill -STOP "${daemon[nas]}"
    on attic
    till zoneward mirror takeover vm://web
    zoneward -q mirror takeover vm://web --apply
    same "$(virsh domstate web)" running
    same "$(virsh dumpxml web | grep -E '<(uuid|mac)')" "$identity"
    on nas
    kill -CONT "${daemon[nas]}"
    till not virsh domstate web
    same "$(pgrep -cf guest=web)" 1
    qemu-img compare -q -F raw web.qcow2 content
    # The saved definition brings the old machine back, but not its backups.
    virsh -q define nas/zone/mirrors/*/*-domain.xml
    on attic
    zoneward -q mirror remove vm://web --node nas
    zoneward -q mirror remove vm://web
    zoneward -q source set vm://web --node nas
    on nas
    till eval 'says 4 "has not been allowed" backup vm://web'
}

a_primary_with_the_only_vote_waits_for_its_standby_after_a_boot() {
    export has_libvirt=1
    two_nodes
    on attic
    noise 2M >content
    qemu-img convert -f raw -O qcow2 content web.qcow2
    define web 32 ''
    virsh -q start web
    zoneward -q source add vm://web
    zoneward -q backup
    on nas
    till has_checkpoint 1
    zoneward -q mirror add vm://web --to /srv/web
    till is_current
    pull_plug attic
    pull_plug nas
    switch_on attic
    start_daemon
    till mirrors '.why | test("may have taken over")'
    same "$(virsh domstate web)" 'shut off'
    switch_on nas
    start_daemon
    on attic
    till eval 'virsh domstate web | grep running'
}

a_mirror_that_was_removed_from_afar_never_becomes_live() {
    two_nodes
    mkdir disks
    noise 2M >disks/vda.raw
    next_version
    zoneward -q mirror add vm://web --to /srv/web
    till is_current
    on nas
    zoneward -q mirror remove vm://web --node attic
    zoneward -q mirror remove vm://web
    zoneward -q source set vm://web --node attic
    scribble disks/vda.raw 3 1
    on attic
    run_machine "$PWD/disks"
    till zoneward -q source add vm://web --from /srv/web.qmp
    zoneward -q backup vm://web --allow-empty
    end_machine
    on nas
    till zoneward -q mirror add vm://web --to /srv/web
    till grep 'program started' attic.log
    on attic
    zoneward -q backup vm://web
    zoneward cat latest vm://web/vda.raw | cmp - disks/vda.raw
}
