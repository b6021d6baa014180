# shellcheck shell=bash disable=SC2154 # reach.rs sets `kind`, and computers.sh `files`.
# What stands between a person and the first backup of their computer: its name, its firewall, and its server's settings.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/computers.sh"
echo letter >"$files/letter"

# adds CODE WORDS ADDRESS
adds() { says "$1" "$2" source add "$kind://ann" --from "$3" --credentials-file login.json; }
# share SETTING…: a new Samba on a new port, which is the source's address from now on. `said` has what that has printed.
share() {
    source=smb://ann
    port=$((${port:-4000} + 1))
    if [ -e smb.pid ]; then end_server smb; mv samba "samba-$port"; fi
    serve_smb $port "$@"
    local verb=set
    [ $port != 4001 ] || verb=add
    zoneward source $verb "$source" --from "$(address $port)" --credentials-file login.json >said 2>&1 || { cat said >&2; return 1; }
}

# Makes this namespace the computer 10.9.0.2. From now on, zoneward runs on a device at 10.9.0.1, which has no resolver.
join_by_cable() {
    source=$kind://ann
    mount -t tmpfs none /run
    echo 'hosts: files' >nsswitch.conf
    mount --bind nsswitch.conf /etc/nsswitch.conf
    ip netns add device
    ip link add pc type veth peer name cable netns device
    ip address add 10.9.0.2/24 dev pc
    ip -n device address add 10.9.0.1/24 dev cable
    ip link set pc up
    ip -n device link set cable up
    ip -n device link set lo up
    mkdir bin
    printf '#!/bin/sh\nexec nsenter --net=/run/netns/device %s "$@"\n' "$(command -v zoneward)" >bin/zoneward
    chmod +x bin/zoneward
    PATH=$PWD/bin:$PATH
    settle
    lan=10.9.0.2 "serve_$kind" 4001
}
at() { address "${2:-4001}" | sed "s/^127.0.0.1/$1/"; }
# Windows spells its name in capitals.
announce() {
    printf '%s\n' '[server]' 'host-name=ANN-LAPTOP' 'enable-dbus=no' 'allow-interfaces=pc' >avahi.conf
    avahi-daemon --file "$PWD/avahi.conf" --no-drop-root --no-chroot --no-rlimits 2>avahi.log &
    avahi=$!
    till grep -q 'startup complete' avahi.log
}

a_local_name_is_found_without_a_resolver() {
    join_by_cable
    announce
    not nsenter --net=/run/netns/device getent hosts ann-laptop.local
    if [ "$kind" = sftp ]; then
        # In a file with several hosts, the key is found by the name, and not by the address.
        jq --arg other "$(<ssh/user.pub)" '.host_key = "[ann-laptop.local]:4001 \(.host_key)other \($other)"' login.json >both.json
        cat both.json >login.json
    fi
    zoneward -q source add "$source" --from "$(at ann-laptop.local)" --credentials-file login.json
    # The daemon's knock must find it too.
    zoneward -q schedule set "$(zoneward --json schedule ls | jq -r '.schedules[0].name')" --cron '* * * * *' --idle-wait 0
    ZONEWARD_TEST_DAY_MS=144000 up --api off
    till is_equal
    down

    # A computer that sleeps does not answer to its name either. That is no alarm.
    kill "$avahi"; wait "$avahi" || true
    says 8 'it does not respond' backup
    not has_trouble source-refused
}

the_first_command_says_what_is_in_the_way() {
    join_by_cable
    adds 8 'its name cannot be resolved' "$(at ann-laptop)"
    grep -F 'try adding .local' said
    not grep -i wake said
    adds 8 'no computer on this network responds to its name' "$(at ann-laptop.local)"
    not grep -i wake said
    adds 8 'no computer is reachable at its address' "$(at 10.9.0.3)"
    adds 8 'its port 4002 is closed' "$(at 10.9.0.2 4002)"
    not grep -i wake said
    says 8 'its port 4002 is closed' try "$kind://$(at 10.9.0.2 4002)" --credentials-file login.json
    if [ "$kind" = smb ]; then grep 'file and printer sharing' said; else grep 'Remote Login' said; fi

    nft add table inet public
    nft add chain inet public in '{ type filter hook input priority 0; }'
    nft add rule inet public in tcp dport 4001 drop
    adds 8 'its port 4001 does not respond' "$(at 10.9.0.2)"
    grep 'a firewall is dropping' said
    [ "$kind" = sftp ] || grep 'set the network to Private' said
    nft delete table inet public
    zoneward -q source add "$source" --from "$(at 10.9.0.2)" --credentials-file login.json
}

an_old_server_and_a_barred_account_are_named() {
    serve_smb 4001 '[global]' 'server min protocol = NT1' 'server max protocol = NT1'
    adds 8 'SMB 1 is not supported' "$(address 4001)"
    end_server smb; mv samba samba-old
    serve_smb 4002
    smbpasswd -c samba/smb.conf -d root
    adds 8 'this account is disabled on that computer' "$(address 4002)"
}

