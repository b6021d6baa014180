#!/bin/sh
# Installs or upgrades Zoneward in /usr/local, from the tarball that this script came in.
set -eu
umask 022
usage='usage: install.sh [--uninstall]
Without the tarball, /usr/local/share/zoneward/install.sh --uninstall works too.'
here=$(dirname "$(readlink -f "$0")")
prefix=/usr/local
own=$prefix/share/zoneward
# The installed files, relative to the prefix.
list=$own/installed

die() {
  echo "error: $1" >&2
  exit "${2:-1}"
}
has_systemd() { command -v systemctl >/dev/null; }
systemd_runs() { [ -d /run/systemd/system ]; }
# Runs a command on the paths that it reads. None of them holds a blank.
in_prefix() { (cd "$prefix" && xargs "$@"); }

uninstall() {
  [ -e "$list" ] || die "this script has not installed Zoneward here"
  if has_systemd; then
    if systemd_runs; then systemctl stop zoneward-backup.timer zoneward-backup zoneward zoneward-target; fi
    systemctl --quiet disable zoneward-backup.timer zoneward.service zoneward-target.service
  fi
  in_prefix rm -f <"$list"
  rm -rf "$own" "$prefix/share/doc/zoneward"
  if systemd_runs; then systemctl daemon-reload; fi
  echo "Zoneward is removed."
  for kept in /var/lib/zoneward /srv/zones /etc/default/zoneward /etc/default/zoneward-target; do
    if [ -e "$kept" ] && ! rmdir "$kept" 2>/dev/null; then echo "kept: $kept"; fi
  done
}

copy_files() {
  files=$(cd "$here/files" && find . -type f | cut -c3-)
  mkdir -p "$own"
  touch "$list"
  outdated=$(grep -vxF -e "$files" "$list" || true)
  # The list comes first, so that a cut installation can be removed too.
  echo "$files" >>"$list"
  # The tarball may have been unpacked with any umask, so its modes are not taken over.
  (cd "$here/files" && find . -type d) | in_prefix mkdir -p
  cp -R "$here/files/lib" "$here/files/share" "$prefix"
  # A rename replaces the program in one step, also while it runs.
  install -m 755 "$program" "$prefix/bin/zoneward.new"
  mv -f "$prefix/bin/zoneward.new" "$prefix/bin/zoneward"
  echo "$files" | in_prefix chmod a+r
  if [ -n "$outdated" ]; then echo "$outdated" | in_prefix rm -f; fi
  echo "$files" >"$list"
  for settings in zoneward zoneward-target; do
    [ -e "/etc/default/$settings" ] || install -D -m 644 "$here/default/$settings" "/etc/default/$settings"
  done
}

install_all() {
  program=$here/files/bin/zoneward
  [ -e "$program" ] || die "$program is missing: run the install.sh of an unpacked tarball"
  [ ! -e /usr/share/zoneward/restart.sh ] || die "the Debian package is installed. Upgrade that, or remove it first"
  version=$("$program" --version) || die "the program does not run on this system. Nothing was changed"
  # 10: there is no zone yet.
  said=$("$program" --home /var/lib/zoneward --quiet up --check 2>&1) || [ $? = 10 ] ||
    die "$version cannot read the zone in /var/lib/zoneward. Nothing was changed
$said"
  # The copy of this script is the last file of an installation.
  if [ -e "$own/install.sh" ]; then is_new=false; else is_new=true; fi
  copy_files

  if has_systemd; then
    sh "$own/prepare.sh"
    if $is_new; then systemctl --quiet enable zoneward.service; fi
    sh "$own/restart.sh" "$prefix/bin/zoneward" systemctl
  else
    echo "There is no systemd here. Let this system start \`zoneward up\` at boot, or no backup is made by itself."
  fi
  install -m 755 "$0" "$own/install.sh"
  command -v ssh >/dev/null || echo "SFTP targets need ssh, which is not installed."
  [ -d /usr/share/zoneinfo ] || echo "Schedules with a time zone need tzdata, which is not installed."
  echo "$version is installed in $prefix."
  if [ ! -e /var/lib/zoneward/zone.redb ]; then echo "next: sudo zoneward init --target FOLDER, or sudo zoneward join CODE"; fi
}

case "$*" in
  '') task=install_all ;;
  --uninstall) task=uninstall ;;
  -h | --help) echo "$usage" && exit ;;
  *) die "unknown option $*
$usage" 2 ;;
esac
[ "$(id -u)" = 0 ] || die "this needs root: sudo $0 $*"
$task
