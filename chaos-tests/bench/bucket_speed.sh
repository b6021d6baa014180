#!/bin/bash
# Times the first and second backup of a bucket beside `rclone sync`, and compares what both got with what was sent.
# usage: bucket_speed.sh PROGRAM OBJECTS BYTES_EACH    Needs root, garage, rclone, curl and GNU time.
set -euo pipefail
[ $# = 3 ] || { sed -n 3p "$0" >&2 && exit 2; }
if [ $$ != 1 ]; then
  # The server and its ports end with these namespaces.
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  unshare --net --pid --kill-child --mount-proc --wd "$work" bash "$(realpath "$0")" "$(realpath "$1")" "$2" "$3"
  exit
fi
program=$1 objects=$2 bytes=$3 id=GK$(printf %024d 1) secret=$(printf %064d 2)
ip link set lo up
umask 077
cat >garage.toml <<END
metadata_dir = "meta"
data_dir = "data"
db_engine = "lmdb"
replication_factor = 1
compression_level = "none"
rpc_bind_addr = "127.0.0.1:3901"
rpc_public_addr = "127.0.0.1:3901"
rpc_secret = "$secret"
[s3_api]
s3_region = "us-east-1"
api_bind_addr = "127.0.0.1:3900"
END
printf '%s\n' '[s3]' 'type = s3' 'provider = Other' 'endpoint = http://127.0.0.1:3900' "access_key_id = $id" "secret_access_key = $secret" >rclone.conf
echo "{\"access_key_id\": \"$id\", \"secret_access_key\": \"$secret\"}" >keys.json
export GARAGE_CONFIG_FILE=garage.toml RUST_LOG=error RCLONE_CONFIG=rclone.conf
export ZONEWARD_HOME=$PWD/home ZONEWARD_PASSPHRASE='many objects' XDG_STATE_HOME=$PWD/user
garage server &
server=$!
timeout 60 sh -c 'until garage status; do sleep .2; done' >/dev/null 2>&1
{
  garage layout assign "$(garage node id -q | cut -c1-16)" -z here -c 100G
  garage layout apply --version 1
  garage bucket create photos
  garage key import --yes "$id" "$secret"
  garage bucket allow --read --write photos --key "$id"
} >/dev/null
mkdir made
head -c $((objects * bytes)) /dev/urandom | split -b "$bytes" -a 7 -d - made/
curl -sSf --no-progress-meter --noproxy '*' --fail-early --parallel --parallel-max 8 --aws-sigv4 aws:amz:us-east-1:s3 -u "$id:$secret" \
  -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' -T "made/[0000000-$(printf %07d $((objects - 1)))]" http://127.0.0.1:3900/photos/
"$program" -q init --target target
"$program" -q dfs map photos s3+http://127.0.0.1:3900/photos --credentials-file keys.json

ticks() { awk '{print $14 + $15}' "/proc/$server/stat"; }
timed() {
  local before
  before=$(ticks)
  command time -o took -f "%e s, %U + %S s of CPU, %M KiB" "${@:2}"
  echo "$1: $(cat took); server $((($(ticks) - before) / $(getconf CLK_TCK))) s of CPU; load $(cut -d' ' -f1 /proc/loadavg)"
}
for round in first second; do
  timed "$round, zoneward" "$program" -q backup dfs://photos
  # Without these options rclone asks for each object's time, and fetches only four at once.
  timed "$round, rclone" rclone sync -q s3:photos copy --use-server-modtime --transfers 32
done
diff -r made copy
rm -r copy data
"$program" -q restore latest:dfs://photos --to restored
diff -r made restored
