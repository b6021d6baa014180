# A node for typed commands; nas.yaml needs none. docs/getting-started/docker-nas.md explains the variables.
services:
  node:
    image: ${ZONEWARD_IMAGE:-zoneward}
    # A new zone takes it as this device's name.
    hostname: ${DEVICE:-nas}
    ports: ["7441:7441/udp"]
    environment:
      ZONEWARD_ADDRESS: ${HOST:?the name or address at which other devices reach this machine}:7441
      TZ: ${TZ:-UTC}
    # Folders have the same paths inside, so that backups name files as this machine does.
    volumes:
      - home:/var/lib/zoneward
      - ${FILES:?the folder to back up}:${FILES}:ro
      - ${BACKUPS:?the folder that holds the target}:${BACKUPS}
    # Commands of sources may leave processes that somebody must reap.
    init: true
    restart: unless-stopped
    # A command after a source may take ten minutes.
    stop_grace_period: 15m
    read_only: true
    tmpfs: [/tmp]
    cap_drop: [ALL]
    # To read all files, and to restore their owners and modes.
    cap_add: [DAC_READ_SEARCH, DAC_OVERRIDE, FOWNER, FSETID, CHOWN]
    security_opt: ["no-new-privileges:true"]
    healthcheck:
      test: [CMD, zoneward, --quiet, node, ls]
      interval: 60s
      start_period: 30s

volumes:
  home:
