#!/bin/bash
# check.sh PROGRAM stopped|killed commands|daemons|recover <ARCHIVE.tar.xz: checks that a program loses nothing of a zone that
# make.sh has frozen.
#
#   commands   opens a zone of one node without a daemon
#   daemons    starts the daemons of all nodes, and runs `zone upgrade` if they ask for it
#   recover    has only the target, as the release left it
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
enter_namespaces "$(realpath "$1")" "$2" "$3"
state=$2 mode=$3
tar -xJp --strip-components=1 "$state"
mapfile -t nodes < <(printf '%s\n' home? | cut -c5)
last=${nodes[-1]}

# restores NODE CHECKPOINT SOURCE DESCRIPTION [OPTION…]
restores() {
  rm -rf /mnt/out
  on "$1" restore "$2:/mnt/zone/$3" --to /mnt/out --verify "${@:5}" && describe /mnt/out | diff "$4" -
}

# restores_old_checkpoints NODE
restores_old_checkpoints() {
  local file seq source
  for file in expected/checkpoint-*; do
    IFS=- read -r _ seq source <<<"$file"
    restores "$1" "$seq" "$source" "$file"
  done
}

has_the_setting() { on "$1" retention show | grep -w 7654; }

has_newest_level() { on "$1" --json up --check | jq -e '.feature_level == 7'; }

# Recovers the zone on a new node, which gets the number 9.
recover() {
  rm -rf home? papers notes laptop interrupted
  # 3 means that there were warnings, such as one about an offline backup.
  ZONEWARD_PASSPHRASE=$(<words) on 9 recover --target /mnt/zone/target --to /mnt/recovered --verify || [ $? = 3 ]
  restores_old_checkpoints 9
  has_newest_level 9
}

# recovered SOURCE DESCRIPTION
recovered() { describe "/mnt/recovered/mnt/zone/$1" | diff "$2" -; }

if [ "$mode" = recover ]; then
  recover
  recovered papers expected/checkpoint-2-papers
  if [ -e expected/journal ]; then recovered notes expected/journal; fi
  if [ -e expected/offline ]; then recovered laptop expected/offline; fi
  exit
fi

# The sources would let a daemon store again what the journal or the offline backup has, and so hide a loss.
for source in notes laptop; do echo 'changed since' >$source/file; done

if [ "$mode" = commands ]; then
  # Opening a store changes only the bookkeeping of redb. A migration would write the zone's record with another level.
  stored_levels() { grep -ao '"feature_level":[0-9]' home1/zone.redb | sort -u; }
  stored_levels >/mnt/levels
  for command in status checkpoints 'ls latest' 'up --check'; do
    # shellcheck disable=SC2086
    on 1 $command >/dev/null || [ $? = 3 ]
  done
  stored_levels | diff /mnt/levels -
else
  up "${nodes[@]}"
  if has_problem "$last" upgrade-needed; then
    [ "$last" != 1 ]
    restores_old_checkpoints "$last"
    on "$last" zone upgrade
  fi
  for node in "${nodes[@]}"; do soon has_newest_level "$node"; done
fi
for node in "${nodes[@]}"; do
  if [ "$state" = killed ]; then soon has_the_setting "$node"; fi
  restores_old_checkpoints "$node"
done
if [ -e expected/journal ]; then restores 1 latest notes expected/earlier --at "$(<expected/earlier.time)"; fi
if [ -e expected/offline ]; then soon restores 1 latest laptop expected/offline; fi

echo 'written by the new program' >papers/new
for source in papers interrupted laptop; do
  if [ $source = laptop ]; then node=$last; else node=1; fi
  on "$node" backup /mnt/zone/$source
  describe $source >/mnt/$source.now
  soon restores 1 latest $source /mnt/$source.now
done
has_newest_level 1
on 1 check --read-data

if [ "$mode" = daemons ]; then down TERM "${nodes[@]}"; fi
recover
for source in papers interrupted laptop; do recovered $source /mnt/$source.now; done
if [ "$state" = killed ]; then has_the_setting 9; fi
