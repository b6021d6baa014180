#!/bin/bash
# Makes the Debian package of a built program. It needs dpkg-deb and binutils, and no special rights.
usage='usage: deb.sh [--revision N] [--native PROGRAM] [--sign KEY] PROGRAM FOLDER
Writes FOLDER/zoneward_VERSION-N_ARCHITECTURE.deb, and prints that path.
  --revision N        raise it to pack the same version again [default: 1]
  --native PROGRAM    if PROGRAM is for another processor: the same version for this one, to write the man pages
  --sign KEY          sign FOLDER/SHA256SUMS with this SSH key'
# shellcheck source=deploy/package/stage.sh
source "$(dirname "$(realpath "$0")")/stage.sh"
read_options "$usage" "$@"

# The packages of the libraries that the program loads.
libraries() {
  local glibc library
  glibc=$(readelf --version-info "$program" | grep -o 'GLIBC_[0-9.]*' | sort -V | tail -1) || die "$program uses no glibc"
  printf 'libc6 (>= %s)' "${glibc#GLIBC_}"
  for library in $(readelf --dynamic "$program" | sed -n 's/.*(NEEDED).*\[\(.*\)\]/\1/p'); do
    case $library in
      libc.so.6 | libm.so.6 | libdl.so.2 | libpthread.so.0 | librt.so.1 | libutil.so.1 | ld-linux-*) ;;
      libgcc_s.so.1) printf ', libgcc-s1' ;;
      *) die "the program loads $library, and this script does not know its package" ;;
    esac
  done
}

root=$work/root
debian=$top/deploy/package/debian
libraries=$(libraries)
# For dpkg, 1.0.0~rc.1 comes before 1.0.0.
version=${version/-/\~}-$revision
maintainer="${DEBFULLNAME:-The Zoneward authors} <${DEBEMAIL:-zoneward@example.org}>"
stage "$root/usr" /usr
# Debian's zsh looks only here.
mv "$root"/usr/share/zsh/{site-functions,vendor-completions}
install -m 644 -t "$root/usr/share/doc/zoneward" "$debian/copyright"
gzip -9n <"$top/CHANGELOG.md" >"$root/usr/share/doc/zoneward/changelog.gz"
gzip -9n >"$root/usr/share/doc/zoneward/changelog.Debian.gz" <<END
zoneward ($version) unstable; urgency=medium

  * Package of the upstream release. changelog.gz lists its changes.

 -- $maintainer  $(date -uR -d "@${SOURCE_DATE_EPOCH:-$(stat -c %Y "$program")}")
END
install -D -m 644 -t "$root/etc/default" "$top"/deploy/default/*
size=$(du -sk --apparent-size "$root" | cut -f1)

mkdir "$root/DEBIAN"
for script in postinst prerm postrm; do install -m 755 "$debian/$script.sh" "$root/DEBIAN/$script"; done
(cd "$root" && find etc -type f -printf '/%p\n' | sort >DEBIAN/conffiles)
(cd "$root" && find usr -type f -print0 | sort -z | xargs -0 md5sum >DEBIAN/md5sums)
control=$(<"$debian/control")
control=${control/@VERSION@/"$version"}
control=${control/@ARCHITECTURE@/"$architecture"}
control=${control/@MAINTAINER@/"$maintainer"}
control=${control/@SIZE@/"$size"}
echo "${control/@LIBRARIES@/"$libraries"}" >"$root/DEBIAN/control"

# GitHub renames a file with a tilde, and SHA256SUMS would then miss it.
name=zoneward_${version/\~/-}_$architecture.deb
dpkg-deb --root-owner-group --build "$root" "$out/$name" >/dev/null
finish "$name"
