# shellcheck shell=bash disable=SC2154,SC2034 # See common.sh.
# shellcheck source=/dev/null
. "$TESTS/docker.sh"
SOURCE=docker://$NAME
NOT_FOLLOWED='.env, which this source does not store'
OMITTED='outside, which this source does not store'

needs() { is_root; command -v busybox; docker info; docker compose version || command -v docker-compose; }
up() { compose -f "$NAME/docker-compose.yml" up -d >&2; }
set_up() {
    image
    mkdir "$NAME" outside
    cat >"$NAME/docker-compose.yml" <<END
version: "3"
services:
  app:
    image: $NAME
    network_mode: none
    volumes: ["data:/a", "$PWD/outside:/o"]
    command: [/bin/sh, -c, 'trap exit TERM; while :; do usleep 100000; done']
volumes: {data: {}}
END
}
tear_down() { remove; docker rmi "$NAME"; }
is_well() { [ "$(docker ps -q --filter "ancestor=$NAME" --filter status=running)" ]; }
empty() { local files; files=$(at _data); find "${files:?}" -mindepth 1 -delete; }
fill() {
    chmod 755 "$NAME"
    rm -f "$NAME/.env"
    echo KEY=1 >"$NAME/.env"
    is_well || up
    empty
    files=$(at _data)
    letters "${files:?}" first
}
add() { zoneward source add "$SOURCE"; }
look() { look_at "$(at _data)"; }
change() { local files; files=$(at _data); echo "$PLAIN $RANDOM" >>"${files:?}/1"; }
ravage() { local files; files=$(at _data); letters "${files:?}" encrypted; }
exchange() { local files; remove; up; files=$(at _data); echo 3 >"${files:?}/version"; }
burn() { remove; rm -r "$NAME"; }
back() { remove; zoneward restore "latest:$SOURCE" --into "$SOURCE"; up; }
beside() {
    says 4 'already exists' restore "latest:$SOURCE" --into "$SOURCE"
    zoneward restore "latest:$SOURCE" --into "${SOURCE}2"
    look_at "$(at 2_data)"
    docker volume rm "${NAME}2_data" >&2
}
by_hand() { remove; guide; look; }
omit() { echo "$PLAIN" >outside/letter; }
redirect() { chmod 777 "$NAME"; ln -sf ../private/secret "$NAME/.env"; }
inventory() {
    docker ps -a --filter "ancestor=$NAME" --format '{{.Names}} {{.State}}'
    docker volume ls -q --filter "name=$NAME"
    files_in "$NAME"
    files_in "$(at _data)"
}
