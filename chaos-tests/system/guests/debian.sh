#!/bin/bash
# Makes a small Debian that boots with GRUB and keeps writing to SQLite: debian.sh IMAGE. Needs root and mmdebstrap.
# If the guest finds a disk labelled `job`, it runs the script `job` on that disk instead, and switches off.
set -euo pipefail
image=$(realpath "$1")
root=$(mktemp -d "$image.XXXXXX")
trap 'rm -rf --one-file-system "$root"' EXIT
chmod 755 "$root"

# shellcheck disable=SC2016 # Apt and the hook expand these.
apt-get indextargets --format 'deb $(REPO_URI) $(RELEASE) main' 'Identifier: Packages' 'Origin: Debian' | sort -u |
    unshare -m mmdebstrap --quiet --variant=essential \
        --aptopt="$(apt-config dump | grep -E '^Acquire::https?::' || echo 'Acquire::Retries "3";')" \
        --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/locale/*' --dpkgopt=force-unsafe-io \
        --include=tiny-initramfs,linux-image-cloud-amd64,grub-pc-bin,busybox,sqlite3,qemu-guest-agent,lvm2,fdisk,e2fsprogs,mount \
        --customize-hook='chroot "$1" sh -c "mktirfs -o /boot/initrd -m yes -M no --include-modules=virtio_pci,virtio_blk \$(ls /lib/modules)"' \
        '' "$root" -

cd "$root"
echo guest >etc/hostname
ln -sf /bin/busybox sbin/init
printf '%s\n' '::sysinit:/etc/boot' 'ttyS0::respawn:/sbin/agetty -L ttyS0' '::shutdown:/bin/mount -o remount,ro /' >etc/inittab
cat >etc/boot <<'END'
#!/bin/sh
mount -t sysfs sys /sys; mount -t tmpfs run /run; hostname guest
e2fsck -fn /dev/vda1; echo "fsck: $?"
mount -o remount,rw /dev/vda1 /
if job=$(blkid -L job); then
    mount "$job" /mnt && cd /mnt && bash -ex job
    echo "job: $?"; sync; busybox poweroff -f
fi
echo "database: $(sqlite3 /srv/shop.db 'pragma integrity_check; select count(*), sum(amount) from moves' | xargs)"
modprobe virtio_console
(until port=$(ls /dev/vport* 2>/dev/null); do sleep 1; done; exec qemu-ga -p "$port") &
while sleep 0.2; do
    echo 'begin; insert into moves values (7, randomblob(3000)); insert into moves values (-7, randomblob(3000)); commit;'
done | sqlite3 /srv/shop.db &
END
chmod +x etc/boot
chroot . sqlite3 /srv/shop.db 'create table moves (amount, note); create index notes on moves (note); insert into moves values (0, 0)'
mkdir -p boot/grub
printf '%s\n' 'linux /vmlinuz root=/dev/vda1 ro console=ttyS0 quiet mitigations=off no_timer_check cryptomgr.notests' 'initrd /boot/initrd' boot >boot/grub/grub.cfg
chroot . grub-mkimage -O i386-pc -p '(hd0,msdos1)/boot/grub' -o /boot/core.img biosdisk part_msdos ext2 linux normal

rm -f "$image.new"
truncate -s 1G "$image.new"
echo 'start=2048, bootable' | sfdisk -q "$image.new"
mkfs.ext4 -q -d . -E offset=1048576 "$image.new" 1023M
dd if=usr/lib/grub/i386-pc/boot.img of="$image.new" bs=440 count=1 conv=notrunc status=none
dd if=boot/core.img of="$image.new" seek=1 conv=notrunc status=none
mv "$image.new" "$image"
