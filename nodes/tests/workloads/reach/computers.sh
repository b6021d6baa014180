# shellcheck shell=bash disable=SC2154 # reach.rs sets `kind` to smb or sftp.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"
files=live/Ann
mkdir -p $files

# Gives all to the server's user, and dates it back: a file that was changed a moment ago is read twice.
settle() { chown -Rh nobody live; find live -exec touch -hd '2024-05-01 03:04:05.1234567' {} +; }
address() { if [ "$kind" = smb ]; then echo "127.0.0.1:$1/Users/Ann"; else echo "127.0.0.1:$1$PWD/$files"; fi; }
# Adds the source behind the relay, which has ended afterwards.
add() {
    source=$kind://ann
    "serve_$kind" 4001
    relay
    zoneward -q source add "$source" --from "$(address 4000)" --credentials-file login.json
    end_relay
    : >moved
}
is_equal() { restores "latest:$source" $files "$@"; }

an_awkward_tree_comes_back_equal() {
    mkdir -p $files/{empty,closed,'a b/名字/.hidden',many} "$files/$(printf 'deep/%.0s' {1..60})"
    # shellcheck disable=SC2016 # It must stay text.
    for name in a a.b a-b 'a b/名字/.hidden/é' closed/secret -rf '$(touch ran)' "it's" '100% #1' '😀' "$(printf 'n%.0s' {1..255})" $'\xef\x80\xa5'; do
        echo "$name" >"$files/$name"
    done
    for size in 0 1 32768 32769 65536 524287 524288 1048576 1048577 2097153 40000000; do noise $size >"$files/size-$size"; done
    (cd $files/many && seq 3000 | xargs touch)
    local format=%Ts
    if [ "$kind" = sftp ]; then
        for name in $'line\nbreak' $'\xff\xfe' 'back\slash' '?*:'; do echo odd >"$files/$name"; done
        ln -s a $files/link; ln -s /etc $files/way-out; ln -s $'nowhere\xff' $files/dangling; mkfifo $files/pipe; chmod 750 $files/a
        format='%Ts %m %U'
    else
        format=%T@
    fi
    settle
    source=$kind://ann
    "serve_$kind" 4001
    if [ "$kind" = smb ]; then
        cp -p login.json ann.json
        follow sources/other-computers.md 'source add smb:' "/^umask/d; s|ann-laptop.local/Users/Ann|$(address 4001)|; s/ann-laptop/ann/; s|/Documents --to DIR| --to first|"
    else
        cp -p login.json bo.json
        follow sources/other-computers.md 'source add sftp:' "/^umask/d; s|bo-mac.local/Users/bo|$(address 4001)|; s/bo-mac/ann/"
    fi
    is_equal "$format"
    says 0 '0 new, 0 changed, 0 deleted' backup

    # A folder that cannot be listed, and a file that cannot be read, keep their last version.
    cp -a $files before
    echo newer >$files/a.b
    chmod 0 $files/closed $files/a.b
    says 3 'closed: cannot list: this account has no permission to read it' backup
    restores "latest:$source" before
    says 3 'a.b: this account has no permission to read it' backup --full
    restores "latest:$source" before
    chmod 444 $files/closed
    says 3 'closed: cannot list: this account has no permission to read it' backup
    restores "latest:$source" before
    chmod 755 $files/closed $files/a.b
    rm -r $files/many $files/a-b; mv $files/a $files/empty; mkdir $files/a
    if [ "$kind" = smb ]; then echo lock >$files/NTUSER.DAT; else mkdir -p $files/Library/Caches; fi
    zoneward -q backup
    rm -rf $files/NTUSER.DAT $files/Library/Caches
    is_equal
    not test -e ran
}

a_first_backup_goes_on_across_five_sleeps() {
    for n in {1..60}; do mkdir -p "$files/$((n % 6))"; noise 3000000 >"$files/$((n % 6))/$n.jpg"; seq "$n" 900 >"$files/$((n % 6))/$n.txt"; done
    settle
    add
    local bytes=180000000
    for _ in 1 2 3 4 5; do
        relay --end-at $((bytes / 6))
        says 3 'it stopped responding' backup
        wait "$line"
        not has_trouble files-unread
    done
    # While it sleeps, nothing is lost and nobody is alarmed.
    says 8 'it does not respond' backup
    not has_trouble source-refused
    relay
    zoneward -q backup
    end_relay
    is_equal
    local percent=$(($(paste -sd+ moved)))
    percent=$((percent * 100 / bytes))
    echo "figure: $kind: a first backup across five sleeps moves $percent % of its bytes"
    below $percent 131
}

