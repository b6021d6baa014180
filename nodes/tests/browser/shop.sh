#!/bin/bash
# shop.sh up|down NAME: a Compose application with PostgreSQL in the container NAME-db. Its files go into this folder.
set -euo pipefail
NAME=$2
# shellcheck source=nodes/tests/workloads/docker.sh
. "$(dirname "$(realpath "$0")")/../workloads/docker.sh"
if [ "$1" = down ]; then
  remove
  exec docker rmi "$NAME"
fi
bin=$(pg_config --bindir)
mkdir -p image/data "$NAME"
chown postgres image/data
image "$bin"/{initdb,postgres,psql,pg_dump,pg_dumpall,pg_restore} "$bin"/../lib/{plpgsql,dict_snowball}.so \
  "$(pg_config --sharedir)" /usr/share/zoneinfo/{UTC,GMT}
# A private copy starts from the image alone.
tar -C image -c . | { docker rmi "$NAME" && docker import --change "ENV PATH=$bin:/bin" - "$NAME"; }
cat >"$NAME/docker-compose.yml" <<END
version: "3"
services:
  db:
    image: $NAME
    container_name: $NAME-db
    network_mode: none
    user: postgres
    volumes: ["data:/data"]
    stop_signal: SIGINT
    command: [sh, -c, '[ -e /data/pg ] || initdb -N -D /data/pg --wal-segsize=1; exec postgres -D /data/pg -F']
volumes: {data: {}}
END
compose -f "$NAME/docker-compose.yml" up -d
