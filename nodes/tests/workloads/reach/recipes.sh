# shellcheck shell=bash disable=SC2154 # See common.sh.
# The recipes of docs/sources/recipes.md. Programs for Linux stand in for those of Windows and of phones.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"
local_paths="s|/srv/|$PWD/srv/|g"
mkdir -p srv

a_whole_windows_through_restic() {
    export RESTIC_PASSWORD=secret RESTIC_CACHE_DIR=$PWD/cache
    mkdir -p c/Users srv/windows/ann; noise 3M >c/Users/mail.pst
    # A folder stands in for the share, and only Windows has shadow copies.
    follow sources/recipes.md 'restic init' "s|\\\\\\\\nas\\\\windows\\\\ann|srv/windows/ann|; s|--use-fs-snapshot C:.|c|"
    follow sources/recipes.md 'source add /srv/windows' "$local_paths"
    zoneward -q backup
    mv c before; rm -r srv/windows
    follow sources/recipes.md 'restic restore' "$local_paths"
    diff -r before files/c
}

the_photos_of_a_phone() {
    mkdir -p srv/phones/ann; noise 1M >srv/phones/ann/1.jpg
    follow sources/recipes.md 'source add /srv/phones' "$local_paths"
    # later DAYS OPTION…: a backup so many days from now.
    later() { days_later "$1" zoneward -q backup "${@:2}"; }
    is_unfed() { days_later "$1" zoneward --json status | jq -e '.troubles | any(.kind == "source-unfed")' >/dev/null; }
    export NO_FAKE_STAT=1 DONT_FAKE_MONOTONIC=1
    zoneward -q backup
    later 6; not is_unfed 6
    # Neither an excluded file, a deletion, a new folder nor a full backup is news.
    echo half >srv/phones/ann/2.jpg.part; mkdir srv/phones/ann/new
    later 8 --full; is_unfed 8
    days_later 8 zoneward -q forget --keep-last 1 --apply --now
    later 9; is_unfed 9
    # An old photo that comes now is.
    mv srv/phones/ann/2.jpg{.part,}; touch -d 2001-01-01 srv/phones/ann/2.jpg
    later 10; not is_unfed 10
    later 18; is_unfed 18
    days_later 18 zoneward -q source set "$PWD/srv/phones/ann" --expect-every never
    not is_unfed 18
}

mail() {
    mkdir -p dovecot imap/{cur,new,tmp} srv/mail/ann
    printf 'Subject: hello\n\nthe letter\n' >imap/cur/1:2,S; chown -R nobody imap
    printf '%s\n' "base_dir = $PWD/dovecot" "state_dir = $PWD/dovecot" "log_path = $PWD/dovecot/log" 'protocols = imap' 'listen = 127.0.0.1' \
        'ssl = no' 'disable_plaintext_auth = no' "mail_location = maildir:$PWD/imap" 'first_valid_uid = 1' \
        'passdb {' 'driver = static' 'args = password=secret' '}' 'userdb {' 'driver = static' "args = uid=65534 gid=65534 home=$PWD/imap" '}' >dovecot.conf
    in_background dovecot 143 dovecot -Fc "$PWD/dovecot.conf"
    echo secret >mail-password
    block sources/recipes.md IMAPAccount | sed "$local_paths; s|/root/|$PWD/|; s/imap.example.org/127.0.0.1/; s/SSLType IMAPS/SSLType None\nAuthMechs LOGIN/" >mbsyncrc
    follow sources/recipes.md 'source add /srv/mail' "$local_paths; s|/root/|$PWD/|"
    zoneward -q backup
    zoneward -q restore "latest:$PWD/srv/mail" --to out
    grep -r 'the letter' out
    end_server dovecot; till not answers 143
    says 8 'Cannot connect' backup
}

two_houses() {
    # The other house has a network of its own, and only UDP to the WireGuard port passes the line.
    mount -t tmpfs none /run
    ip netns add other
    ip link add wan type veth peer name wan netns other
    ip address add 192.0.2.1/24 dev wan; ip link set wan up
    ip -n other address add 192.0.2.2/24 dev wan; ip -n other link set wan up; ip -n other link set lo up
    there() { ip netns exec other env ZONEWARD_HOME="$PWD/other" XDG_STATE_HOME="$PWD/notes" "$@"; }
    local keys=("$(wg genkey)" "$(wg genkey)")
    # settings OWN OTHER
    settings() {
        block sources/recipes.md '[Interface]' | sed "s|PRIVATE-KEY|${keys[$1 - 1]}|; s|PUBLIC-KEY|$(wg pubkey <<<"${keys[$2 - 1]}")|
            s/Address = .*/Address = 10.77.0.$1\/24/; s/AllowedIPs = .*/AllowedIPs = 10.77.0.$2/; s/other-house.example.org/192.0.2.$2/" | (umask 077; cat >"house$1.conf")
    }
    settings 1 2; settings 2 1
    wg-quick up ./house1.conf
    there wg-quick up ./house2.conf

    zoneward --json up --listen 10.77.0.1:7440 --address 10.77.0.1:7440 --api off >up.json 2>up.log &
    till grep -q zoneward.up/1 up.json
    zoneward -q node invite --name attic >code &
    till test -s code
    there zoneward -q join "$(<code)"
    wait $!
    there zoneward --json up --listen 10.77.0.2:7440 --address 10.77.0.2:7440 --api off >other.json 2>other.log &
    till there zoneward node ls
    follow sources/recipes.md 'node set'
    mkdir far; noise 5M >far/file
    there unshare --mount sh -c 'zoneward -q backup far'
    restores "latest:attic:$PWD/far" far
    below 0 "$(wg show house1 transfer | cut -f2)"
}

a_bucket_as_a_network_drive() {
    up --api off
    zoneward -q store init --copies 1
    mkdir disk mnt
    zoneward -q store disk add "$PWD/disk" --size 2GiB
    till zoneward -q store bucket add shared --credentials-file shared.json
    unset AWS_CA_BUNDLE
    export XDG_CACHE_HOME=$PWD/cache
    # mounts FOLDER WORDS [OPTIONS]: types the block with these words. rclone stays a child, so that it can be killed.
    mounts() {
        eval "exec $(block sources/recipes.md "$2" | grep '^rclone' | sed "s|/mnt/shared|$PWD/$1|; s|--daemon|${3:-}|")" &
        till mountpoint -q "$1"
    }
    configure() { follow sources/recipes.md 'shared.conf)' '/bucket add/d'; }
    configure
    mounts mnt vfs-cache-mode '--vfs-write-back 1h'
    mkdir mnt/letters mnt/empty; echo hello >mnt/letters/bo.txt
    # The file is saved and not sent when rclone dies, and the key is renewed before the next mount.
    # FUSE tells rclone of the closed file only after `close` has returned.
    till grep -rq '"Dirty": true' cache/rclone/vfsMeta
    kill -9 $!
    fusermount3 -uz mnt
    follow sources/recipes.md --renew
    configure
    mounts mnt vfs-cache-mode
    till eval 'zoneward -q backup dfs://shared && zoneward cat latest dfs://shared/letters/bo.txt | grep hello'

    mkdir reader
    XDG_CACHE_HOME=$PWD/other-cache mounts reader --read-only
    grep hello reader/letters/bo.txt
    test -d reader/empty
    not touch reader/new
    echo later >mnt/letters/ann.txt
    till grep -s later reader/letters/ann.txt
    fusermount3 -u reader
    fusermount3 -u mnt
    down
}
