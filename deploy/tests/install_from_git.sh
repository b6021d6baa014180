#!/bin/bash
# Installs the checkout's HEAD with `cargo install --git`, then uses the program outside the checkout.
# It compiles a release build of its own, so .ci/run leaves it out.
# usage: install_from_git.sh [ROOT]    ROOT keeps the installed program
set -euo pipefail
top=$(git -C "$(dirname "$0")" rev-parse --show-toplevel)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$(realpath -m "${1:-$work/installed}")
cd "$work"
cargo install --locked --git "file://$top" --rev "$(git -C "$top" rev-parse HEAD)" --root "$root" zoneward

mkdir home files
head -c 5M /dev/urandom >files/film
echo "a note" >files/note
export HOME=$work/home PATH=$root/bin:$PATH ZONEWARD_PASSPHRASE="words for the test of an installation"
unset ZONEWARD_HOME
TMPDIR=$work zoneward try files
zoneward --quiet init --target "$work/disk"
zoneward backup files
zoneward restore latest --to restored
diff -r files "restored$(realpath files)"
echo "installed from git: try, a backup and a restore are right"
