# shellcheck shell=bash
# Servers on loopback for the network's kinds of target. Sourced by machine.sh.
key_id=systemd-test
secret=not-so-secret-4Tq

listening() { # PORT WHAT LOG
  for _ in {1..1800}; do
    if (: <"/dev/tcp/127.0.0.1/$1") 2>/dev/null; then return; fi
    sleep 0.1
  done
  echo "FAILED: $2 does not start"
  cat "$3"
  exit 1
}

# The files of credentials go to CREDENTIALS.
start_servers() { # WORK CREDENTIALS
  local at=$1/servers credentials=$2
  mkdir -p "$at/dav" "$at/sftp" /run/sshd
  chown www-data "$at" "$at/dav"
  umask 077

  moto_server -H 127.0.0.1 -p 9000 >"$at/s3.log" 2>&1 &

  htpasswd -nbB -C 4 ann "$secret" >"$at/users"
  chown www-data "$at/users"
  {
    printf '%s\n' "ServerRoot $at" "ServerName localhost" "Listen 127.0.0.1:8080" "PidFile $at/pid" "ErrorLog $at/dav.log" \
      "DavLockDB $at/locks" "Mutex sem" "User www-data" "Group www-data" "DocumentRoot $at/dav"
    for name in mpm_event authn_core authz_core authz_user authn_file auth_basic dav dav_fs; do
      echo "LoadModule ${name}_module /usr/lib/apache2/modules/mod_$name.so"
    done
    printf '%s\n' "<Directory $at/dav>" "Dav On" "AuthType Basic" "AuthName test" "AuthUserFile $at/users" \
      "Require valid-user" "</Directory>"
  } >"$at/apache.conf"
  apache2 -DFOREGROUND -f "$at/apache.conf" >"$at/dav.log" 2>&1 &

  for name in host user; do ssh-keygen -q -t ed25519 -N '' -C test -f "$at/$name"; done
  printf '%s\n' "ListenAddress 127.0.0.1:2222" "HostKey $at/host" "PidFile $at/sshd.pid" "AuthorizedKeysFile $at/user.pub" \
    "StrictModes no" "UsePAM no" "PermitRootLogin prohibit-password" "Subsystem sftp internal-sftp" >"$at/sshd.conf"
  /usr/sbin/sshd -D -e -f "$at/sshd.conf" >"$at/sftp.log" 2>&1 &

  echo "{\"access_key_id\":\"$key_id\",\"secret_access_key\":\"$secret\"}" >"$credentials/s3.json"
  echo "{\"user\":\"ann\",\"password\":\"$secret\"}" >"$credentials/webdav.json"
  # In JSON a line of the key ends so.
  echo "{\"user\":\"root\",\"host_key\":\"$(cut -d' ' -f1,2 "$at/host.pub")\",\"private_key\":\"$(sed 's/$/\\n/' "$at/user" | tr -d '\n')\"}" \
    >"$credentials/sftp.json"
  echo "sftp://127.0.0.1:2222$at/sftp" >"$credentials/sftp.url"
  umask 022
  listening 8080 apache2 "$at/dav.log"
  listening 2222 sshd "$at/sftp.log"
  listening 9000 moto_server "$at/s3.log"
  python3 -c 'import urllib.request as r; r.urlopen(r.Request("http://127.0.0.1:9000/backups", method="PUT", data=b""))'
}
