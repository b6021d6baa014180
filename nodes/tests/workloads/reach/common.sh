# shellcheck shell=bash disable=SC2034 # The other scripts use these names.
# reach.rs runs each function in namespaces of its own, with a new zone whose target is the folder `target`.
here=$(dirname "${BASH_SOURCE[0]}")
root=$here/../../../..
# shellcheck source=/dev/null
. "$root/chaos-tests/system/guests/common.sh"
# shellcheck source=/dev/null
. "$here/servers.sh"
ip link set lo up
python=${ZONEWARD_TEST_PYTHON:-python3}
grep -oP '</span>\K[a-z]+(?=</li>)' zone/recovery-kit.html | xargs | (umask 077; cat >words)

# block PAGE WORDS: the block of commands in a page of the manual that has these words.
block() { awk -v words="$2" '/^```/ { if (open && index(all, words)) { printf "%s", all; exit } open = !open; all = ""; next } { all = all $0 "\n" }' "$root/docs/$1" | grep ''; }
# follow PAGE WORDS [SED]: types that block.
follow() { local lines; lines=$(block "$1" "$2" | sed "s/sudo //; ${3:-}"); eval "$lines"; }

add_own() { mkdir own; echo own >own/file; zoneward -q source add own; }
# days_later DAYS COMMAND…: the program `faketime` fails if an earlier process with its id has left a semaphore.
days_later() { LD_PRELOAD="/usr/\$LIB/faketime/libfaketime.so.1" FAKETIME="+$1d" "${@:2}"; }
noise() { head -c "$1" /dev/urandom; }
status() { zoneward --json status | jq -e "$1" >/dev/null; }
has_trouble() { status ".troubles | any(.kind == \"$1\" and .severity != \"info\")"; }
backups() { zoneward --json checkpoints | jq '.checkpoints | length'; }
has_backups() { [ "$(backups)" = "$1" ]; }
# tree FOLDER FORMAT: all that is compared of a tree.
tree() { (cd "$1" && find . -mindepth 1 ! -type d -printf "%p %y %l $2\n" | sort && find . -type d | sort && find . -type f -exec cksum {} + | sort); }
# restores CP:NAME FOLDER [FORMAT]
restores() {
    rm -rf out
    zoneward -q restore "$1" --to out
    diff <(tree "$2" "${3:-}") <(tree out "${3:-}")
}
up() {
    zoneward --json up --listen 127.0.0.1:0 "$@" >up.json 2>up.log &
    daemon=$!
    till grep -q zoneward.up/1 up.json
}
down() { finish "$daemon"; }

web() { curl -sfL --noproxy '*' -b jar -c jar "$@"; }
# post PAGE FIELD=VALUE…: a form of the console on port 7443.
post() {
    local field fields=() console=http://127.0.0.1:7443
    for field in "${@:2}"; do fields+=(--data-urlencode "$field"); done
    web -H "Origin: $console" -H 'Sec-Fetch-Site: same-origin' "${fields[@]}" "$console/$1"
}

# relay OPTION…: the line from port 4000 to the server on port 4001. `moved` gets a line with its bytes when it ends.
# shellcheck disable=SC2120 # Other scripts give the options.
relay() {
    python3 -S "$here/relay.py" 4000 4001 "$@" >>moved 2>relay.log &
    line=$!
    till eval "ss -Htln sport = :4000 | grep -q ."
}
end_relay() { kill "$line" 2>/dev/null || true; wait "$line"; rm -f paused go; }

# begin_below_level_5 FOLDER: begins a new zone, and writes files without an extension.
begin_below_level_5() {
    rm -r zone target
    zoneward -q init --target target 
    for n in {1..20}; do seq "$n" 500 >"$1/mail$n"; done
    seq 3000000 >"$1/mail1"
}
# judges_after_the_upgrade SOURCE FOLDER: the source is fetched from this folder, through a relay that runs.
judges_after_the_upgrade() {
    ZONEWARD_PLANTED=NoForms zoneward -q backup
    end_relay
    : >moved
    relay
    zoneward -q backup
    end_relay
    # Only the beginning of the large file is fetched, and only once.
    below "$(<moved)" 200000
    relay
    same "$(zoneward --json backup | tail -1 | jq .sectors)" 0
    restores "latest:$1" "$2"
    for n in {1..5}; do noise 600 >"$2/mail$n"; done
    zoneward -q backup
    status '.troubles | any(.facts.ruined == true)'
}

# comes_back_to_a_share SOURCE FOLDER: the source is fetched from this folder. The NAS serves its restore as `daemon`.
comes_back_to_a_share() {
    local kept
    mkdir -p "$2/Letters/old" nas/live/{own,group,acl}
    echo dear >"$2/Letters/old/bo.txt"
    # As on a Mac, they are closed to others, and their owner is no user of the NAS.
    if [[ $1 = sftp:* ]]; then chown -R nobody live; chmod -R go= "$2/Letters"; fi
    echo secret >"$2/Letters/shut"; chmod 0 "$2/Letters/shut"
    says 3 Letters/shut backup
    install -d -m 700 -o daemon nas/live/own
    install -d -m 2770 -g daemon nas/live/group
    chmod 700 nas/live/acl; setfacl -m u:daemon:rwx,d:u:daemon:rwx nas/live/acl
    (cd nas && serve_smb 4005 'force user = daemon')
    client() { smbclient -s nas/samba/smb.conf -p 4005 -U "root%$PASSWORD" //127.0.0.1/Users -c "$1" >&2; }
    # serves FOLDER: a PC reads the letter, changes it, and puts a file beside it.
    serves() {
        rm -f got
        client "get $1/old/bo.txt got"; same "$(<got)" dear
        client "put got $1/old/bo.txt"; client "put got $1/old/new.txt"
    }
    for share in own group acl; do
        zoneward -q restore "latest:$1" --to nas/live/$share/new/back
        serves $share/new/back/Letters
        zoneward -q restore latest --to nas/live/$share
        ln -s "$1/Letters" nas/live/$share/whole
        serves $share/whole
        not setpriv --reuid=54321 --regid=54321 --clear-groups test -r nas/live/$share/whole/old/bo.txt
        same "$(find nas/live/$share ! -type l ! -name new.txt -perm /007)" ''
    done
    install -d -m 700 -o 54321 nas/live/group/Letters
    zoneward -q restore "latest:$1" --to nas/live/group
    same "$(stat -c '%A %u' nas/live/group/Letters/{,old/bo.txt} | tr S - | xargs)" 'drwx------ 54321 -rw------- 54321'
    zoneward -q restore "latest:$1" --to nas/live/own/stored --as-stored
    not client 'get own/stored/Letters/old/bo.txt got'

    up --api 127.0.0.1:7443
    post login "secret=$(zoneward ui | grep -m1 -oP 'code=\K\S+')" >page
    post "restores/new?on=1&path=$1/Letters" "to=$PWD/nas/live/group/console" >page
    till client 'get group/console/Letters/old/bo.txt got'
    web "http://127.0.0.1:7443/files/archive?of=$1&on=1" >all.zip
    down
    serves group/console/Letters

    # No folder is dated 1970, and a time that only the backup gives is no change.
    mkdir unpacked; bsdtar -xf all.zip -C unpacked
    grep -qF "$1/Letters/shut: " unpacked/*-left-out.txt
    zoneward -q mount m &
    kept=$!
    till test -e m/latest
    same "$(find nas/live unpacked m/ -type d ! -newermt 2000-01-01)" ''
    finish $kept
    zoneward ls -l latest "$1" >listed; zoneward versions "$1" >>listed
    not grep -E ' 19(69|70)-' listed
    echo more >"$2/more"
    says 3 Letters/shut backup
    zoneward diff 1 2 >listed
    grep -q more listed
    not grep Letters listed
}
