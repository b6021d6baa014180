#!/bin/bash
# arm64.sh PROGRAM: builds Zoneward for arm64 and runs it under QEMU. PROGRAM is a build of the same sources for amd64.
# Each of the two makes a zone, and the other one checks it, adds to it, restores it and recovers it.
# Then both are packed as a release, which is tried in containers.
# Without PROGRAM it only builds. It runs as root on Debian for amd64, and needs rustup.
set -euo pipefail
native=${1:+$(realpath -e "$1")}
cd "$(dirname "$(realpath "$0")")/../.."
top=$PWD
cache=${ZONEWARD_CI_CACHE:-/var/cache/zoneward-ci}/arm64
triple=aarch64-unknown-linux-gnu

packages=(gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user attr)
if ! dpkg -s "${packages[@]}" >/dev/null 2>&1; then
  apt-get update -qq
  apt-get install -y -qq --no-install-recommends "${packages[@]}" >/dev/null
fi
rustup target add "$triple"

mkdir -p "$cache"
if [ "$(readlink "$cache/checkout")" != "$top" ]; then
  # Cargo goes by the times of files, so it could take another checkout's builds for ours.
  rm -rf "$cache/target/$triple"/debug/build/zoneward*
  ln -sfn "$top" "$cache/checkout"
fi
# Only the hash of the passphrase is optimised: the rest has little to do here.
plain=(--config profile.dev.opt-level=0 --config profile.dev.debug=0)
while read -r crate; do
  plain+=(--config "profile.dev.package.$crate.opt-level=0")
done < <(sed -nE '/^\[profile.dev.package\]/,$s/(\.| = \{ )opt-level = .*//p' Cargo.toml | grep -vxE 'argon2|blake2')
CARGO_TARGET_DIR=$cache/target CARGO_INCREMENTAL=0 \
  CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER=cc CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc \
  cargo build -q --locked -p zoneward --bin zoneward --target "$triple" "${plain[@]}"
program=$cache/target/$triple/debug/zoneward
[ -n "$native" ] || exit 0

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
export ZONEWARD_PASSPHRASE="two kinds of processor" ZONEWARD_API=off LC_ALL=C.UTF-8
exec </dev/null

amd64() { "$native" "$@"; }
# The processor of a Raspberry Pi 3 and of many small NAS boxes.
arm64() { qemu-aarch64 -cpu cortex-a53 -L /usr/aarch64-linux-gnu "$program" "$@"; }

fill() { # FOLDER
  mkdir -p "$1/letters/old"
  head -c 3M /dev/urandom >"$1/noise"
  seq 200000 >"$1/letters/numbers"
  echo 你好 >"$1/letters/old/信"
  truncate -s 5G "$1/holes"
  ln "$1/letters/numbers" "$1/second name"
  ln -s letters/old "$1/link"
  mkfifo "$1/pipe"
  chown 1234:5678 "$1/noise"
  chmod 2750 "$1/letters"
  setfattr -n user.colour -v green "$1/noise"
  touch -d '2040-01-02 03:04:05.123456789' "$1/letters/old/信"
}

describe() { # FOLDER
  (
    cd "$1"
    find . ! -type d -printf '%p %y %m %U:%G %T@ %n %s %l\n' -o -printf '%p %m %U:%G %T@\n' | sort
    find . -type f ! -name holes -exec sha256sum {} + | sort
    getfattr -d noise
  )
}

same() { diff <(describe "$1") <(describe "$2"); }

cross() { # MAKER OTHER
  local source=$work/$1/files target=$work/$1/target
  export ZONEWARD_HOME=$work/$1/home
  fill "$source"
  "$1" -q init --target "$target" --sector-min 1MiB --passphrase-on-targets >/dev/null
  "$1" -q backup "$source"
  "$2" -q check --read-data
  "$2" -q restore "latest:$source" --to "$1/first" --verify
  same "$source" "$1/first"

  seq 1000 >>"$source/noise"
  "$2" -q backup
  "$1" -q check --read-data
  "$1" -q restore "latest:$source" --to "$1/second" --verify
  same "$source" "$1/second"

  export ZONEWARD_HOME=$work/$1/new-home
  "$2" -q recover --target "$target" --to "$1/recovered"
  same "$source" "$1/recovered$source"
  echo "a zone made on $1 is checked, extended, restored and recovered on $2"
}

cross arm64 amd64
cross amd64 arm64

# Compressing a program that is not optimised takes a minute.
export DPKG_DEB_COMPRESSOR_TYPE=none
"$top/deploy/package/release-tools.sh"
"$top/deploy/package/release.sh" --built "$native" "$program" release
"$top/deploy/tests/release.sh" release
