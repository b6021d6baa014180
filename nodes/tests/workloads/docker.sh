# shellcheck shell=bash disable=SC2154 # docker.rs sets NAME, which begins the name of all that a test makes.

# image PATH...: has busybox, these files, and the libraries that they need.
# shellcheck disable=SC2120 # The tests pass the paths.
image() {
  mkdir -p image/usr/bin image/tmp image/var image/run/postgresql image/run/mysqld
  chmod 1777 image/tmp image/run/*
  ln -s usr/bin image/bin
  ln -s ../run image/var/run
  cp "$(command -v busybox)" image/usr/bin
  for applet in sh cat mkdir rm usleep sleep; do ln -s busybox "image/usr/bin/$applet"; done
  { find -L image/usr/bin/busybox "$@" -type f -perm -1 -exec ldd {} + || true; } | sed -n 's,^\s[^/]*\(/[^ ]*\) (0x.*,\1,p' | sort -u |
    xargs cp -rL --parents -t image /etc/passwd "$@"
  tar -C image -c . | docker import - "$NAME"
}

compose() { if docker compose version >/dev/null 2>&1; then docker compose "$@"; else docker-compose "$@"; fi; }

# One container counts in two volumes and a folder. It notes its stop, and ends when `hold` is gone. Another one is off.
project() {
  image
  mkdir -p "$NAME/deep/files" outside
  echo KEY=1 >"$NAME/.env"
  mkdir "$NAME/conf"
  echo KEY=2 >"$NAME/conf/app variables"
  chown 1234 "$NAME" "$NAME/conf"
  echo unused >"$NAME/notes"
  cat >"$NAME/docker-compose.yml" <<END
version: "3"
services:
  app:
    image: $NAME
    network_mode: none
    env_file:
      - ./conf/app variables # not: notes
    stop_grace_period: 5m
    volumes: ["data:/a", "more:/b", "./deep/files:/c", "$PWD/outside:/o"]
    command: [/bin/sh, -c, 'trap end=1 TERM; rm -f /a/stopped; echo >>/o/starts; until [ "\$\$end" ]; do for d in a b c; do echo >>/\$\$d/count; done;
      usleep 20000; done; echo >/a/stopped; while [ -e /o/hold ]; do usleep 20000; done']
  once: {image: $NAME, network_mode: none, volumes: ["$PWD/outside:/o"], command: [/bin/sh, -c, 'echo >>/o/once']}
volumes: {data: {}, more: {}}
END
  compose -f "$NAME/docker-compose.yml" up -d
}
at() { docker volume inspect -f '{{.Mountpoint}}' "$NAME$1"; }
running() { docker ps -q --filter "ancestor=$NAME"; }

# engine_ends before|after WORD COMMAND...: runs a command for which Docker's engine is gone from the call `docker WORD` on.
engine_ends() {
  rm -rf engine
  mkdir engine
  cat >engine/docker <<END
#!/bin/sh
[ "before \$1" != "$1 $2" ] || touch "$PWD/engine/gone"
[ ! -e "$PWD/engine/gone" ] || { echo 'Cannot connect to the Docker daemon' >&2; exit 1; }
[ "after \$1" != "$1 $2" ] || touch "$PWD/engine/gone"
exec "$(command -v docker)" "\$@"
END
  chmod +x engine/docker
  PATH=$PWD/engine:$PATH "${@:3}"
}

remove() {
  docker ps -aq --filter "ancestor=$NAME" | xargs -r docker rm -f
  docker volume ls -q --filter "name=$NAME" | xargs -r docker volume rm
}