files_are_encrypted_where_the_server_can_and_else_it_is_said() {
    noise 100k >"$files/large"
    settle
    local setting
    for setting in 'server smb3 encryption algorithms = AES-'{128,256}-{GCM,CCM} 'server max protocol = SMB3_0'{0,2}; do
        share '[global]' "$setting"
        not grep 'does not use encryption' said
        says 0 ', encrypted' try "smb://$(address "$port")" --credentials-file login.json
        zoneward -q backup --full
        is_equal
    done

    share '[global]' 'server smb3 encryption algorithms = AES-256-GCM' 'server smb encrypt = required' 'server smb3 signing algorithms = AES-128-CMAC'
    zoneward -q backup --full
    (umask 077; jq '.password = "wrong"' login.json >wrong.json; jq '.user = "stranger"' login.json >guest.json)
    for file in wrong guest; do
        says 8 'it does not accept this user name and password' try "smb://$(address "$port")" --credentials-file $file.json
    done

    for setting in 'server smb encrypt = off' 'server max protocol = SMB2_'{02,10}; do
        share '[global]' "$setting"
        grep 'does not use encryption' said
        says 0 ', signed' try "smb://$(address "$port")" --credentials-file login.json
        zoneward -q backup --full
        is_equal
    done
}

a_server_that_has_stopped_encrypting_is_refused() {
    share
    local setting
    for setting in 'server smb encrypt = off' 'server max protocol = SMB2_10'; do
        end_server smb; rm -r samba
        serve_smb "$port" '[global]' "$setting"
        not zoneward backup >said 2>&1
        grep 'no longer offers encryption' said
        says 8 'no longer offers encryption' source set "$source" --credentials-file login.json
    done
    (umask 077; jq '.encryption = "optional"' login.json >plain.json)
    says 0 'does not use encryption' source set "$source" --credentials-file plain.json
    settle
    zoneward -q backup
    is_equal
}

a_recovery_kit_on_the_share_is_left_out() {
    install -m 644 zone/recovery-kit.html "$files/to print.html"
    settle
    share
    says 0 "left out as Zoneward's own: 1 (to print.html)" backup
    zoneward ls latest >listed
    grep letter listed
    not grep print listed
}

the_log_of_an_excluded_database_on_the_share_is_left_out() {
    printf '\x37\x7f\x06\x82 pages' >"$files/app.db-wal"
    echo 'dear diary' >"$files/travel-journal"
    settle
    share
    zoneward source set "$source" --exclude app.db --exclude travel
    zoneward backup
    zoneward ls latest >listed
    grep travel-journal listed
    not grep app.db listed
}

a_server_with_few_credits_gives_all_files() {
    for n in {1..60}; do noise $((n * 99)) >"$files/$n"; done
    for size in 65536 65537 1200000; do noise $size >"$files/size-$size"; done
    settle
    for credits in 1 3 8 17; do
        share '[global]' "smb2 max credits = $credits"
        zoneward -q backup --full
        is_equal
    done
}

what_a_share_hides_keeps_its_last_version() {
    mkdir "$files"/{Taxes,deleted,respelled,replaced}
    for name in {Taxes,deleted,respelled,replaced}/file secret old {1..20}; do echo "$name" >"$files/$name"; done
    settle
    share 'hide unreadable = yes'
    grep 'its share hides' said
    says 0 'its share hides' try "smb://$(address "$port")" --credentials-file login.json
    says 0 'its share hides' backup

    rm -r "$files"/{deleted,old,replaced}
    echo file >"$files/replaced"
    mv "$files/respelled" "$files/RESPELLED"
    cp -a "$files" before
    chmod 0 "$files"/{Taxes,secret}
    for how in '' --full ''; do
        says 3 'Taxes: cannot ' backup $how
        grep 'secret: cannot look at: this account has no permission to read it' said
        restores "latest:$source" before
    done
    has_trouble files-unread

    # Both remedies end the trouble.
    chmod 755 "$files/Taxes"
    zoneward -q source set "$source" --exclude secret
    zoneward -q backup
    not has_trouble files-unread

    share
    not grep hides said
}

# Samba lists such names, but does not open them.
half_an_emoji_in_a_name_costs_no_other_file() {
    mkdir "$files/"$'trip \xed\xb8\x80'
    for name in $'clip \xed\xa0\xbd.mp4' z; do echo "$name" >"$files/$name"; done
    settle
    share 'hide unreadable = yes'
    says 3 'clip \xed\xa0\xbd.mp4: its server cannot open this name' backup
    grep -F 'trip \xed\xb8\x80: cannot list: its server cannot open this name' said
    for name in letter z; do zoneward cat latest "$source/$name" | cmp - "$files/$name"; done
    mv "$files"/clip* "$files/clip.mp4"
    mv "$files"/trip* "$files/trip"
    zoneward -q backup
    is_equal
}
