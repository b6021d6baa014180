# shellcheck shell=bash disable=SC2154 # The script sets $here.
# The beginning of a script whose arguments are ZONEWARD IMAGE [PART…], and which has set $default_parts. It runs the
# script again for each part, in namespaces and a folder of its own. Only those runs get past this file.
program=$(realpath "$1")
debian=$(realpath "$2")
if [ $$ != 1 ]; then
    [ -e "$debian" ] || "$here/guests/debian.sh" "$debian"
    [ $# -gt 2 ] || set -- "$@" "${default_parts[@]}"
    work=$(mktemp -d)
    trap 'rm -rf --one-file-system "$work"' EXIT
    chmod 755 "$work"
    for part in "${@:3}"; do
        mkdir "$work/$part"
        unshare --net --pid --kill-child --mount-proc --wd "$work/$part" "$(realpath "$0")" "$program" "$debian" "$part" </dev/null ||
            { tail -n 20 "$work/$part"/*.log "$work/$part"/copy/*.log; exit 1; }
        rm -rf --one-file-system "${work:?}/$part"
        echo "$part: ok"
    done
    exit
fi
# shellcheck source=/dev/null
. "$here/guests/common.sh"
# `start` and libguestfs would take KVM, and the other guests would not.
[ ! -e /dev/kvm ] || mount --bind -o nodev /dev/kvm /dev/kvm
mkdir bin
ln -s "$program" bin/zoneward
export PATH=$PWD/bin:$PATH:/usr/sbin ZONEWARD_HOME=$PWD/zone ZONEWARD_PASSPHRASE='guests of a test' patience=${patience:-1800} pause=0.5

ms() { date +%s%3N; }

# The machine `web` with UEFI and a TPM. Its shell prints the variable `mark`, and then sets it to `before`.
define_uefi() {
    truncate -s 16M esp
    mkfs.vfat esp >/dev/null
    printf '%s\r\n' 'echo seen=%mark%.' 'set mark before' 'echo login:' >startup.nsh
    mcopy -i esp startup.nsh ::
    qemu-img convert -f raw -O qcow2 esp web.qcow2
    define web 256 "<tpm model='tpm-tis'><backend type='emulator' version='2.0'/></tpm>" \
        "<loader readonly='yes' type='pflash'>/usr/share/OVMF/OVMF_CODE.fd</loader><nvram template='/usr/share/OVMF/OVMF_VARS.fd'/>"
}