a_server_that_freezes_in_a_listing_or_a_file_costs_nothing() {
    mkdir $files/many; (cd $files/many && seq 3000 | xargs touch)
    noise 9M >$files/z-big
    settle
    add
    relay; zoneward -q backup; end_relay
    cp -a $files before
    noise 9M >$files/z-big; echo new >$files/z-later
    relay --pause-at 100000
    says 8 'it does not respond' backup
    end_relay
    restores "latest:$source" before
    rm $files/z-later
    relay --pause-at 4000000
    says 3 'z-big: it does not respond' backup
    end_relay
    restores "latest:$source" before
    relay; zoneward -q backup
    is_equal
}

a_daemon_knocks_and_begins_when_it_is_answered() {
    for n in {1..20}; do noise 1M >"$files/$n"; done
    settle
    add
    add_own
    zoneward -q schedule set "$(zoneward --json schedule ls | jq -r '.schedules[0].name')" --cron '* * * * *' --idle-wait 0
    ZONEWARD_TEST_DAY_MS=144000 up --api off
    till has_backups 1
    # The device's own source has not waited, and the missed knocks have left no trace.
    zoneward --json checkpoints | jq -e '.checkpoints[0] | [.sources[].path | endswith("own")] == [true] and (.refused | length) == 0'
    relay --end-at 9000000
    wait "$line"
    relay
    till is_equal
    not status '.troubles | any(.severity != "info" and (.subject.name // "" | startswith("smb")))'
    down
}

a_second_client_holds_locks_renames_and_saves_files() {
    for name in written mail.pst range cloud.docx; do echo "first $name" >$files/$name; done
    settle
    add
    chmod -R a+w $files
    relay; zoneward -q backup
    for name in written mail.pst range cloud.docx; do echo "second $name" >$files/$name; done
    setfattr -n user.DOSATTRIB -v 0x30783130323000 $files/cloud.docx
    "$python" "$here/second_client.py" 4001 hold &
    till test -e held
    says 3 'mail.pst: it is locked by another program' backup
    grep 'range: it is locked by another program' said
    grep 'cloud.docx: cannot look at: it is stored only in the cloud' said
    same "$(for name in written mail.pst range cloud.docx; do zoneward cat latest "$source/$name"; done | cut -d' ' -f1 | xargs)" 'second first first first'
    has_trouble files-unread
    kill $!
    end_relay
    rm $files/{mail.pst,range,cloud.docx}

    noise 20M | tee big >$files/big
    settle
    chmod a+w $files/big
    relay --pause-at 5000000
    zoneward -q backup &
    local backup=$!
    till test -e paused
    "$python" "$here/second_client.py" 4001 save
    touch go
    wait $backup
    zoneward cat latest "$source/big" | cmp - big
    zoneward -q backup
    is_equal
}

a_file_that_is_saved_while_it_is_read_is_named() {
    noise 20M >$files/big
    : >$files/app.db; echo log >$files/app.db-wal
    settle
    add
    relay --pause-at 5000000
    says 3 'big: changed while it was read' backup &
    local backup=$!
    till test -e paused
    echo more >>$files/big
    touch go
    wait $backup
    grep 'app.db: this database is in use' said
    zoneward -q backup
    is_equal
}

a_wrong_login_is_refused_and_a_trial_names_no_file() {
    mkdir $files/private-name; echo text >$files/private-name/secret-name; echo text >$files/closed-name
    settle
    chmod 0 $files/closed-name
    add
    (umask 077; jq '.password = "wrong"' login.json >wrong.json; jq '.user = "stranger"' login.json >guest.json)
    for file in wrong guest; do
        says 8 'it does not accept this user name and password' source add smb://other --from "$(address 4001)" --credentials-file $file.json
    done
    says 8 'it has no share with this name' source add smb://other --from 127.0.0.1:4001/None --credentials-file login.json
    says 8 'cannot list its folder: it is not there' source add smb://other --from 127.0.0.1:4001/Users/None --credentials-file login.json
    says 2 'needs credentials' source set "$source" --from "$(address 4001)"
    zoneward -q source set "$source" --from '\\127.0.0.1:4001\Users\Ann' --credentials-file login.json
    says 3 closed-name backup
    not grep -rqaF "$PASSWORD" zone target
    printf 'changed\nchanged\n' | smbpasswd -c samba/smb.conf -s root
    add_own
    says 8 'it does not accept this user name and password' backup
    has_trouble source-refused

    (umask 077; jq '.password = "changed"' login.json >ann.json)
    not follow sources/other-computers.md 'zoneward try' "s|ann-laptop.local/Users/Ann|$(address 4001)|" >report 2>&1
    grep 'listed: 2 files' report
    grep encrypted report
    grep 'failed 1 times: this account has no permission to read it' report
    not grep -E -e '-name|127\.0|Ann|root' report
}

