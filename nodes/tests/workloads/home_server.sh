# shellcheck shell=bash disable=SC2153,SC2154 # home_server.rs sets NAME and BIN.
# Types docs/getting-started/home-server.md on two devices, which share this machine's Docker. The script plays their services.
tests=$(dirname "${BASH_SOURCE[0]}")
# shellcheck source=/dev/null
. "$tests/../../../chaos-tests/system/guests/common.sh"
# shellcheck source=/dev/null
. "$tests/docker.sh"
PASSWORD='blue teapot marching'
declare -A daemon
# The machine's network is needed for the database's published port.
read -r DB API LISTEN STORE S3 API2 LISTEN2 STORE2 S32 < <(python3 -c 'import socket
print(*(s.getsockname()[1] for s in [socket.create_server(("127.0.0.1", 0)) for _ in range(9)]))')
blocks=0 commands=0
# Changed settings wait for two seconds, not for minutes.
export ZONEWARD_TEST_DAY_MS=1152000 ZONEWARD_API=off

on() { device=$1; export ZONEWARD_HOME=$PWD/homes/$1 XDG_STATE_HOME=$PWD/homes/$1.notes; }

# The page's next block, with this test's names and places. The options in $1 stand for a person's answers.
next_block() {
    awk -v n=$((blocks + 1)) '/^```sh/ { seen++; is_in = 1; next } /^```/ { is_in = 0 } is_in && seen == n' \
        "$tests/../../../docs/getting-started/home-server.md" |
        sed -E "s/^sudo //; s,/(srv|mnt)/,$PWD/\1/,g; s/cloud/$NAME/g; s/1TiB/1GiB/; s/:5432/:$DB/; 1s/\$/ ${1:-}/
            s,systemctl (start|stop) smbd,echo \1-$device >>$PWD/events,g"
}
take() { lines=$(next_block "${2:-}"); grep -qF -e "$1" <<<"$lines"; blocks=$((blocks + 1)) commands=$((commands + $(wc -l <<<"$lines"))); }
types() { take "$@"; eval "$lines"; }

service() {
    local api=$API listen=$LISTEN store=$STORE s3=$S3
    [ "$device" = nas ] || api=$API2 listen=$LISTEN2 store=$STORE2 s3=$S32
    zoneward up --no-discovery --listen "127.0.0.1:$listen" --api "127.0.0.1:$api" --store-api "127.0.0.1:$s3" \
        --store-listen "127.0.0.1:$store" >>"$device.log" 2>&1 &
    daemon[$device]=$!
    till web -f "http://127.0.0.1:$api/readyz"
}
# The invite on nas, and the next block on attic.
let_in() {
    rm -f code
    on nas
    take 'node invite'
    eval "$lines" >code &
    local invite=$!
    till grep -q zw1- code
    on attic
    types join <code
    wait $invite
    service
}

CONSOLE=http://127.0.0.1:$API
web() { curl -sL --noproxy '*' -b jar -c jar "$@"; }
# post PAGE FIELD=VALUE…
post() {
    local field fields=()
    for field in "${@:2}"; do fields+=(--data-urlencode "$field"); done
    web -f -H "Origin: $CONSOLE" -H 'Sec-Fetch-Site: same-origin' "${fields[@]}" "$CONSOLE/$1"
}
add_person() { post people/new "name=$1" "role=$2" "password=$PASSWORD" "again=$PASSWORD" days= "${@:3}" >/dev/null; }
s3() {
    curl -sf --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 -u "$(jq -r '.access_key_id + ":" + .secret_access_key' photos.json)" \
        -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "${@:2}" "http://127.0.0.1:$S3/photos/$1"
}
app() { docker exec -e PGPASSWORD=secret "$NAME-app" psql -XAtq -U postgres -h db "$@"; }
status() { zoneward --json status | jq -e "$1"; }

install_application() {
    mkdir -p image/usr/bin image/data "srv/$NAME/uploads"
    chown postgres image/data
    ln -s "$BIN/psql" image/usr/bin
    image "$BIN"/{initdb,postgres,psql} "$BIN"/../lib/{plpgsql,dict_snowball}.so "$(pg_config --sharedir)" /usr/share/zoneinfo/{UTC,GMT}
    echo secret | install -m 600 -o postgres /dev/stdin "srv/$NAME/password"
    echo GREETING=hello >"srv/$NAME/.env"
    cat >"srv/$NAME/docker-compose.yml" <<END
version: "3"
services:
  db:
    image: $NAME
    ports: ["127.0.0.1:$DB:5432"]
    secrets: [password]
    user: postgres
    environment: ["PATH=$BIN:/bin"]
    volumes: ["data:/data"]
    stop_signal: SIGINT
    command: [sh, -c, '[ -e /data/pg ] || { initdb -N -D /data/pg --wal-segsize=1 --pwfile /run/secrets/password;
      for what in all replication; do echo host \$\$what all all scram-sha-256 >>/data/pg/pg_hba.conf; done; };
      exec postgres -D /data/pg -F -h 0.0.0.0 -c max_slot_wal_keep_size=1GB']
  app:
    image: $NAME
    container_name: $NAME-app
    depends_on: [db]
    environment: ["GREETING=\${GREETING}"]
    volumes: ["./uploads:/uploads"]
    command: [sh, -c, 'trap exit TERM; while :; do usleep 100000; done']
volumes: {data: {}}
secrets: {password: {file: ./password}}
END
    (cd "srv/$NAME" && compose up -d)
    till app -c 'create database shop'
    app shop -c "create table orders as select 1 as id, 'first' as note"
    echo invoice >"srv/$NAME/uploads/1.pdf"
}

# Docker's socket and volumes stay in sight beside a libvirt of this test's own.
volumes=$(docker info -f '{{.DockerRootDir}}')
mkdir -p "libvirt$volumes" libvirt/run
touch docker.sock
mount --bind /run/docker.sock docker.sock
mount --bind "$volumes" m
own_libvirt
export DOCKER_HOST=unix://$PWD/docker.sock
mount --bind m "$volumes"

mkdir -p srv/files mnt/{usb,friend}
echo 'Dear Bo' >srv/files/letter
install_application
head -c 3M /dev/urandom >vda
qemu-img convert -f raw -O qcow2 vda web.qcow2
define web 32 ''
virsh start web

on nas
hostname nas
types init
words=$(grep -oP '</span>\K[a-z]+(?=</li>)' homes/nas/recovery-kit.html | xargs)
service
types 'source add'
let_in
types 'mirror add'
on nas
types 'bucket add'
till s3 lake.jpg -X PUT --data-binary lake
zoneward backup

# All of this is newer than the last backup.
post login "secret=$(zoneward ui | grep -m1 -oP 'code=\K\S+')" >/dev/null
add_person Ann owner
add_person Bo member "source=$(zoneward --json source ls | jq -r '.sources[] | select(.path | endswith("/files")).id')"
zoneward schedule set weekly --cron '0 3 * * 0'
add_person Granny viewer
app shop -c "insert into orders values (2, 'last')"
echo 'Dear Ann' >srv/files/answer
now=$(date -u -d '1 second' +%FT%TZ)
till status "[.continuous[] | .covered_until > \"$now\" and .unsent_since == null] == [true, true]"
is_on_the_share() (
    on drill
    rm -rf homes/drill
    ZONEWARD_PASSPHRASE=$words zoneward recover --target mnt/friend/backup --only-this-target --state-only --as nas
    grep Granny homes/drill/secrets/console.json && zoneward cat latest "$PWD/srv/files/answer"
)
pause=2 till is_on_the_share

write_down() { zoneward --with-owner-key config export >"$1" && grep start-attic "$1"; }
pause=2 till write_down zone.toml

echo 'The fire'
uuid=$(virsh domuuid web)
kill -KILL "${daemon[@]}"
pkill -KILL -x garage || true
wait "${daemon[@]}" || true
(cd "srv/$NAME" && compose down --volumes)
virsh destroy web
virsh undefine web
rm -rf homes srv mnt/usb/backup web.qcow2 events jar
export ZONEWARD_PASSPHRASE=$words
commands=0

on nas
types recover '--as nas --yes' >recovered 2>&1 || { cat recovered; false; }
cat recovered
not grep 'working normally again' recovered
grep -F "echo start-nas" recovered
service
same "$(status '[.troubles[] | select(.kind == "not-back").facts.part]' | jq -c)" '["bucket","device","target"]'
let_in
on nas
types 'recover --rest'
same "$(next_block)" ''
echo "commands after the fire: $commands, and $((commands + 2)) where no service starts the daemons"

same "$(app shop -c 'select note from orders order by id desc limit 1')" last
# shellcheck disable=SC2016 # The container's shell reads it.
same "$(docker exec "$NAME-app" sh -c 'echo $GREETING $(cat /uploads/1.pdf)')" 'hello invoice'
same "$(cat srv/files/{letter,answer} | xargs)" 'Dear Bo Dear Ann'
same "$(virsh domstate web) $(virsh domuuid web)" "running $uuid"
qemu-img compare -U -F raw "$(virsh domblklist web | awk '$1 == "vda" { print $2 }')" vda
same "$(s3 lake.jpg)" lake
zoneward schedule ls | grep weekly
post login name=Bo "secret=$PASSWORD" | grep -F "$PWD/srv/files" >/dev/null
till grep -x start-nas events
echo 'Dear Granny' >srv/files/card
zoneward backup "$PWD/srv/files"
till cmp srv/{files,copy}/card
grep -F "echo start-attic" -r homes/attic
for name in nas attic; do
    on $name
    till status '.not_back == []'
    same "$(status '[.troubles[] | select(.severity == "error" or .kind == "source-refused").key]' | jq -c)" '[]'
done

echo 'The same server in a new zone, from one file'
kill -KILL "${daemon[@]}"
pkill -KILL -x garage || true
wait "${daemon[@]}" || true
rm -rf homes mnt/friend/backup srv/{copy,copy.zoneward,store,attic-store}
export ZONEWARD_PASSPHRASE='a new zone, from one file'
cat zone.toml
on nas
zoneward config apply --init zone.toml
service
rm code
zoneward node invite --name attic >code &
invite=$!
till grep -q zw1- code
on attic
zoneward join <code
wait $invite
service
zoneward config apply zone.toml
{ printf '\xef\xbb\xbf' && sed -E 's/$/\r/; s/"(nas|attic|owner|member|1GiB)"/\U&/; s,"(docker|vm|postgres|dfs|file)://,\U&,' zone.toml; } >saved.toml
for name in attic nas; do
    on $name
    for file in zone.toml saved.toml; do zoneward config diff --remove $file; done
done
pause=2 till write_down again.toml
diff zone.toml again.toml
zoneward backup
