# shellcheck shell=bash disable=SC2154 # See common.sh.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/common.sh"
export TZ=UTC RESTIC_PASSWORD=old RESTIC_REPOSITORY=$PWD/repo RESTIC_CACHE_DIR=$PWD/cache
export BORG_REPO=$PWD/repo BORG_BASE_DIR=$PWD/cache BORG_UNKNOWN_UNENCRYPTED_REPO_ACCESS_IS_OK=yes
dates=(2021-03-04T05:06:07 2023-06-01T01:00:00 2023-06-01T23:00:00 2023-06-02T01:00:00)
home=$PWD/home/ann
format='%m %U %T@'
mkdir -p "$home" own old
echo today >own/file
zoneward -q backup own

# live NUMBER: the files of that date.
live() {
    local n
    case $1 in
    0) mkdir "$home/dir"; noise 3M >"$home/big"; for n in {1..30}; do echo first >"$home/dir/$n"; done
        ln -s big "$home/link"; mkfifo "$home/pipe"; echo odd >"$home/名 \$x'"; chown 1234 "$home/big" ;;
    1) for n in {1..30}; do echo "second $n" >"$home/dir/$n"; done ;;
    2) rm -r "$home/dir"; echo now-a-file >"$home/dir"; chmod 600 "$home/big" ;;
    3) echo more >>"$home/big" ;;
    esac
}
number_of() { zoneward --json checkpoints | jq -e ".checkpoints[] | select(.taken // \"\" | startswith(\"$1\")) | .seq"; }

# Compares each date with what its own program has restored into `theirs/NUMBER`.
each_date_is_equal() {
    local n
    same "$(backups)" 5
    same "$(zoneward --json source ls | jq '.sources | length')" 1
    not has_trouble sudden-change
    restores "latest:$PWD/own" own
    zoneward checkpoints | grep "${dates[0]/T/ }"
    zoneward --json versions /old/laptop/big | grep -F "${dates[0]}"
    zoneward -q restore latest:/old/laptop --at 2022-01-01 --to by-time
    diff <(tree theirs/0 "$format") <(tree by-time "$format")
    for n in "${!dates[@]}"; do restores "$(number_of "${dates[n]}"):/old/laptop" "theirs/$n" "$format"; done
    below "$(stored)" $((8 << 20))

    # The rules go by the old dates, and the zone's own backup is not pushed out.
    zoneward --json forget --keep-daily 2 >judged
    same "$(jq -c '[.forget[].seq] | sort' judged)" "[$(number_of "${dates[0]}"),$(number_of "${dates[1]}")]"

    rm -r zone
    zoneward -q --passphrase-file words recover --target target --in-place --yes --api off
    not test -e /old
    for n in "${!dates[@]}"; do
        restores "$(number_of "${dates[n]}"):/old/laptop" "theirs/$n" "$format"
        "$python" -B "$root/docs/rescue/rescue.py" --target target --words-file words --checkpoint "$(number_of "${dates[n]}")" --to "rescued-$n"
        diff <(tree "theirs/$n" "$format") <(tree "rescued-$n/old/laptop" "$format")
    done
}

the_backups_of_restic_keep_their_dates() {
    restic -q init
    mkdir theirs
    for n in "${!dates[@]}"; do
        live "$n"
        restic -q backup --time "${dates[n]/T/ }" "$home"
        restic -q restore latest --target whole
        mv "whole$home" "theirs/$n"
    done
    follow getting-started/migrating.md 'restic mount' "s|/mnt/old|$PWD/old|g; s|/home/ann|$home|; /restic mount/a till test -d old/snapshots"
    fusermount3 -u old
    each_date_is_equal
}

the_backups_of_borg_keep_their_dates() {
    borg init -e none
    mkdir theirs whole
    for n in "${!dates[@]}"; do
        live "$n"
        borg create --timestamp "${dates[n]}" "::laptop-$((9 - n))" "$home"
        (cd whole && borg extract "::laptop-$((9 - n))")
        mv "whole$home" "theirs/$n"
    done
    follow getting-started/migrating.md 'borg mount' "s|/mnt/old|$PWD/old|g; s|/home/ann|$home|; s|/backup/repo|$PWD/repo|"
    borg umount old
    each_date_is_equal
}

