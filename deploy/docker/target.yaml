# A target server. docs/getting-started/docker-nas.md explains the variable.
services:
  target:
    image: ${ZONEWARD_IMAGE:-zoneward}
    command: [target, serve, --host, "${HOST:?the name or address at which zones reach this machine}"]
    user: zoneward-target
    ports: ["7443:7443"]
    volumes: ["zones:/srv/zones"]
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

volumes:
  zones:
