# shellcheck shell=bash
# The life of a zone on each cloud drive that the manual names, through rclone's own client of it.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"

holds_mib() { same "$(find live -type f -printf '%s\n' | jq -s 'add / 1048576 | floor')" "$1"; }

a_zone_lives_through_a_disaster() {
    rm -r zone
    says 0 'in its trash' init --target rclone://drive/Backups
    noise 9M >src/film; noise 1M >src/old; noise 1M >src/secret
    zoneward -q backup src
    rm src/old
    zoneward -q backup
    zoneward -q forget 1 --apply --now
    zoneward -q prune --apply --owner --max-waste 0
    holds_mib 10
    zoneward -q erase "$PWD/src/secret" --apply --now
    holds_mib 9

    grep -oP '</span>\K[a-z]+(?=</li>)' zone/recovery-kit.html | xargs >words
    rm -r zone src/secret
    zoneward --passphrase-file words recover --target rclone://drive/Backups --to back
    diff -r src "back$PWD/src"
}

a_refused_zone_leaves_nothing_on_the_drive() {
    says 1 'cannot write the recovery kit' --home other init --target rclone://drive/Backups/home --kit missing/kit.html
    same "$(ls -A live)" ''
}