the_backups_of_borg_keep_their_acls() {
    borg init -e none
    echo salaries >"$home/pay"; chmod 600 "$home/pay"; noise 3M >"$home/big"
    for n in 1 2; do
        setfacl -m "u:1234$n:rw" "$home/pay"
        getfacl -cn "$home/pay" >"acl-$n"
        borg create --timestamp "${dates[n]}" "::my laptop $n" "$home"
    done
    borg mount repo old
    says 4 'hides ACLs' source import /old/laptop old/*"$home" --dates mtime --apply
    borg umount old
    follow getting-started/migrating.md 'borg extract' "s|/var/tmp/borg|$PWD/extracted|g; s|home/ann|${home#/}|; s|/backup/repo|$PWD/repo|"
    for n in 1 2; do
        zoneward -q restore "$(number_of "${dates[n]}"):/old/laptop" --to "back-$n"
        diff "acl-$n" <(getfacl -cn "back-$n/pay")
    done
    below "$(stored)" $((5 << 20))
}

the_backups_of_rsnapshot_keep_their_dates() {
    printf '%s\t%s\n' config_version 1.2 link_dest 1 snapshot_root "$PWD/old/" cmd_rsync "$(command -v rsync)" cmd_cp "$(command -v cp)" \
        retain $'daily\t3' retain $'weekly\t3' backup "$home/"$'\tlocalhost/' >rsnapshot.conf
    mkdir theirs
    for n in "${!dates[@]}"; do
        live "$n"
        [ "$n" != 3 ] || rsnapshot -c rsnapshot.conf weekly
        rsnapshot -c rsnapshot.conf daily
        touch -d "${dates[n]}" old/daily.0
        cp -a "old/daily.0/localhost$home" "theirs/$n"
    done
    says 2 'has no date in its path' source import /old/laptop old/*/localhost
    follow getting-started/migrating.md 'daily,weekly' "s|/backup|$PWD/old|; s|/home/ann|$home|"
    each_date_is_equal
}

