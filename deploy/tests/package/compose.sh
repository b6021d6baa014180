# shellcheck shell=bash disable=SC2154,SC2317 # package.sh sets the variables, and `step` calls the functions.
# The part of package.sh that builds the image and runs the compose files, as docs/getting-started/docker-nas.md says.

# Runs docker-compose with one of the shipped files, on this run's network. That publishes no port.
stack() { # FILE ARGUMENT…
  ZONEWARD_IMAGE=$run_name HOST=${1%.yaml} FILES=$work/photos BACKUPS=$work/backups \
    docker-compose --project-name "$run_name-${1%.yaml}" --file "deploy/docker/$1" --file "$work/network.yaml" "${@:2}"
}

# The same for nas.yaml, once a person has changed its lines.
pasted() { docker-compose --project-name "$run_name-nas" --file "$work/nas.yaml" --file "$work/network.yaml" "$@"; }

remove_compose() {
  [ -e "$work/network.yaml" ] || return 0
  for file in node.yaml target.yaml; do stack $file down --volumes --timeout 0 >/dev/null 2>&1 || true; done
  pasted down --volumes --timeout 0 >/dev/null 2>&1 || true
  docker image rm "$run_name" >/dev/null 2>&1 || true
}

compose() {
  local log=$work/compose.log invite
  step() { # WHAT COMMAND…
    "${@:2}" >"$log" 2>&1 || {
      echo "FAILED: $1: $(cat "$log"; stack node.yaml logs --tail 30; pasted logs --tail 30)"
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

  from_one_file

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

# Part of `compose`, whose functions it uses.
from_one_file() {
  local password='walnut ferry to Oslo' kit=$work/volume1/docker/zoneward/recovery-kit.html words
  nas() { pasted exec -T node zoneward "$@"; }
  has_logged() { pasted logs | grep -F -- "$1" >/dev/null; }
  has_setting() { nas config export | grep -F -- "$1" >/dev/null; }
  is_up() { pasted exec -T node test -S /var/lib/zoneward/zoneward.sock && nas --quiet node ls; }
  keeps_secrets() { ! has_logged "$password" && ! has_logged "$(cut -d' ' -f1-2 <<<"$words")" && ! has_logged '<html'; }
  signs_in() {
    local address
    address=$(docker inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' "$(pasted ps -q node)")
    curl -sfk --noproxy '*' -c - -H "Origin: https://${address:?}:7446" -H 'Sec-Fetch-Site: same-origin' \
      --data-urlencode name=Ann --data-urlencode "secret=$password" "https://$address:7446/login" | grep zoneward-
  }

  mkdir -p "$work"/volume1/{photos,docker/zoneward} "$work/volumeUSB1/backup"
  echo cat >"$work/volume1/photos/cat.jpg"
  sed "s,/volume\(1\|USB1\)/,$work&,g; s/image: zoneward/image: $run_name/; s/192.168.1.10/node/; /ports:/d
    s/FIRST_PASSWORD: \"\"/FIRST_PASSWORD: $password/" deploy/docker/nas.yaml >"$work/nas.yaml"
  step "the first start" pasted up -d
  step "it serves" soon is_up
  words=$(grep -oP '</span>\K[a-z]+(?=</li>)' "$kit" | xargs)
  step "the kit has its words" test "$(wc -w <<<"$words")" = 24
  step "the log has no secret" keeps_secrets
  step "the owner signs in" soon signs_in
  step "backup" nas backup
  passed "a zone from one file, with no typed command"

  step "a later change" nas retention set --keep-last 20
  sed -i "s/FIRST_PASSWORD: $password/FIRST_PASSWORD: ''/; s/^\( *\)path = .*/&\n\1priority = 7/" "$work/nas.yaml"
  step "a new container with an edited file" pasted up -d
  step "it applies the edit" soon has_setting 'priority = 7'
  step "and leaves the later change" has_setting 'keep-last = 20'

  step "the home is lost" pasted down --volumes
  step "a start without it" pasted up -d
  step "it says how to recover" soon has_logged "zoneward recover --target file://$work/volumeUSB1/backup/zone"
  step "stop" pasted stop
  step "recover" pasted run --rm -T -e "ZONEWARD_PASSPHRASE=$words" node recover --target "$work/volumeUSB1/backup/zone" --state-only
  step "finish" pasted run --rm -T node recover --finish
  step "a start with the zone" pasted up -d
  step "it serves" soon is_up
  step "the old backup" test "$(nas cat latest "$work/volume1/photos/cat.jpg")" = cat
  step "backup" nas backup
  step "down" pasted down --volumes
  passed "a lost home makes no second zone"
}
