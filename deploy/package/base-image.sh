# shellcheck shell=bash
# A minimal Debian 12 for Docker, made from Debian's packages. It needs no registry. Source this file.

# Makes an image of FOLDER/layer.tar. `docker import` would label it with this machine's architecture in Docker 20.
load_layer() { # FOLDER ARCHITECTURE NAME
  printf '{"os": "linux", "architecture": "%s", "config": {}, "history": [{}], "rootfs": {"type": "layers", "diff_ids": ["sha256:%.64s"]}}' \
    "$2" "$(sha256sum <"$1/layer.tar")" >"$1/config.json"
  printf '[{"Config": "config.json", "RepoTags": ["%s"], "Layers": ["layer.tar"]}]' "$3" >"$1/manifest.json"
  tar -C "$1" -c manifest.json config.json layer.tar | docker load --quiet >&2
}

# Prints the image's name. One is made each day, so a release has that day's security updates.
base_image() { # ARCHITECTURE
  local image parts
  image=zoneward-base:$(date -u +%F)-$1
  if ! docker image inspect "$image" >/dev/null 2>&1; then
    parts=$(mktemp -d)
    mmdebstrap --quiet --variant=minbase --architectures="$1" --include=ca-certificates,openssh-client,tzdata \
      bookworm "$parts/layer.tar" >&2 && load_layer "$parts" "$1" "$image" || image=''
    rm -rf "$parts"
  fi
  [ -n "$image" ] && echo "$image"
}
