#!/bin/bash
# Measures the backups of a busy PostgreSQL server beside pg_dump alone and restic. Needs root, GNU time, and PostgreSQL's
# programs and restic in PATH.
# usage: chaos-tests/bench/nights.sh PROGRAM FOLDER [SCALE [SECONDS]]    A scale of 137 is 2 GiB. SECONDS of load lie between two nights.
# With FILLED=1, each row gets 32 hex digits. Those of pgbench have only blanks, and compress far better than real rows.
set -euo pipefail
program=$(realpath "$1") work=$(realpath "$(mktemp -d -p "$2")") scale=${3:-137} day=${4:-60}
export ZONEWARD_HOME=$work/home ZONEWARD_PASSPHRASE="a passphrase for some nights" PGHOST=$work/pg PGUSER=postgres
export RESTIC_REPOSITORY=$work/restic RESTIC_PASSWORD=$ZONEWARD_PASSPHRASE RESTIC_CACHE_DIR=$work/cache
server() { setpriv --reuid postgres --regid postgres --clear-groups "$@" -D "$work/pg/data" >/dev/null; }
trap 'jobs -p | xargs -r kill; server pg_ctl -m immediate stop; rm -rf "$work"' EXIT
cd "$work"
chmod 755 .
install -d -o postgres pg
server initdb -A trust
server pg_ctl start -l pg/log -o "-k $work/pg -h ''"
pgbench -iq -s "$scale" 2>/dev/null
[ -z "${FILLED:-}" ] || psql -Xqc 'alter table pgbench_accounts alter filler type char(84) using md5(aid::text)' -c vacuum -c checkpoint
psql -XAtc 'select pg_size_pretty(pg_database_size(current_database()))'
"$program" -q init --target target >/dev/null
"$program" -q source add postgres://main --from "$work/pg" --auto-drill=no
restic -q init
pgbench -n -R 100 -T 86400 >/dev/null 2>&1 &

stored() { du -sbc target restic | tail -1 | cut -f1; }
measure() {
  local before
  before=$(stored)
  /usr/bin/time -o usage -f '%e s, %U + %S s of CPU, %M KiB of memory' "${@:2}" >/dev/null
  echo "night $night, $1: $(<usage), $((($(stored) - before) >> 10)) KiB stored"
}
for night in 1 2 3; do
  ((night == 1)) || sleep "$day"
  echo "night $night: $(psql -XAtc 'select count(*) from pgbench_history') transactions so far"
  measure pg_dump pg_dump -Fc -Z0
  measure "pg_dump into a pipe" sh -c 'pg_dump -Fc -Z0 | cat'
  measure zoneward "$program" -q backup
  measure restic restic -q backup --stdin-from-command -- pg_dump -Fc -Z0
done
