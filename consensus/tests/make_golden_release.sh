#!/bin/bash
# make_golden_release.sh PROGRAM DIR: has a released program live through a short story, and keeps the state of its
# first node, with the log from its first entry, as DIR/zone.redb. Run it once for each release.
set -euo pipefail
program=$(realpath "$1") out=$2
[ ! -e "$out" ] || { echo "$out exists, and golden files never change" >&2; exit 1; }
work=$(mktemp -d /tmp/zoneward-golden.XXXXXX)
declare -A daemons
trap 'kill "${daemons[@]}" 2>/dev/null || true; wait; rm -rf "$work"' EXIT
export ZONEWARD_PASSPHRASE='correct horse battery staple' ZONEWARD_NO_DISCOVERY=1 XDG_STATE_HOME=$work/state

on() { "$program" --home "$work/home$1" --quiet "${@:2}"; }
z() { on 1 "$@" >/dev/null; }
soon() {
  for _ in {1..300}; do
    if "$@" >/dev/null 2>&1; then return; fi
    sleep 0.2
  done
  "$@"
}
up() {
  "$program" --home "$work/home$1" up --listen "127.0.0.$1:27541" --api off >"$work/log$1" 2>&1 &
  daemons[$1]=$!
  soon test -s "$work/log$1"
}
down() { kill "-$2" "${daemons[$1]}"; wait "${daemons[$1]}" || true; unset "daemons[$1]"; }
join() {
  on 1 node invite --name "node$1" "${@:2}" >"$work/code$1" &
  soon test -s "$work/code$1"
  on "$1" join "$(head -1 "$work/code$1")" >/dev/null
  up "$1"
}
change() { head -c 300000 /dev/urandom >"$work/$1/$2"; }

# One node without a daemon.
mkdir "$work"/{papers,letters,share}
for folder in papers letters share; do change "$folder" first; done
z init --target "$work/one" --target "$work/two" --sector-min 1MiB
z node rename "$(hostname)" node1
z backup "$work/papers" --priority 10 --tag first
z source add "$work/letters" --write-only --exclude '*.tmp' --after true
for n in 1 2 3; do change papers first; change letters "$n"; z backup; done
z backup --full
z tag 2 --add kept
z check --read-data --with-owner-key
z forget 3 --apply --owner
z undelete 3
z forget 1 3 --apply --now --owner
z prune --apply
z backup --synthetic
z retention set --keep-last 30 --grace 30d
z user add ann --source "$work/papers" --max-priority 20
z user key ann --kit "$work/ann.html"
z user add bob
z user rm bob
z token create --label monitor
z schedule set weekly --cron '0 3 1 1 *' --kind full --time-zone Europe/Berlin
z schedule remove daily
z schedule conditions --battery run
z schedule audits --every 3d
z schedule limit --window 08:00-18:00 --upload 100MiB
z target add "$work/three" --name spare
z target set spare --quota 1GiB
z backup
z target evacuate spare
z target remove spare
z key rotate

# Three nodes. One dies and is taken out.
up 1
join 2
join 3
z dfs map media "$work/share"
z source add dfs://media
z backup
down 3 KILL
change share second
soon z node mark-faulty node3
z backup
z node remove node3
z source remove "$work/letters"
z backup

# Feature levels 3 and 4.
soon z zone upgrade
z retention set --prune auto --keep-moments 3d
z node set node2 --domain parents
z target set first --swap-every 7d
z target set first --swap-every ''
z source add stream://numbers --command 'seq 1000'
z source set "$work/papers" --expect-every 2d
z source set "$work/papers" --continuous
z backup
change papers moment
soon z cat "latest:$work/papers/moment" --at now
z backup
on 2 mirror add "$work/papers" --to "$work/mirror" >/dev/null
on 2 mirror update >/dev/null
z mirror switch "$work/papers" --to node2

# Feature level 5.
z pause 1h
z resume
z schedule limit --window 18:00-23:00 --download 100MiB
z retention set --keep-last 20 --owner

# Feature level 6.
mkdir "$work/notes"
change notes first
change notes secret
z source add "$work/notes" --exclude-larger-than 1MiB
z retention set --source "$work/notes" --keep-last 5
for n in 1 2 3; do change notes "$n"; z backup "$work/notes"; done
seq=$(on 1 --json checkpoints | jq '[.checkpoints[].seq] | max - 1')
z forget "$seq" --source "$work/notes" --apply --owner
z undelete "$seq" --source "$work/notes"
mv "$work/notes" "$work/moved"
z source move "$work/notes" "$work/moved"
rm "$work/moved/secret"
z erase "$work/moved/secret" --apply --now --with-owner-key
z prune --unreferenced --apply
z backup "$work/moved"
down 2 TERM
down 1 TERM
mkdir -p "$out"
install -m 644 "$work/home1/zone.redb" "$out/"
