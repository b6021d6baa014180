# shellcheck shell=bash
# A minimal Debian 12 for Docker, made from Debian's packages. It needs no registry. Source this file.

# Prints the image's name. One is made each day, so a release has that day's security updates.
base_image() { # ARCHITECTURE
  local image archive
  image=zoneward-base:$(date -u +%F)-$1
  if ! docker image inspect "$image" >/dev/null 2>&1; then
    archive=$(mktemp)
    mmdebstrap --quiet --variant=minbase --format=tar --architectures="$1" --include=ca-certificates,openssh-client,tzdata \
      bookworm "$archive" >&2 && docker import --platform "linux/$1" "$archive" "$image" >/dev/null || image=''
    rm -f "$archive"
  fi
  [ -n "$image" ] && echo "$image"
}