an_import_goes_on_after_a_cut_and_fills_nothing_from_another_date() {
    mkdir -p real/2020-01-0{1,2,3}/dir
    for n in 1 2 3; do for name in stays fails dir/inside; do echo "$name of $n" >"real/2020-01-0$n/$name"; done; done
    says 0 'nothing was stored' source import /old real/*
    same "$(backups)" 1
    says 4 'is already a source' source import "$PWD/own" real/* --apply
    says 2 'have the same date' source import /old real/2020-01-01 real/2020-01-02@2020-01-01T00:00
    says 2 'in the future' source import /old real/2020-01-01@2999-01-01

    # This process may not read everything.
    chown 1234 real/2020-01-02/{fails,dir}; chmod 700 real/2020-01-02/{fails,dir}
    local import=(setpriv '--bounding-set=-dac_override,-dac_read_search' zoneward source import /old real/* --apply)
    ZONEWARD_POINT=store-checkpoint:before:2 not "${import[@]}"
    # Neither a schedule nor a plain backup reads the source that is left.
    zoneward backup >said
    not grep /old said
    zoneward source ls | grep 'its import is unfinished'
    "${import[@]}" >said 2>&1 || same $? 3
    grep '(checkpoint 2 already has this date)' said
    same "$(backups)" 5
    zoneward -q restore "$(number_of 2020-01-02):/old" --to second
    same "$(find second -type f -exec cat {} +)" 'stays of 2'
    restores "$(number_of 2020-01-03):/old" real/2020-01-03

    # What could not be read is read when the command is typed again.
    zoneward source import /old real/* --apply
    restores "$(number_of 2020-01-02 | tail -1):/old" real/2020-01-02
    says 2 'two dates' source import /old real/2020-01-01/../2020-01-02

    # Nothing is written to the name, and the zone's own backup is as new as it was.
    zoneward -q source import "$PWD/name" real/2020-01-01 --apply
    zoneward -q restore latest --in-place
    not test -e name
    status '.last_checkpoint.content > "2021"'

    # A daemon does it too, and what is stored already is passed over.
    up --api off
    zoneward source import /old real/2020-01-03 real/2020-01-01@2020-02-01 --apply
    restores "$(number_of 2020-02-01):/old" real/2020-01-01
    down
}

# kept FILE: its versions in the backups that `forget --keep-last 1` keeps.
kept() {
    local seq
    for seq in $(zoneward --json forget --keep-last 1 | jq '.keep[].seq'); do
        zoneward cat "$seq" "/old/laptop/$1" 2>/dev/null || true
    done | sort | xargs
}
# write FOLDER TEXT
write() { mkdir -p "$home/$1"; echo "$2" >"$home/$1/file"; }

each_series_of_restic_is_kept() {
    restic -q init
    for day in 1 2; do
        write Pictures "photo-$day"
        # Two commands may begin in one second, and two computers may have the same folders.
        write Documents "laptop-$day"; restic -q backup --host laptop --time "2024-05-0$day 03:00:00" "$home/Documents"
        restic -q backup --host laptop --time "2024-05-0$day 03:00:00" "$home/Pictures"
        write Documents "desk-$day"; restic -q backup --host desk --time "2024-05-0$day 04:00:00" "$home/Documents"
    done
    follow getting-started/migrating.md 'restic mount' "s|/mnt/old|$PWD/old|g; s|/home/ann|$home|; /restic mount/a till test -d old/snapshots" >told 2>&1
    fusermount3 -u old
    grep 'these backups form 3 series' told
    same "$(kept Documents/file), $(kept Pictures/file)" 'desk-2 laptop-2, photo-2'
}

each_series_of_borg_is_kept() {
    borg init -e none
    for day in 1 2; do
        write Documents "laptop-$day"; borg create --timestamp "2024-05-0${day}T03:00:00" "::laptop-2024-05-0$day" "$home"
        write Documents "desk-$day"; borg create --timestamp "2024-05-0${day}T04:00:00" "::desk-2024-05-0$day" "$home"
    done
    borg mount repo old
    # A cut between two series joins none of them.
    ZONEWARD_POINT=store-checkpoint:before:3 not zoneward source import /old/laptop old/*"$home" --dates mtime --without-acls --apply
    follow getting-started/migrating.md 'borg mount' "/borg mount/d; s|/mnt/old|$PWD/old|g; s|/home/ann|$home|"
    borg umount old
    same "$(kept Documents/file)" 'desk-2 laptop-2'
}

no_date_gets_the_files_of_another_while_rsnapshot_runs() {
    local day run
    printf '%s\t%s\n' config_version 1.2 snapshot_root "$PWD/old/" cmd_rsync "$(command -v rsync)" cmd_cp "$(command -v cp)" \
        retain $'daily\t5' backup "$home/"$'\tlocalhost/' >rsnapshot.conf
    night() { write Documents "day-$1"; noise 4M >"$home/mail"; touch -d "2024-05-0$1" "$home"/{mail,Documents/file}; rsnapshot -c rsnapshot.conf daily; touch -d "2024-05-0$1 03:00" old/daily.0; }
    for day in 1 2 3; do night $day; done
    # The import stands still when it prints its first date, because this pipe is full.
    mkfifo line; exec 7<>line
    python3 -Sc 'import fcntl, os; os.write(7, bytes(fcntl.fcntl(7, fcntl.F_GETPIPE_SZ)))'
    zoneward source import /old/laptop old/daily.*/localhost"$home" --dates mtime --apply >line 2>said &
    run=$!
    till grep -q pipe_write "/proc/$run/wchan"
    night 4
    cat <&7 >/dev/null &
    not wait $run
    grep 'renamed or changed during the import' said
    same "$(backups)" 1

    follow getting-started/migrating.md 'daily,weekly' "s|/backup/{daily,weekly}|$PWD/old/daily|; s|/home/ann|$home|"
    for day in 1 2 3 4; do same "$(zoneward cat latest /old/laptop/Documents/file --at "2024-05-0${day}T12:00")" "day-$day"; done
}
