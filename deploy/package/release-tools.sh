#!/bin/bash
# Installs what release.sh needs besides Rust and Docker, and lets this kernel run programs for arm64 until its next boot.
# It runs as root on Debian 12 for amd64.
set -euo pipefail
packages=(gcc gcc-aarch64-linux-gnu libc6-dev-arm64-cross binutils mmdebstrap arch-test qemu-user-static python3 openssh-client)
if ! dpkg -s "${packages[@]}" >/dev/null 2>&1; then
  apt-get update -qq
  apt-get install -y -qq --no-install-recommends "${packages[@]}" >/dev/null
fi
# Without systemd, as in a container, nothing registers the emulator.
formats=/proc/sys/fs/binfmt_misc
[ -e $formats/register ] || mount -t binfmt_misc binfmt_misc $formats
[ -e $formats/qemu-aarch64 ] || cat /usr/lib/binfmt.d/qemu-aarch64.conf >$formats/register
