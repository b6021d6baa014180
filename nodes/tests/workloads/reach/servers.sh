# shellcheck shell=bash disable=SC2154 # The caller sets PASSWORD.
# Samba stands in for Windows, OpenSSH for macOS, and Apache for a cloud drive. Each shows the folder `live`.
# Each reads it as a user without privileges. The first two also listen at the address `lan`, if that is set.

answers() { (: <"/dev/tcp/127.0.0.1/$1"); }
free_port() { python3 -Sc 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])'; }
# in_background NAME PORT COMMAND…: NAME.pid has its process group.
in_background() {
    setsid "${@:3}" >"$1.log" 2>&1 </dev/null &
    echo $! >"$1.pid"
    till answers "$2"
}
end_server() { kill -- "-$(<"$1.pid")"; }

# serve_smb PORT [SETTING…]: `login.json` has the credentials.
serve_smb() {
    mkdir -p samba live
    {
        printf '%s\n' '[global]' "smb ports = $1" "interfaces = 127.0.0.1 ${lan:-}" 'bind interfaces only = yes' 'server signing = mandatory' \
            'map to guest = bad user' 'load printers = no' 'disable netbios = yes' 'mangled names = no' 'strict locking = yes' \
            "log file = $PWD/samba/log" "ncalrpc dir = $PWD/samba/rpc"
        for what in 'private dir' {lock,state,cache,pid}' directory'; do echo "$what = $PWD/samba"; done
        printf '%s\n' '[Users]' "path = $PWD/live" 'force user = nobody' 'read only = no' "${@:2}"
    } >samba/smb.conf
    printf '%s\n' "$PASSWORD" "$PASSWORD" | smbpasswd -c samba/smb.conf -sa root >/dev/null
    (umask 077; jq -n '{user: "root", password: env.PASSWORD}' >login.json)
    in_background smb "$1" smbd --foreground --no-process-group -s "$PWD/samba/smb.conf"
}

# serve_sftp PORT: `login.json` has the credentials.
serve_sftp() {
    mkdir -p ssh live /run/sshd
    for key in host user; do [ -e ssh/$key ] || ssh-keygen -q -t ed25519 -N '' -f ssh/$key; done
    cp ssh/user.pub ssh/authorized_keys
    printf '%s\n' "ListenAddress 127.0.0.1:$1" "${lan:+ListenAddress $lan:$1}" "HostKey $PWD/ssh/host" "AuthorizedKeysFile $PWD/ssh/authorized_keys" 'PidFile none' \
        'StrictModes no' 'UsePAM no' 'MaxStartups 100' 'PermitRootLogin prohibit-password' \
        "Subsystem sftp $(command -v setpriv) --reuid=65534 --regid=65534 --clear-groups /usr/lib/openssh/sftp-server" >ssh/conf
    (umask 077; jq -n --rawfile host ssh/host.pub --rawfile key ssh/user '{user: "root", host_key: $host, private_key: $key}' >login.json)
    in_background sftp "$1" "$(command -v sshd)" -Def "$PWD/ssh/conf"
}

# serve_webdav PORT [PORT OF THE REMOTE]: rclone knows it as `drive:`.
serve_webdav() {
    mkdir -p live
    printf '%s\n' '[drive]' 'type = webdav' "url = http://127.0.0.1:${2:-$1}" 'pacer_min_sleep = 1ms' >rclone.conf
    install -d -o nobody dav
    {
        printf '%s\n' "ServerRoot $PWD/dav" 'ServerName localhost' "Listen 127.0.0.1:$1" 'PidFile pid' 'ErrorLog log' 'DavLockDB lock' \
            'DefaultRuntimeDir .' "DocumentRoot $PWD/live"
        for name in mpm_event authz_core dav dav_fs; do echo "LoadModule ${name}_module /usr/lib/apache2/modules/mod_$name.so"; done
        printf '%s\n' "<Directory $PWD/live>" 'Dav On' '</Directory>' "IncludeOptional $PWD/dav-*.conf"
    } >dav/conf
    in_background webdav "$1" setpriv --reuid=65534 --regid=65534 --clear-groups apache2 -DFOREGROUND -f "$PWD/dav/conf"
}
export RCLONE_CONFIG=$PWD/rclone.conf RCLONE_LOW_LEVEL_RETRIES=2 NO_PROXY=127.0.0.1

# serve_hosted_drive NAME SETTING…: NAME.py plays a drive, which rclone knows as `drive:`.
serve_hosted_drive() {
    mkdir -p live trash src
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=drive -keyout drive.pem -out drive.pem 2>/dev/null
    printf '%s\n' '[drive]' 'token = {"access_token": "x"}' "${@:2}" >rclone.conf
    export HTTPS_PROXY=http://127.0.0.1:4003 RCLONE_NO_CHECK_CERTIFICATE=true
    in_background "$1" 4003 python3 -BS "$(dirname "${BASH_SOURCE[0]}")/$1.py"
}
serve_google() { serve_hosted_drive google 'type = drive' 'root_folder_id = id2e' 'pacer_min_sleep = 1ms'; }
serve_onedrive() { serve_hosted_drive onedrive 'type = onedrive' 'drive_id = d' 'drive_type = personal'; }
