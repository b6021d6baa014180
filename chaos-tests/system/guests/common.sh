# shellcheck shell=bash
# Helpers for tests with disks and machines. The caller has its own namespaces for mounts, processes and the network,
# so it meets no daemon of this machine and leaves none behind.
set -eEuo pipefail
trap 'echo "failed at ${BASH_SOURCE[0]:-}:$LINENO: $BASH_COMMAND" >&2' ERR
detach_all() { for image in "${attached[@]}"; do losetup -j "$image" -nO NAME | xargs -r losetup -d; done; }
trap detach_all EXIT
attached=()
export TMPDIR=$PWD/tmp
mkdir -p "$TMPDIR" m

# till COMMAND…: waits until a command succeeds.
till() {
    local end=$((SECONDS + ${patience:-300}))
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -lt $end ] || { echo "in vain: $*" >&2; return 1; }
        sleep "${pause:-0.1}"
    done
}
not() { ! "$@"; }
same() { [ "$1" = "$2" ] || { echo "$1 is not $2" >&2; return 1; }; }
below() { [ "$1" -lt "$2" ] || { echo "$1 is not below $2" >&2; return 1; }; }

# says CODE WORDS ARGUMENTS…: zoneward ends with this code, and prints these words.
says() {
    local code=0
    zoneward "${@:3}" >said 2>&1 || code=$?
    if [ $code != "$1" ] || ! grep -qF -e "$2" said; then echo "zoneward ${*:3}: exit $code: $(cat said)" >&2; return 1; fi
}

# backup_reads PID: backs up, and prints the bytes that this QEMU has read meanwhile, its commands included.
backup_reads() {
    local before
    before=$(grep -oP 'rchar: \K.*' "/proc/$1/io")
    zoneward -q backup >&2 && echo $(($(grep -oP 'rchar: \K.*' "/proc/$1/io") - before))
}
stored() { du -sB1 --exclude=zoneward-reserve target | cut -f1; }

# attach [OPTIONS] FILE: makes the loop device $loop.
# shellcheck disable=SC2034 # The caller reads it.
attach() { attached+=("$PWD/${*: -1}"); loop=$(losetup --find --show "$@"); }

# serve CP:SOURCE DIR: runs `zoneward start` as $copy.
serve() {
    rm -f started
    zoneward --json start "$@" >started &
    copy=$!
    till eval "test -s started || ! kill -0 $copy"
    grep -q socket started
}
finish() { kill "$1"; wait "$1"; }

# qmp SOCKET COMMAND [ARGUMENTS]: prints the answer.
qmp() {
    python3 -S - "$@" <<'END'
import json, socket, sys
line = socket.socket(socket.AF_UNIX)
line.connect(sys.argv[1])
answers = (answer for answer in map(json.loads, line.makefile()) if "id" in answer)
for command, arguments in ("qmp_capabilities", "{}"), (sys.argv[2:] + ["{}"])[:2]:
    line.sendall(json.dumps({"execute": command, "arguments": json.loads(arguments), "id": 1}).encode())
    answer = next(answers)
print(json.dumps(answer["return"])) if "return" in answer else sys.exit(answer)
END
}

# Starts a libvirtd whose folders lie in the current one. QEMU runs as a user of its own, as it does on Debian.
own_libvirt() {
    local dir
    for dir in /run /etc/libvirt /var/lib /var/log /var/cache/libvirt /sys/fs/cgroup; do
        mkdir -p "libvirt$dir" "$dir"
        mount --bind "libvirt$dir" "$dir"
    done
    { grep -v '^libvirt-qemu:' /etc/passwd; echo 'libvirt-qemu:x:64055:64055::/:/bin/false'; } >libvirt/passwd
    { grep -v '^libvirt-qemu:' /etc/group; echo 'libvirt-qemu:x:64055:'; } >libvirt/group
    mount --bind libvirt/passwd /etc/passwd
    mount --bind libvirt/group /etc/group
    # That user may not use the host's KVM, so nobody here finds any.
    [ ! -e /dev/kvm ] || mount --bind -o ro libvirt/group /dev/kvm
    # libvirt forgets a file's remembered owner only when the kernel's boot time changes, which a simulated power cut lacks.
    printf '%s\n' 'cgroup_controllers = []' 'namespaces = []' 'stdio_handler = "file"' 'security_driver = "none"' \
        'swtpm_user = "root"' 'swtpm_group = "root"' 'remember_owner = 0' >/etc/libvirt/qemu.conf
    export LIBVIRT_DEFAULT_URI=qemu:///system
    TMPDIR=/tmp libvirtd >libvirt/log 2>&1 &
    till virsh list
}

# define NAME MEMORY DEVICES [OS]: a machine with the disk NAME.qcow2, whose serial output goes to NAME.log.
define() {
    virsh -q define /dev/stdin <<END
<domain type='qemu'><name>$1</name><memory unit='M'>$2</memory><os><type arch='x86_64' machine='pc'>hvm</type>${4:-}</os>
<features><acpi/></features><devices>$3<serial type='file'><source path='$PWD/$1.log'/></serial>
<disk type='file'><driver type='qcow2'/><source file='$PWD/$1.qcow2'/><target dev='vda' bus='virtio'/></disk>
<controller type='usb' model='none'/><memballoon model='none'/></devices></domain>
END
}

# stall_virsh WORD: makes slow/virsh. It hangs in each command that has this word, and makes the file `stalled` then.
# The command is in its arguments, or in a line of its input if it has only the three arguments that connect.
stall_virsh() {
    mkdir slow
    cat >slow/virsh <<END
#!/bin/sh
stall() { case "\$*" in *$1*) touch $PWD/stalled; exec sleep 600;; esac; }
stall "\$@"
[ \$# = 3 ] || exec $(command -v virsh) "\$@"
while read -r line; do stall "\$line"; printf '%s\\n' "\$line"; done | $(command -v virsh) "\$@"
END
    chmod +x slow/virsh
}
