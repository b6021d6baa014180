# shellcheck shell=bash
# What the checks in the container share. Sourced by them.
set -euo pipefail
export ZONEWARD_PASSPHRASE=units ZONEWARD_TARGET_DATA=/srv/zones
test=/opt/test
# shellcheck disable=SC2034 # Those who source this use it.
home=/var/lib/zoneward

say() { printf '%4s s  %s\n' "$SECONDS" "$1"; }
fail() { # WHAT
  journalctl --no-pager --output=short-monotonic --lines=40 _COMM=zoneward + _COMM=systemd UNIT=zoneward-backup.service \
    + _SYSTEMD_USER_UNIT=zoneward.service + USER_UNIT=zoneward.service || true
  echo "FAILED: $1"
  exit 1
}
expect() { # WHAT COMMAND…
  local what=$1 code=0
  shift
  "$@" >/tmp/said 2>&1 || code=$?
  if [ "$code" != 0 ]; then fail "$what: exit $code: $(cat /tmp/said)"; fi
}
wait_for() { # WHAT COMMAND…
  # Enough for a slow machine that is busy too.
  local until=$((SECONDS + 300)) what=$1
  shift
  until "$@"; do
    if [ "$SECONDS" -ge "$until" ]; then fail "$what: not within the time"; fi
    sleep 0.1
  done
}

# Everything that a restore has to bring back, as text.
tree() { # FOLDER
  cd "$1"
  find . -printf '%p %y %m %U:%G %T@ %l\n' | sort
  find . -type f -print0 | sort -z | xargs -0 sha256sum
  find . ! -type l -print0 | sort -z | xargs -0 getfattr --dump --match=-
}
same() { # WHAT FOLDER RESTORED
  (tree "$2") >/tmp/there
  (tree "$3") >/tmp/restored
  diff /tmp/there /tmp/restored || fail "$1: $2 is not what was restored"
}

# Calls COMMAND NAME URL [OPTION…] for each kind of target on the network.
each_on_network() { # FOLDER COMMAND
  "$2" S3 "s3+http://127.0.0.1:9000/backups/$1" --credentials-file "$test/s3.json"
  "$2" WebDAV "webdav+http://127.0.0.1:8080/$1" --credentials-file "$test/webdav.json"
  "$2" SFTP "$(cat "$test/sftp.url")/$1" --credentials-file "$test/sftp.json"
  "$2" "a target server" "$(cat "$test/server.url")" --credentials-file "$test/server.json"
}

# The commands in one of the blocks of deploy/README.md.
block() { # NUMBER
  awk -v n="$1" '/^```$/ { on = 0 } on; /^```sh/ { on = ++seen == n }' "$test/deploy/README.md"
}

# Runs what a user types who has a session.
as() { # USER COMMAND…
  local user=$1
  shift
  setpriv --reuid="$user" --regid="$user" --init-groups --reset-env env XDG_RUNTIME_DIR="/run/user/$(id -u "$user")" \
    ZONEWARD_PASSPHRASE="$ZONEWARD_PASSPHRASE" "$@"
}
