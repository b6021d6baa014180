#!/bin/bash
# The Debian package, the tarball and the image, made of this program and used in containers as a person would.
# Needs root, Docker, docker-compose, mmdebstrap and Debian's packages.
# usage: package.sh ZONEWARD [house|desktop|tarball|compose]…
set -euo pipefail
zoneward=$(realpath "$1")
shift
cd "$(dirname "$(realpath "$0")")/../.."
# shellcheck source=deploy/tests/package/containers.sh
source deploy/tests/package/containers.sh
# shellcheck source=deploy/tests/package/compose.sh
source deploy/tests/package/compose.sh
work=$(mktemp -d)
clean() {
  # shellcheck disable=SC2046 # One word for each process.
  kill $(jobs -p) 2>/dev/null || true
  wait
  remove_compose
  remove_containers
  rm -rf "$work"
}
trap clean EXIT

# What each machine gets as /opt/test.
files=$work/test
mkdir -m 755 "$files"
cp deploy/tests/package/inside/* deploy/tests/systemd/inside/common.sh "$files"
export DPKG_DEB_COMPRESSOR_TYPE=none
ln "$(deploy/package/deb.sh "$zoneward" "$files")" "$work/zoneward.deb"
deploy/package/deb.sh --revision 2 "$zoneward" "$files" >/dev/null

machine() { new_machine "$1" --volume "$files:/opt/test:ro" "${@:2}"; }
# Runs functions of a file in package/inside.
check() { # MACHINE FILE FUNCTION…
  # shellcheck disable=SC2016 # The inner shell is to read them.
  on "$1" bash -c 'source /opt/test/common.sh; source /opt/test/people.sh; source "/opt/test/$0.sh"
    for case in "$@"; do $case; say "$HOSTNAME: ${case//_/ }"; done' "${@:2}" </dev/null
}
hand_over() { # FILE FROM TO
  on "$2" cat "$1" </dev/null | on "$3" install -m 600 /dev/stdin "$1"
}

house() {
  machine nas --volume /mnt/disk --volume /mnt/drawer
  check nas service install_package try_it first_backup nightly_backup
  reboot_machine nas
  check nas service comes_back slow_backup_begins
  cut_power nas
  check nas service cut_backup_ends disk_plugged_in command_as_another_user etc_by_hand_and_by_service \
    upgrade_during_a_backup unfit_upgrade removal purge

  machine friend
  check friend target install_package target_server
  hand_over /root/code friend nas
  check nas target backup_to_a_friend
  cut_power friend
  check friend target server_comes_back
  check nas target recovery_from_a_friend
  check friend target server_is_purged
}

desktop() {
  machine desktop
  check desktop homes own_zones_from_before service_beside_a_users home_of_a_user_moves home_in_another_place
}

signed_tarball() {
  ssh-keygen -q -t ed25519 -N '' -f "$work/key"
  deploy/package/tarball.sh --sign "$work/key" "$zoneward" "$files" >/dev/null
  echo "builder $(cat "$work/key.pub")" >"$work/signers"
  ssh-keygen -Y verify -f "$work/signers" -I builder -n zoneward -s "$files/SHA256SUMS.sig" <"$files/SHA256SUMS"
}

tarball() {
  signed_tarball
  machine old --volume /mnt/disk
  check old tarball install_tarball first_backup
  reboot_machine old
  check old tarball comes_back upgrade_tarball uninstall_tarball
}

machine_image >/dev/null
new_network
parts=("$@")
[ $# -gt 0 ] || parts=(house desktop tarball compose)
# The parts wait most of their time, so they run side by side.
for part in "${parts[@]}"; do
  case $part in house | desktop | tarball | compose) ;; *) echo "there is no part $part" >&2 && exit 2 ;; esac
  "$part" &
  pids+=($!)
done
failed=0
for pid in "${pids[@]}"; do wait "$pid" || failed=$((failed + 1)); done
echo "package: $((${#parts[@]} - failed)) passed, $failed failed"
[ "$failed" = 0 ]
