# shellcheck shell=bash disable=SC2154 # See common.sh.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

serve_drive() {
    mkdir -p live/Documents/closed src
    for n in {1..30}; do noise 1M >"src/$n"; done
    chown -R nobody live
    serve_webdav 4001 4000
    relay
}
# Kills the rclone that Zoneward has started.
kill_rclone() { pkill -KILL -x rclone; }
# More refusals than the tries of one request by rclone.
is_refused_again() { below 3 "$(grep -c 'Permission denied' dav/log)"; }
is_rclone_gone() { ! pgrep -x rclone && ! compgen -G "$TMPDIR/zoneward-rclone-*"; }

a_drive_is_a_target_also_after_a_fire() {
    says 7 'rclone has no remote with this name' target add rclone://none/Backups
    PATH=$(dirname "$(command -v zoneward)"):/usr/bin says 7 rclone.org/install target add rclone://drive/Backups
    follow targets/drives.md 'target add rclone:' '/rclone config/d; s/onedrive/drive/g'
    zoneward -q target remove first
    zoneward -q backup src
    zoneward check --read-data
    zoneward --passphrase-file words key show-recovery --same-words >/dev/null
    grep -F rclone://drive/Backups zone/recovery-kit.html
    says 2 'overlaps the target' source add rclone://all --from drive:
    zoneward -q source add rclone://all --from drive: --exclude Backups
    printf '%s\n' '[other]' 'type = alias' 'remote = drive:' >>rclone.conf
    zoneward -q source add rclone://other-way --from other:
    zoneward -q backup rclone://other-way
    zoneward -q restore latest:rclone://other-way --to seen
    below "$(du -sk seen | cut -f1)" 1000
    till is_rclone_gone

    rm -r zone; mv src before
    follow targets/drives.md 'zoneward recover' '/rclone config/d; s/onedrive/drive/; s/zoneward recover/zoneward --passphrase-file words recover --yes --api off/'
    diff -r before src
    follow targets/drives.md 'rclone copy' '/rescue.py/d; s/onedrive/drive/'
    "$python" -B "$root/docs/rescue/rescue.py" --target copy --words-file words --to rescued
    diff -r before "rescued$PWD/src"
}

a_killed_rclone_and_a_failing_drive_cost_no_copy() {
    zoneward -q target add rclone://drive/Backups --name drive
    zoneward -q target remove first
    end_relay

    # In an upload, and then in a listing.
    for command in 'backup src' 'check --read-data'; do
        relay
        end_server webdav; till not answers 4001; serve_webdav 4001 4000
        end_relay
        relay --pause-at "$([ "$command" = 'backup src' ] && echo 60000 || echo 9000)"
        # shellcheck disable=SC2086 # Its words.
        zoneward -q $command &
        local run=$!
        till test -e paused
        kill_rclone
        touch go
        wait $run
        end_relay
    done

    # rclone says 404 of a file that its drive does not give, and ends a listing early. No copy counts as lost for that.
    relay
    for closed in "$(find live/Backups -name 00000 -size +1M -print -quit)" "$(dirname "$(find live/Backups -name '*.zws' | head -1)")"; do
        chmod 0 "$closed"
        : >dav/log
        zoneward check --read-data &
        till is_refused_again
        chmod 755 "$closed"
        wait $!
    done
    zoneward --json sector ls | jq -e '[.sectors[].copies[].state] | unique == ["stored"]'
    zoneward check --read-data
    restores "latest:$PWD/src" src

    # Nor does an rclone outlive a killed Zoneward.
    end_relay
    relay --pause-at 9000
    zoneward check --read-data &
    till test -e paused
    kill -KILL $!
    till is_rclone_gone
}

a_drive_is_a_source_and_what_cannot_be_fetched_is_not_gone() {
    local files=live/Documents
    for name in a 'b c' '100% #1?' '[x]' 名字 closed/secret; do echo "$name" >"$files/$name"; done
    mkdir $files/many; (cd $files/many && seq 300 | xargs touch)
    : >$files/empty; noise 9M >$files/z-big
    find live -exec touch -d 2024-05-01 {} +
    follow targets/drives.md 'source add rclone:' 's/gdrive:/drive:Documents/'
    restores latest:rclone://drive $files %Ts
    says 0 '0 new, 0 changed, 0 deleted' backup
    cp -a $files before

    echo newer >$files/a; chmod 0 $files/a
    says 3 'a: it is listed, but its server does not return it' backup
    restores latest:rclone://drive before
    cp -a before/a $files/a

    # rclone dies in a listing, and the drive goes away in a file.
    end_relay
    relay --pause-at 40000
    zoneward -q backup &
    local run=$!
    till test -e paused
    kill_rclone
    touch go
    wait $run
    end_relay
    noise 9M >$files/z-big
    relay --end-at 4000000
    says 3 'stopped responding' backup
    restores latest:rclone://drive before
    add_own
    says 8 'rclone' backup
    has_trouble source-refused
    relay
    zoneward -q backup
    restores latest:rclone://drive $files
    till is_rclone_gone
}

failures_that_rclone_passes_over_are_named() {
    printf '%s\n' '[disk]' 'type = local' '[documents]' 'type = http' 'url = http://127.0.0.1:4002/' >>rclone.conf
    echo text | tee live/Documents/{open,closed/secret}
    zoneward -q source add rclone://disk --from "disk:$PWD/live/Documents"
    zoneward -q backup
    chmod 700 live/Documents/closed
    not setpriv '--bounding-set=-dac_override,-dac_read_search' zoneward backup >said 2>&1
    grep 'closed: cannot list' said
    restores latest:rclone://disk live/Documents

    in_background documents 4002 python3 -S "$here/document.py"
    zoneward -q source add rclone://documents --from documents:
    zoneward -q backup rclone://documents
    touch cut
    says 3 'letter: rclone cannot fetch it' backup rclone://documents
    same "$(zoneward cat latest rclone://documents/letter | wc -c)" 100000

    noise 9M >live/Documents/big
    touch -d 2024-05-01 live/Documents/big
    zoneward -q source add rclone://drive --from drive:Documents
    end_relay
    relay --pause-at 2000000
    says 3 'big: changed while it was read' backup rclone://drive &
    local backup=$!
    till test -e paused
    noise 9M 1<>live/Documents/big
    touch go
    wait $backup
}

a_restore_is_served_by_a_share_and_has_no_1970() {
    zoneward -q source add rclone://drive --from drive:Documents
    comes_back_to_a_share rclone://drive live/Documents
}

unchanged_files_from_before_the_upgrade_are_judged_by_their_content() {
    begin_below_level_5 live/Documents
    chown -R nobody live
    find live -exec touch -d '2024-05-01 03:04:05' {} +
    zoneward -q source add rclone://documents --from drive:Documents
    judges_after_the_upgrade rclone://documents live/Documents
}