the_console_adds_one_and_a_member_finds_their_files() {
    echo text >$files/letter-to-bo
    settle
    "serve_$kind" 4001
    local fields=("user=root" "password=$PASSWORD")
    if [ "$kind" = sftp ]; then
        : >ssh/authorized_keys
        HOME=$PWD/mac bash -ec "$(block sources/other-computers.md ssh-keygen | sed "s|/etc/ssh/ssh_host_ed25519_key.pub|$PWD/ssh/host.pub|")" >keys
        cp mac/.ssh/authorized_keys ssh/
        fields=("user=root" "host_key=$(head -1 keys)" "private_key=$(tail -n +2 keys | sed 's/$/\r/')")
    fi
    up --api 127.0.0.1:7443
    post login "secret=$(zoneward ui | grep -m1 -oP 'code=\K\S+')" >page
    not post sources/computer "kind=$kind" path=ann "from=$(address 4002)" "${fields[@]}" >page
    post sources/computer "kind=$kind" path=ann "from=$(address 4001)" "${fields[@]}" >page
    grep -F "$kind://ann" page >/dev/null
    zoneward -q backup
    post people/new name=Ann role=member "password=a long $PASSWORD" "again=a long $PASSWORD" days= \
        "source=$(zoneward --json source ls | jq -r '.sources[0].id')" >page
    rm jar
    post login name=Ann "secret=a long $PASSWORD" >page
    web 'http://127.0.0.1:7443/files?q=letter' | grep letter-to-bo >/dev/null
    down
}

a_cut_backup_deletes_nothing_and_the_next_one_does_its_rest() {
    mkdir -p $files/{photos,z/AppData}
    noise 8M >$files/photos/film
    for n in {1..9}; do echo old >"$files/z/AppData/$n"; done
    settle
    add
    relay; zoneward -q backup; end_relay

    # Its disk is unplugged in a full backup, which was to find a change that keeps size and time.
    cp -a $files before
    echo new >$files/z/AppData/9
    settle
    relay --pause-at 1000000
    says 3 'its entire folder is missing' backup --full &
    local backup=$!
    till test -e paused
    mv $files live/away
    touch go
    wait $backup
    restores "latest:$source" before
    mv live/away $files
    zoneward -q backup
    end_relay
    is_equal

    # The old name is gone, and the new one has not come.
    zoneward -q retention set --keep-last 1
    mv $files/photos $files/pictures
    relay --end-at 500000
    says 3 'it stopped responding' backup
    zoneward --json checkpoints | jq -e '[.checkpoints[].seq] | any(. == 3)'
}

a_share_that_wants_encryption_gets_it() {
    mkdir $files/d; echo inner >$files/d/e; echo odd >"$files/d\\e"
    settle
    serve_smb 4001 'server smb encrypt = required'
    zoneward -q source add smb://ann --from "$(address 4001)" --credentials-file login.json
    says 3 'a name that contains a backslash' backup
    rm "$files/d\\e"
    restores latest:smb://ann $files
}

a_file_that_is_held_locked_and_replaced_meanwhile_comes_whole() {
    noise 9M | tee big >$files/big
    settle
    add
    exec 9>>$files/big
    flock 9
    relay --pause-at 2000000
    zoneward -q backup &
    local backup=$!
    till test -e paused
    mv $files/big $files/big.old
    echo saved >$files/big
    touch go
    wait $backup
    zoneward cat latest "$source/big" | cmp - big
    zoneward -q backup
    is_equal
}

corrupted_files_come_back_as_a_folder() {
    for n in {1..20}; do seq "$n" 500 >"$files/$n.txt"; done
    seq 900000 >$files/1.txt
    settle
    add
    relay
    zoneward -q backup
    mkdir good
    for n in {1..5}; do
        mv "$files/$n.txt" good
        noise "$(stat -c %s "good/$n.txt")" >"$files/$n.txt.locked"
    done
    zoneward -q backup
    status '.troubles | any(.facts.ruined == true)'
    not zoneward undo --apply
    zoneward undo --to out
    diff -r good out
    cp out/* $files
    rm $files/*.locked
    chmod a+r $files/*
    zoneward -q backup
    zoneward undo --apply
    not has_trouble sudden-change
}

unchanged_files_from_before_the_upgrade_are_judged_by_their_content() {
    begin_below_level_5 $files
    settle
    add
    relay
    judges_after_the_upgrade "$source" $files
}

a_restore_is_served_by_a_share_and_has_no_1970() {
    add
    relay
    comes_back_to_a_share "$source" $files
}
