#!/bin/bash
# The program and the units, as deploy/README.md says, and people with files.
# shellcheck source=deploy/tests/systemd/inside/common.sh
source "$(dirname "$0")/common.sh"

cd "$test"
sudo() { "$@"; }
eval "$(block 1)"

useradd --create-home ann
useradd --create-home --base-dir /srv bob
chmod 700 /home/ann /srv/bob
cd /home/ann
mkdir -p letters/old shared
echo "only mine" >letters/secret
echo "in two places" >letters/one
ln letters/one letters/two
ln -s letters/secret letters/link
head -c 3000000 /dev/urandom >letters/noise
chown -R ann:ann .
chmod 600 letters/secret
setfattr -n user.note -v hello letters/secret
setfacl -m u:bob:r letters/noise
echo "nobody may read it" >shared/closed
chmod 0 shared/closed
echo "of somebody who is gone" >shared/gone
chown 4711:4712 shared/gone
echo "of root" >shared/root
chmod 4755 shared/root
mkfifo shared/pipe
chmod 2770 shared

# A target server, and who may use it.
token() { # ACCOUNT FILE
  expect "a token" zoneward --json target token add --account "$1"
  sed -n 's/.*\("token": *"[^"]*"\).*/{\1}/p' /tmp/said >"$2"
  chmod 600 "$2"
}
token system "$test/server.json"
token ann /home/ann/server.json
expect "the target server" systemctl enable --now zoneward-target
url() { journalctl --unit=zoneward-target --output=cat | grep -om1 'zoneward://[^ ]*' >"$test/server.url"; }
wait_for "the URL of the target server" url

for name in ann bob; do
  expect "$name stays" loginctl enable-linger $name
  wait_for "the systemd of $name" test -S "/run/user/$(id -u $name)/bus"
done
cp "$test"/{s3,webdav,sftp}.json /home/ann
chown ann:ann /home/ann/*.json

# While all else happens, this node makes backups by itself. Other nodes of this machine have the usual port.
units=/srv/bob/.config/systemd/user
install -D -m 644 -t $units "$test/deploy/systemd/user/zoneward.service"
install -D /dev/stdin $units/zoneward.service.d/override.conf <<<$'[Service]\nEnvironment=ZONEWARD_LISTEN=0.0.0.0:7442'
echo first >/srv/bob/diary
chown -R bob:bob /srv/bob
expect "bob: init" as bob zoneward init --target /srv/bob/zone --sector-min 1MiB
expect "bob: up" as bob systemctl --user enable --now zoneward
wait_for "bob: up" test -S /srv/bob/.zoneward/zoneward.sock
expect "bob: backup" as bob zoneward backup /srv/bob/diary
expect "bob: schedule" as bob zoneward schedule set daily --cron '* * * * *' --idle-wait 0
echo second >>/srv/bob/diary
