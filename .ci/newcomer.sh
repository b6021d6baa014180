#!/bin/bash
# newcomer.sh root|nobody [FILTER]: runs the README's test command as on a fresh machine. It gets none of CI's variables, and only
# the programs that every Debian system has, with Rust and a C compiler. Needs root, and the finished test build.
set -euo pipefail
user=$1
cd "$(dirname "$(realpath "$0")")/.."
read -ra command < <(sed -n 's/^\(cargo test[^#]*\).*/\1/p' README.md)
cargo_home=${CARGO_HOME:-$HOME/.cargo} rustup_home=${RUSTUP_HOME:-$HOME/.rustup}
target=$(cargo metadata --no-deps --format-version 1 | jq -r .target_directory)

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"
mkdir "$work/bin"
install -d -o "$user" "$work/home"
mapfile -t base < <(dpkg-query -Wf '${Priority} ${Package}\n' | sed -n 's/^required //p')
dpkg -L "${base[@]}" | grep -E '^(/usr)?/s?bin/[^/]+$' | xargs ln -sft "$work/bin"
# Tests also look for servers in /usr/sbin, so that folder is replaced.
mkdir "$work/sbin"
dpkg -L "${base[@]}" | grep -E '^(/usr)?/sbin/[^/]+$' | xargs cp -aft "$work/sbin"
for tool in cargo rustc cc as ld ar; do ln -sf "$(command -v "$tool")" "$work/bin/"; done

if [ "$user" != root ]; then
  # Cargo writes to its build folder even if nothing has changed.
  chown -R "$user" "$target"
fi
# The builds name the paths of these folders. So they stay where they are, and the closed folders above them are replaced.
# shellcheck disable=SC2016 # The inner shell expands these.
unshare --mount bash -euc '
  user=$1 work=$2 folders=("${@:3:4}")
  for at in "${!folders[@]}"; do
    mkdir "$work/$at"
    [ ! -d "${folders[at]}" ] || mount --rbind "${folders[at]}" "$work/$at"
  done
  for at in "${!folders[@]}"; do
    path=
    IFS=/ read -ra names <<<"${folders[at]#/}"
    for name in "${names[@]::${#names[@]}-1}"; do
      path+=/$name
      mkdir -p "$path"
      [ "$user" = root ] || [ -n "$(find "$path" -maxdepth 0 -perm -o+x)" ] || mount -t tmpfs -o mode=755 none "$path"
    done
    mkdir -p "${folders[at]}"
    mount --rbind "$work/$at" "${folders[at]}"
  done
  mount --bind "$work/sbin" /usr/sbin
  cd "${folders[0]}"
  exec setpriv --reuid "$user" --regid "$(id -g "$user")" --clear-groups "${@:7}"
' - "$user" "$work" "$PWD" "$target" "$cargo_home" "$rustup_home" \
  env -i PATH="$work/bin" HOME="$work/home" CARGO_HOME="$cargo_home" RUSTUP_HOME="$rustup_home" CARGO_TARGET_DIR="$target" \
  "${command[@]}" --no-fail-fast "${@:2}"
