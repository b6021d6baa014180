# shellcheck shell=bash
# Debian containers in which systemd boots, for tests that install Zoneward as a user does. Source this file, and call
# `remove_containers` on exit. It needs root, Docker and mmdebstrap, and no registry of images.
#
#   new_machine nas                 boots a container. The machines of one run reach each other by name, and nothing else
#   put nas zoneward.deb /root/     copies a file or folder into it
#   on nas COMMAND…                 runs a command as root, with this shell's standard input
#   on_as ann nas COMMAND…          runs it as that user, in their home folder
#   reboot_machine nas              shuts it down and boots it
#   cut_power nas                   kills it and boots it

image_cache=${ZONEWARD_CI_CACHE:-/var/cache/zoneward-ci}/images
# Each container and network of this run has this label, and a name that begins with it.
run_name=zoneward-test-$$

# Prints the name of an image of Debian 12 with these packages. It is made once, and kept in the cache.
debian_image() { # [PACKAGE…]
  local packages id
  packages=$(IFS=, && echo "$*")
  id=$(sha256sum <<<"$packages" | cut -c1-12)
  local image=zoneward-test-base:$id archive=$image_cache/$id.tar
  mkdir -p "$image_cache"
  (
    flock 9
    if docker image inspect "$image" >/dev/null 2>&1; then exit; fi
    if [ ! -e "$archive" ]; then
      mmdebstrap --quiet --variant=minbase --format=tar --dpkgopt=force-unsafe-io ${packages:+"--include=$packages"} \
        bookworm "$archive.new" >&2 || exit
      mv "$archive.new" "$archive"
    fi
    docker import "$archive" "$image" >/dev/null
  ) 9>"$archive.lock" || return
  echo "$image"
}

# What the package depends on. A machine cannot download it.
needed=(openssh-client ca-certificates tzdata)

machine_image() {
  debian_image systemd systemd-sysv dbus dbus-user-session libpam-systemd procps iproute2 sudo jq attr "${needed[@]}"
}

# It stands for debian:12-slim.
slim_image() { debian_image "${needed[@]}"; }

new_network() {
  docker network inspect "$run_name" >/dev/null 2>&1 ||
    docker network create --internal --label "$run_name" "$run_name" >/dev/null
}

new_machine() { # NAME [DOCKER_RUN_OPTION…]
  local image
  image=$(machine_image) || return
  new_network
  # Mounts are shared after a real boot: that is how a service sees a disk that is plugged in later.
  local boot='mount --make-rshared /
    mount -o remount,bind,rw /sys/fs/cgroup/systemd 2>/dev/null || mount -o remount,bind,rw /sys/fs/cgroup
    exec /sbin/init'
  docker run --detach --name "$run_name-$1" --label "$run_name" --hostname "$1" --network "$run_name" \
    --network-alias "$1" --cap-add SYS_ADMIN --security-opt apparmor=unconfined --stop-signal SIGRTMIN+3 \
    --tmpfs /run --tmpfs /run/lock --env container=docker "${@:2}" "$image" sh -c "$boot" >/dev/null
  wait_for_boot "$1"
}

on() { # NAME COMMAND…
  docker exec --interactive --env LANG=C.UTF-8 --workdir /root "$run_name-$1" "${@:2}"
}

on_as() { # USER NAME COMMAND…
  docker exec --interactive --env LANG=C.UTF-8 --env "USER=$1" --user "$1" --workdir "/home/$1" "$run_name-$2" "${@:3}"
}

put() { # NAME FILE PLACE
  docker cp --follow-link "$2" "$run_name-$1:$3" >/dev/null
}

wait_for_boot() { # NAME
  local until=$((SECONDS + 300)) state
  while [ "$SECONDS" -lt "$until" ]; do
    state=$(on "$1" timeout 300 systemctl is-system-running --wait 2>&1 </dev/null || true)
    case $state in running | degraded) return ;; esac
    sleep 0.2
  done
  echo "FAILED: $1 does not boot: $state" >&2
  return 1
}

reboot_machine() { # NAME
  docker restart -t 120 "$run_name-$1" >/dev/null
  wait_for_boot "$1"
}

cut_power() { # NAME
  docker kill "$run_name-$1" >/dev/null
  docker wait "$run_name-$1" >/dev/null
  docker start "$run_name-$1" >/dev/null
  wait_for_boot "$1"
}

remove_containers() {
  docker ps --all --quiet --filter "label=$run_name" | xargs -r docker rm --force --volumes >/dev/null
  docker network ls --quiet --filter "label=$run_name" | xargs -r docker network rm >/dev/null
}
