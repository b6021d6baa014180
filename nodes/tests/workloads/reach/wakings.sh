# shellcheck shell=bash disable=SC2154 # reach.rs sets `kind` to smb, sftp or rclone.
# A computer that is never awake for a whole backup.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/computers.sh"
mkdir -p "$files"/{AppData/Roaming,Documents}

add_any() {
    settle
    if [ "$kind" != rclone ]; then add; return; fi
    source=rclone://ann
    serve_webdav 4001 4000
    relay
    zoneward -q source add "$source" --from drive:Ann
    end_relay
    : >moved
}
# waking MB: a backup that the computer's sleep cuts after so many bytes.
waking() { relay --end-at $(($1 * 1000000)); says 3 'it stopped responding' backup; wait "$line"; }
whole() { relay "$@"; zoneward -q backup; end_relay; }
holds() { zoneward cat latest "$source/$1" 2>/dev/null | cmp -s - "$files/$1"; }
moved_mb() { echo $((($(paste -sd+ moved)) / 1000000)); }
spool() { find zone/fetching -type f -regex '.*/[0-9a-f]+'; }
# advice KIND N: types the trouble's command with that index.
advice() { eval "$(zoneward --json status | jq -er ".troubles[] | select(.kind == \"$1\") | .commands[$2]")"; }

documents_go_first_and_a_large_file_goes_on_where_it_was_cut() {
    local large=AppData/Roaming/disk.vhdx
    noise 60000000 >"$files/$large"
    noise 3000000 >"$files/AppData/Roaming/mail"
    echo thesis >"$files/Documents/thesis"
    add_any
    waking 2
    holds Documents/thesis
    waking 20
    holds AppData/Roaming/mail

    # Our own device dies, and today's letter does not wait for the rest.
    relay --pause-at 20000000
    zoneward -q backup &
    local backup=$!
    till test -e paused
    till eval "[ \$(stat -c %s $(spool)) -gt 26000000 ]"
    kill -KILL $backup
    end_relay
    echo letter >"$files/Documents/letter"
    settle
    waking 12
    holds Documents/letter
    not holds $large
    whole
    is_equal
    echo "figure: $kind: 63 MB across four cuts move $(moved_mb) MB"
    below "$(moved_mb)" 85
    not has_trouble file-stuck
    same "$(spool)" ''

    # The line breaks, and is back at once.
    noise 40000000 >"$files/$large"
    touch -d 2024-06-01 "$files/$large"
    whole --break-every 15000000
    is_equal

    # The home's disk damages the middle of what has come.
    noise 30000000 >"$files/$large"
    touch -d 2024-07-01 "$files/$large"
    waking 20
    echo rot | dd of="$(spool)" bs=1 seek=5000000 conv=notrunc
    whole
    is_equal
}

a_file_that_always_changes_is_never_stitched_and_becomes_an_issue() {
    local busy="$files/Documents/[1] mail.pst"
    noise 30000000 >"$busy"
    noise 17000000 >"$files/AppData/Roaming/behind"
    add_any
    # Its beginning changes, so that only its time tells.
    change() { noise 100 | dd of="$busy" conv=notrunc; touch -d "2024-06-0$1" "$busy"; }
    for day in 1 2 3; do
        not has_trouble file-stuck
        waking 24
        change $day
    done
    holds AppData/Roaming/behind
    status '.troubles | any(.kind == "file-stuck" and .facts.file == "Documents/[1] mail.pst")'
    advice file-stuck 1
    not has_trouble file-stuck
    zoneward -q source set "$source" --exclude ''
    relay
    advice file-stuck 0
    end_relay
    is_equal
    not has_trouble file-stuck

    # Another file with the same size and time has taken its place.
    change 4
    waking 20
    noise 30000000 >"$busy"
    touch -d 2024-06-04 "$busy"
    whole
    is_equal

    change 5
    waking 20
    zoneward -q source remove "$source"
    same "$(ls zone/fetching)" ''
}

a_file_that_is_longer_than_listed_comes_whole_across_a_break() {
    noise 9437184 >"$files/Documents/film"
    printf '%s\n' 'LoadModule substitute_module /usr/lib/apache2/modules/mod_substitute.so' '<If "%{REQUEST_METHOD} == '"'PROPFIND'"'">' \
        'SetOutputFilter SUBSTITUTE' 'Substitute s/>9437184</>9430000</n' '</If>' >dav-size.conf
    add_any
    # The first download shows that it is longer. The second breaks, and the third goes on with a range.
    whole --break-every 15000000
    is_equal
    below 24 "$(moved_mb)"
}

a_full_home_keeps_what_fits() {
    noise 40000000 >"$files/Documents/film"
    mkdir zone/fetching
    # Its reserve is 64 MiB.
    mount -t tmpfs -o size=76M none zone/fetching
    add_any
    for _ in 1 2 3; do waking 20; done
    below "$(stat -c %s "$(spool)")" $((12 << 20))
    has_trouble file-stuck
    whole --end-at 35000000
    is_equal
}

programs_folders_are_listed_again_only_before_the_end() {
    (cd "$files/AppData/Roaming" && seq 2500 | xargs touch)
    noise 30000000 >"$files/Documents/film"
    add_any
    waking 12
    echo new | tee "$files/AppData/Roaming/new" >"$files/Documents/new"
    rm "$files/AppData/Roaming/7"
    settle
    waking 8
    holds Documents/new
    not holds AppData/Roaming/new
    whole
    is_equal
    same "$(ls zone/fetching/*/)" ledger.json
}

a_container_is_read_again_and_never_resumed() {
    noise 12M >"$files/Documents/vault.hc"
    noise 1M >"$files/Documents/holiday.mp4"
    add_any
    use() {
        for name in vault.hc holiday.mp4; do noise 512 | dd of="$files/Documents/$name" seek=999 conv=notrunc; done
        settle
    }
    waking 9
    use
    whole
    holds Documents/vault.hc
    use
    relay
    says 0 '0 new, 0 changed, 0 deleted' backup
    not holds Documents/vault.hc
    days_later 8 zoneward -q backup
    is_equal
}

a_resumed_file_that_may_be_a_container_is_named() {
    noise 16M >"$files/Documents/holiday.mp4"
    add_any
    waking 12
    relay
    says 0 'holiday.mp4: it may be an encrypted container, and was transferred' backup
    is_equal
}

a_usual_profile_ends_with_0_and_old_patterns_are_an_issue() {
    local browser=AppData/Local/Google/Chrome/Default notes=AppData/Local/Packages/Notes/LocalCache
    mkdir -p "$files/$browser"/{Cache,Network} "$files/$notes"
    : >"$files/$browser/LOCK"
    echo text | tee "$files/$browser"/{Bookmarks,Cache/data,Network/Cookies} >"$files/$notes/notes"
    chmod -R a+w "$files"
    add_any
    "$python" "$here/second_client.py" 4001 lock "$browser/LOCK" "$browser/Network/Cookies" &
    till test -e held
    relay
    says 0 'Cookies: it is locked and was skipped' backup
    not has_trouble files-unread
    not has_trouble patterns-wide
    holds $browser/LOCK
    holds $notes/notes

    zoneward -q source set "$source" --exclude '**/AppData/Local/Packages' --exclude '**/AppData/**/*Cache*'
    advice patterns-wide 0
    not has_trouble patterns-wide
    zoneward -q backup --full
    holds $notes/notes
    not holds $browser/Cache/data
}
