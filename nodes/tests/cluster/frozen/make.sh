#!/bin/bash
# make.sh PROGRAM NODES >ARCHIVE.tar.xz: has a released program make a zone of 1 or 3 nodes, and freezes it twice. Run it
# once for each release.
#
# The archive has the folders `stopped` and `killed`. Each holds the state directories (`homeN`), the target, the sources,
# the 24 words and `expected`, which has a description of each tree that check.sh must be able to restore:
#
#   checkpoint-SEQ-SOURCE   a source in a finished backup
#   journal                 the source `notes`, with a change that only its journal has (from 0.3.0 on)
#   earlier                 the same source at the point in time that `earlier.time` names
#   offline                 the source `laptop`, in an offline backup of node 3 that is not adopted yet (from 0.3.0 on)
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
enter_namespaces "$(realpath "$1")" "$2"
exec 3>&1 >&2
mapfile -t nodes < <(seq "$2")
last=${nodes[-1]}
has_journals=$(zoneward source add --help | grep -c -e --continuous || true)

# back_up NODE SOURCE
back_up() {
  on "$1" backup "/mnt/zone/$2"
  describe "$2" >"expected/checkpoint-$(on "$1" --json checkpoints | jq '[.checkpoints[].seq] | max')-$2"
}

join() {
  on 1 node invite --name "node$1" >"/mnt/code$1" &
  soon test -s "/mnt/code$1"
  on "$1" join "$(head -1 "/mnt/code$1")"
  wait $!
  up "$1"
}

# The sockets are left out, because tar cannot store them.
freeze() {
  cp -a /mnt/zone "/mnt/$1"
  find "/mnt/$1" -type s -delete
}

mkdir -p expected papers/{empty,'sub folder'} notes laptop interrupted
seq 1000 >papers/letter.txt
seq 500000 | tr -d 0-8 >papers/nines
yes 'A file that is cut into chunks.' | head -c 3000000 >papers/large || true
truncate -s 5M papers/sparse
echo end >>papers/sparse
echo private >'papers/sub folder/名字'
chmod 600 'papers/sub folder/名字'
ln papers/letter.txt papers/second-name
ln -s letter.txt papers/link
touch papers/nothing
for source in notes laptop interrupted; do echo first >$source/file; done

on 1 init --target /mnt/zone/target --sector-min 1MiB --kit /mnt/kit.html
grep -oP '</span>\K[a-z]+(?=</li>)' /mnt/kit.html | xargs >words
# No backup may begin by itself, however much later the zone is opened.
on 1 schedule remove daily
back_up 1 papers
up 1
for node in "${nodes[@]:1}"; do join "$node"; done
seq 7 >>papers/letter.txt
rm papers/nothing
back_up 1 papers
back_up "$last" laptop
down TERM "${nodes[@]}"
freeze stopped

up "${nodes[@]}"
if ((has_journals)); then
  soon on 1 source add /mnt/zone/notes --continuous
  back_up 1 notes
fi
soon on 1 source add /mnt/zone/interrupted --after 'if [ -e /mnt/hold ]; then touch /mnt/held; sleep 600; fi'
if ((has_journals)); then
  journal_has() { on 1 cat latest:/mnt/zone/notes/file --at now | grep -q "$1"; }
  echo 'an earlier change' >notes/file
  soon journal_has earlier
  describe notes >expected/earlier
  date +%FT%T.%3N%:z >expected/earlier.time
  sleep 1
  echo 'the last change' >notes/file
  soon journal_has last
  describe notes >expected/journal
  # Time for the target to get it too.
  sleep 5
fi
touch /mnt/hold
on 1 backup /mnt/zone/interrupted >/dev/null 2>&1 &
soon test -e /mnt/held
# An applied entry reaches the disk only with the next one. So this setting is acknowledged, and only in the log.
# With the passphrase, a further entry would follow.
(unset ZONEWARD_PASSPHRASE; on 1 retention set --keep-last 7654 </dev/null)
if ((has_journals && last == 3)); then
  down KILL 1 2
  echo 'only in an offline backup' >laptop/file
  describe laptop >expected/offline
  backs_up_offline() { on 3 backup /mnt/zone/laptop || [ $? = 3 ]; }
  soon backs_up_offline
  test -e home3/side.redb
  down KILL 3
else
  down KILL "${nodes[@]}"
fi
freeze killed
tar -C /mnt --sort=name --numeric-owner --format=posix --pax-option=delete=atime,delete=ctime -cS stopped killed | xz -9e >&3
