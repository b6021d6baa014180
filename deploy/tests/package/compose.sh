# shellcheck shell=bash disable=SC2154,SC2317 # package.sh sets the variables, and `step` calls the functions.
# The part of package.sh that builds the image and runs both compose files, as docs/compose.md says.

# Runs docker-compose with one of the shipped files, on this run's network. That publishes no port.
stack() { # FILE ARGUMENT…
  ZONEWARD_IMAGE=$run_name HOST=${1%.yaml} FILES=$work/photos BACKUPS=$work/backups \
    docker-compose --project-name "$run_name-${1%.yaml}" --file "deploy/docker/$1" --file "$work/network.yaml" "${@:2}"
}

remove_compose() {
  [ -e "$work/network.yaml" ] || return 0
  for file in node.yaml target.yaml; do stack $file down --volumes --timeout 0 >/dev/null 2>&1 || true; done
  docker image rm "$run_name" >/dev/null 2>&1 || true
}

compose() {
  local log=$work/compose.log invite
  step() { # WHAT COMMAND…
    "${@:2}" >"$log" 2>&1 || {
      echo "FAILED: $1: $(cat "$log"; stack node.yaml logs --tail 30)"
      exit 1
    }
  }
  soon() { # COMMAND…
    local until=$((SECONDS + 300))
    until "$@"; do [ "$SECONDS" -lt "$until" ] && sleep 0.2 || return; done
  }
  node() { stack node.yaml exec -T -e ZONEWARD_PASSPHRASE=compose node "$@"; }
  passed() { printf '%4s s  compose: %s\n' "$SECONDS" "$1"; }

  echo "networks: {default: {external: true, name: $run_name}}" >"$work/network.yaml"
  mkdir "$work"/{image,photos,backups}
  ln "$work/zoneward.deb" "$work/image"
  for package in "${needed[@]}"; do
    step "it depends on $package" grep -qw "$package" <(dpkg-deb --field "$work/zoneward.deb" Depends)
  done
  # apt fetches the rest as this machine does.
  step "build" docker build --network host --build-arg "BASE=$(slim_image)" --tag "$run_name" \
    --file deploy/docker/Dockerfile "$work/image"
  passed "the image"

  head -c 300000 /dev/urandom >"$work/photos/cat.jpg"
  chown -R 4711:4711 "$work/photos"
  chmod -R go= "$work/photos"
  step "init" stack node.yaml run --rm -T -e ZONEWARD_PASSPHRASE=compose node init --target "$work/backups/zone"
  step "up" stack node.yaml up -d
  step "it serves" soon node test -S /var/lib/zoneward/zoneward.sock
  step "backup" node zoneward backup "$work/photos"
  step "the check before an upgrade" stack node.yaml run --rm -T node up --check
  step "a new container" stack node.yaml up -d --force-recreate
  date >"$work/photos/new"
  step "backup" node zoneward backup
  step "the health check" node zoneward --quiet node ls
  step "restore" node zoneward restore latest --to "$work/backups/restored"
  step "the same bytes" diff -r "$work/photos" "$work/backups/restored$work/photos"
  step "the same owner" test "$(stat -c %u:%a "$work/backups/restored$work/photos/cat.jpg")" = 4711:600
  passed "backup and restore, in two containers"

  machine laptop
  check laptop laptop install_package
  node zoneward --json node invite >"$work/invite" </dev/null &
  invite=$!
  step "an invite" soon grep -q '"code"' "$work/invite"
  jq -r .code "$work/invite" | on laptop install -m 600 /dev/stdin /root/code
  check laptop laptop joins
  step "the invite ends" wait "$invite"

  step "a target server" stack target.yaml up -d
  code() { stack target.yaml exec -T target zoneward --quiet target token add --account ann --code >"$work/code"; }
  step "a code" soon code
  step "add" node zoneward target add - --name friend <"$work/code"
  step "test" node zoneward target test friend
  passed "a target server"
}
