#!/bin/bash
# idle.sh PROGRAM [SECONDS]: what three idle devices cost in a day, as requests to a bucket and as bytes between them.
# It needs root, iptables and moto_server. The default time is an hour, so that the hourly requests are in it.
set -euo pipefail
[ -n "${IDLE_INSIDE:-}" ] || IDLE_INSIDE=1 exec unshare --net bash "$0" "$@"
program=$(realpath "$1") seconds=${2:-3600} work=$(mktemp -d)
trap 'jobs -pr | xargs -r kill; wait; rm -rf "$work"' EXIT
export ZONEWARD_PASSPHRASE='a passphrase for an idle zone' ZONEWARD_NO_DISCOVERY=1 XDG_STATE_HOME=$work/user

on() { "$program" --home "$work/$1" "${@:2}"; }
soon() {
  for _ in $(seq 300); do "$@" >/dev/null 2>&1 && return; sleep 0.2; done
  echo "idle.sh: never: $*" >&2 && exit 1
}
start() {
  "$program" --home "$work/$1" --json up --listen "127.0.0.1$1:7441" --api off >"$work/$1.up" 2>"$work/$1.log" &
  soon grep -q zoneward.up "$work/$1.up"
}
has_three_votes() { [ "$(on 1 node ls | grep -cE ' (voter|leader) ')" = 3 ]; }

ip link set lo up
moto_server --host 127.0.0.1 --port 9000 >"$work/requests" 2>&1 &
soon curl -sf --noproxy '*' -X PUT http://127.0.0.1:9000/bucket
(umask 077 && echo '{"access_key_id":"a","secret_access_key":"b"}' >"$work/credentials")
on 1 init --target s3+http://127.0.0.1:9000/bucket --credentials-file "$work/credentials" >/dev/null
start 1
for node in 2 3; do
  on 1 --quiet node invite --name "n$node" >"$work/code$node" &
  soon grep -q zw1- "$work/code$node"
  on "$node" join --code-file "$work/code$node" >/dev/null
  start "$node"
done
soon has_three_votes
for node in 1 2 3; do
  mkdir "$work/source$node" && echo "$node" >"$work/source$node/file"
  on "$node" backup --quiet "$work/source$node"
done
# The leader rests after a minute without news.
sleep 90
for node in 1 2 3; do
  iptables -A INPUT -p udp -s "127.0.0.1$node"
  iptables -A INPUT -p udp -d "127.0.0.1$node"
done
before=$(wc -l <"$work/requests")
[ "$before" -gt 20 ] || { echo "idle.sh: the server logs no requests" >&2 && exit 1; }
sleep "$seconds"
echo "requests to the bucket: $((($(wc -l <"$work/requests") - before) * 86400 / seconds)) a day"
for node in 1 2 3; do
  at=127.0.0.1$node
  bytes=$(iptables -L INPUT -nvx | awk -v at="$at" 'index($0, at " ") { sum += $2 } END { print sum }')
  echo "$(on 1 node ls | grep -F "$at" | grep -oE 'leader|voter') $node: $((bytes * 86400 / seconds / 1000000)) MB a day, both ways, with IP headers"
done
