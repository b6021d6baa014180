#!/bin/bash
# Times the first and second backup of another computer beside `rclone sync`, and compares what both got with what lies there.
# usage: remote_speed.sh PROGRAM smb|sftp [FILES MIB]    Needs root, Samba, OpenSSH, rclone, jq and GNU time.
# shellcheck source=/dev/null
set -euo pipefail
[[ $# = [24] ]] || { sed -n 3p "$0" >&2 && exit 2; }
if [ $$ != 1 ]; then
  # The server and its ports end with these namespaces.
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  chmod 755 "$work"
  unshare --net --pid --kill-child --mount-proc --wd "$work" bash "$(realpath "$0")" "$(realpath "$1")" "${@:2}"
  exit
fi
program=$1 kind=$2 files=${3:-100000} mib=${4:-2048} reach=$(dirname "$0")/../../nodes/tests/workloads/reach
export PASSWORD=secret ZONEWARD_HOME=$PWD/home ZONEWARD_PASSPHRASE='another computer' XDG_STATE_HOME=$PWD/user PATH=$PATH:/usr/sbin
till() { local _; for _ in {1..300}; do "$@" 2>/dev/null && return; sleep 0.1; done; return 1; }
. "$reach/servers.sh"
ip link set lo up

mkdir -p live/large
head -c "${mib}M" /dev/urandom | split -b 256M - live/large/
for ((folder = 0; folder < files / 100; folder++)); do
  mkdir -p "live/small/$((folder / 30))/$folder"
  head -c 400000 /dev/urandom | split -b 4000 - "live/small/$((folder / 30))/$folder/"
done
find live -exec touch -d 2024-05-01 {} +
# rclone refuses the unsigned interim answers to reads in the background.
"serve_$kind" 4001 'aio read size = 0'
python3 -S "$reach/relay.py" 4000 4001 --delay-ms 5 >/dev/null 2>&1 &
till answers 4000

timed() {
  command time -o took -f "%e s, %U + %S s of CPU, %M KiB" "${@:2}"
  echo "$1: $(cat took)"
}
for line in loopback:4001 '5 ms:4000'; do
  port=${line#*:}
  if [ "$kind" = smb ]; then
    from=127.0.0.1:$port/Users remote=it:Users
    printf '%s\n' '[it]' 'type = smb' 'host = 127.0.0.1' "port = $port" 'user = root' "pass = $(rclone obscure - <<<"$PASSWORD")"
  else
    from=127.0.0.1:$port$PWD/live remote=it:$PWD/live
    printf '%s\n' '[it]' 'type = sftp' 'host = 127.0.0.1' "port = $port" 'user = root' "key_file = $PWD/ssh/user" 'shell_type = none'
  fi >rclone.conf
  "$program" -q init --target target
  "$program" -q source add "$kind://it" --from "$from" --credentials-file login.json
  for round in first second; do
    timed "$kind, ${line%:*}, $round, zoneward" "$program" -q backup
    timed "$kind, ${line%:*}, $round, rclone" rclone sync -q "$remote" copy --transfers 32 --checkers 32
  done
  "$program" -q restore "latest:$kind://it" --to restored
  diff -r live copy
  diff -r live restored
  rm -rf home user target copy restored
done
