# shellcheck shell=bash disable=SC2154 # See common.sh.
# rclone's own client of Google Drive, against `google.py`.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

only_target() {
    says 0 'in its trash' target add rclone://drive/Backups --name drive
    zoneward -q target remove first
}

each_file_comes_as_it_is_given_and_only_once() {
    local name
    # The listed length may end inside a piece, with one, or beyond several.
    for name in 300k,listed=1000000 100k,listed=101500 100k,listed=65536 100k,listed=none 0,listed=500 5M,listed=4194304 5M,listed=9000000; do
        noise "${name%,*}" >"live/$name"
    done
    echo plain >live/note
    find live -exec touch -d 2024-05-01 {} +
    zoneward -q source add rclone://drive --from drive:
    zoneward -q backup
    restores latest:rclone://drive live

    # Only a file without a size is fetched each time.
    : >requests
    zoneward -q backup
    same "$(sort -u requests)" 100k,listed=none
    noise 200k >live/300k,listed=1000000
    echo longer >>live/note; touch -d 2024-05-01 live/note
    zoneward -q backup
    restores latest:rclone://drive live
    zoneward check --read-data
}

a_shortcut_is_followed_unless_it_leads_in_a_circle() {
    mkdir -p live/home/{a/inner,b} live/shared
    for name in home/a/1 home/b/2 shared/3; do echo "$name" >"live/$name"; done
    ln -s .. live/home/a/inner/up; ln -s ../b live/home/a/to-b; ln -s ../a live/home/b/to-a; ln -s .. live/home/a/home
    ln -s ../../shared live/home/a/shared; ln -s 1 live/home/a/file
    zoneward -q source add rclone://drive --from drive:home/a
    zoneward -q backup
    zoneward -q restore latest:rclone://drive --to out
    same "$(cd out && find . -mindepth 1 | sort | xargs)" './1 ./file ./inner ./shared ./shared/3 ./to-b ./to-b/2'
}

a_full_drive_says_so_and_our_advice_frees_its_space() {
    only_target
    noise 3M >src/film
    zoneward -q backup src
    noise 3M >src/film
    zoneward -q backup
    echo $(($(du -sb live | cut -f1) + (2 << 20))) >quota
    noise 3M >src/film
    says 7 ZW-1312 backup
    grep 'in its trash' said
    zoneward -q --passphrase-file words forget --older-half --apply --now
    zoneward -q --passphrase-file words prune --apply --owner
    same "$(ls trash)" ''
    zoneward -q backup
    restores "latest:$PWD/src" src
}

a_listing_that_lags_is_no_damage_and_a_lost_copy_is() {
    # Longer than rclone keeps a listing.
    echo 6 >lag
    only_target
    noise 18M >src/film
    zoneward -q backup src
    zoneward check --read-data
    echo letter >src/letter
    zoneward -q backup
    zoneward check --read-data
    restores "latest:$PWD/src" src

    rm lag
    rm "$(find live -name 00001 -printf %h -quit | sed -E 's/\.[0-9a-f]{16}$//')".*.zws
    says 5 "it is not on the target" check
}
