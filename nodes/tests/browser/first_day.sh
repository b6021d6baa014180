#!/bin/bash
# Three computers and one disk are set up in Chromium, with no command but the installation of the package. A member's photo
# comes back on a phone, and after a fire two new computers take the place of the old. It prints the steps and the concepts that it met.
# Needs root, Docker, mmdebstrap, a loop device and Chromium.
# usage: first_day.sh ZONEWARD [FOLDER_FOR_PICTURES]
set -euo pipefail
zoneward=$(realpath "$1")
shots=${2:+$(realpath "$2")}
cd "$(dirname "$(realpath "$0")")/../../.."
# shellcheck source=deploy/tests/package/containers.sh
source deploy/tests/package/containers.sh
work=$(mktemp -d) disk=
clean() {
  remove_containers
  [ -z "$disk" ] || losetup --detach "$disk"
  rm -rf "$work"
}
trap clean EXIT

mkdir -m 755 "$work/test"
DPKG_DEB_COMPRESSOR_TYPE=none deploy/package/deb.sh "$zoneward" "$work/test" >/dev/null
truncate -s 20G "$work/disk"
mkfs.ext4 -q -L Elements "$work/disk"
disk=$(losetup --find --show "$work/disk")
machine_image() { debian_image systemd systemd-sysv dbus procps iproute2 polkitd pkexec "${needed[@]}"; }

# A desktop has a browser, and asks an administrator for their password. Here a rule gives the answer.
computer() { # NAME USER [DOCKER_RUN_OPTION…]
  new_machine "$1" --volume "$work/test:/opt/test:ro" "${@:3}"
  on "$1" sh -e <<END
useradd --create-home $2
useradd --no-create-home guest
printf '#!/bin/sh\necho "\$1" >/tmp/opened\n' | install /dev/stdin /usr/bin/xdg-open
echo 'polkit.addRule(function (action, who) { if (who.user == "$2") return polkit.Result.YES; });' >/etc/polkit-1/rules.d/admin.rules
dpkg --install /opt/test/*.deb >/dev/null 2>&1
END
}
computer desktop ann --device "$disk"
computer laptop bo
computer study cy
computer new ann --device "$disk"
computer newer bo
# udev notes each disk that is plugged in, and a container runs none.
for machine in desktop new; do
  blkid -o udev "$disk" | sed 's/^/E:/' | on $machine install -D -m 644 /dev/stdin "/run/udev/data/b$(stat -c %Hr:%Lr "$disk")"
done
python3 -B nodes/tests/browser/first_day.py "$run_name" "$disk" "$shots"
