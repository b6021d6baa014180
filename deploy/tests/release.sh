#!/bin/bash
# release.sh FOLDER: installs each file of a release in a clean container of its architecture, and runs `zoneward try` there.
set -euo pipefail
# shellcheck source=deploy/package/base-image.sh
source "$(dirname "$(realpath "$0")")/../package/base-image.sh"
cd "${1:?name the folder of a release}"
sample=/usr/share/common-licenses
log=$(mktemp)
trap 'rm -f "$log"' EXIT

sha256sum --check --quiet SHA256SUMS
diff <(awk '{ print $2 }' SHA256SUMS | sort) <(find . -type f ! -name 'SHA256SUMS*' -printf '%f\n' | sort)
grep -qP '^openraft\t0\.9\.' LIBRARIES.tsv

passes() { # TITLE COMMAND…
  "${@:2}" >"$log" 2>&1 || { cat "$log" && echo "FAILED: $1" && exit 1; }
  echo "$1: passed"
}

# The file comes by standard input: Docker may run on another machine. apt fetches what it lacks as this machine does.
installs() { # FILE COMMANDS
  docker run --pull never --rm --interactive --network host --platform "linux/$architecture" "$base" sh -ec \
    "[ \$(dpkg --print-architecture) = $architecture ]; cd /tmp; cat >$1; $2; zoneward try $sample" <"$1"
}

for architecture in amd64 arm64; do
  base=$(base_image $architecture)
  passes "the package for $architecture" installs zoneward_*_$architecture.deb \
    'apt-get update; apt-get install -y --no-install-recommends systemd-standalone-sysusers ./*.deb'
  passes "the tarball for $architecture" installs zoneward-*-linux-$architecture.tar.gz 'tar -xf ./*.tar.gz; ./zoneward-*/install.sh'
  image=$(docker load --quiet --input zoneward-*-image-$architecture.tar.gz | sed -n 's/^Loaded image: //p')
  [ "$(docker image inspect --format '{{.Architecture}}' "$image")" = $architecture ]
  passes "the image for $architecture" docker run --pull never --rm --network none --platform linux/$architecture "$image" try $sample
done
