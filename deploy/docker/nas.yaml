# A NAS that backs itself up, with no typed command. Change the lines that say "change", and paste all of this into the
# NAS's page for Compose projects. docs/getting-started/docker-nas.md has the steps, and docs/reference/config.md all settings.
services:
  node:
    image: zoneward
    hostname: nas
    ports: ["7441:7441/udp", "7446:7446"]
    environment:
      TZ: Europe/Berlin # change
      ZONEWARD_ADDRESS: 192.168.1.10:7441 # change to the address of the NAS
      # The console is at https://ADDRESS:7446/.
      ZONEWARD_TLS: 0.0.0.0:7446
      FIRST_PASSWORD: "" # change to 12 or more characters; empty it again after the first start
      ZONEWARD_CONFIG: env:ZONE
      ZONE: |
        [zone]
        node = "nas"
        kit = "/volume1/docker/zoneward/recovery-kit.html" # change

        [[target]]
        name = "usb"
        url = "/volumeUSB1/backup/zone" # change

        [[source]]
        path = "/volume1/photos" # change

        [retention]
        keep-last = 10
        keep-daily = 7
        keep-weekly = 5
        keep-monthly = 12
        prune = "auto"

        [[person]]
        name = "Ann" # change
        role = "owner"
        password-file = "env:FIRST_PASSWORD"
    # Folders have the same paths inside, so that backups name files as the NAS does.
    volumes:
      - home:/var/lib/zoneward
      - /volume1/docker/zoneward:/volume1/docker/zoneward # change: for the recovery kit
      - /volumeUSB1/backup:/volumeUSB1/backup # change: for the target, and for restored files
      - /volume1/photos:/volume1/photos:ro # change: one line for each source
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
