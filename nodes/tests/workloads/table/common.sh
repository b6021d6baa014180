# shellcheck shell=bash disable=SC2154,SC2034 # fixture.rs sets NAME, ADDRESS, CONTINUOUS and TESTS.
# A column's script sets SOURCE, and has these functions. No function is empty: a row would pass without having tried.
#
# needs      fails unless this machine can run the column
# fill       gives the live thing its first content again. That has the words $PLAIN, and something that is called $ODD
# add        makes it a source
# look       prints one line that tells its content
# change     changes a little; ravage changes or deletes most
# empty      leaves it without data
# burn       leaves nothing of it
# fresh      is how it looks on a new computer
# back       destroys it, and restores it from the latest backup
# beside     restores a copy beside it, and looks at that. If it has `--into`, a restore over it must be refused
# by_hand    brings it back from the folder `rescued`, and looks at it
# finds_odd  fails unless the thing called $ODD has come back
# inventory  lists all that a backup could leave in it, such as files, users, slots and bitmaps
# is_well    fails unless it runs as before, and nothing of a backup holds it
#
# If a column lacks one of these, `limit` in table.rs must say why:
#
# exchange   puts another one in its place
# half       is how it looks after a restore that was cut
# drill      proves its backup
# omit       has the next backup leave something out, and name that with the words $OMITTED
# look_at_mirror  is `look` for its mirror in the folder `mirror`
# redirect   puts a link that any user may change in its way, to the folder `private`. A backup says $NOT_FOLLOWED
#
# These steps check nothing, and only some columns need them:
#
# set_up          makes the live thing, once; tear_down ends what that has started
# allow           gives this device's consent
# finish_by_hand  does what a recovery cannot do by itself
own_tmp=${TMPDIR:-}
# shellcheck source=/dev/null
. "$TESTS/../../../chaos-tests/system/guests/common.sh"
if [ "$own_tmp" ]; then TMPDIR=$own_tmp; else unset TMPDIR; fi

PLAIN=plain-7731
NOT_FOLLOWED='other users can change the symlink'
# A shell that takes this name for code runs `ran`: without quotes, in single ones and in double ones.
# shellcheck disable=SC2016 # It must stay text.
ODD='-a'\''`ran`'\''b"c`ran` $(ran)";'
PATH=$PWD/trap:$PATH

# The command `ran` leaves the file trap/sprung/ran, whichever user calls it from whichever folder.
set_trap() {
    install -d -m 755 trap
    install -d -m 777 trap/sprung
    printf '#!/bin/sh\n: >"%s"\n' "$PWD/trap/sprung/ran" >trap/ran
    chmod 755 trap/ran
}
proves_trap() {
    for quote in '' "'" '"'; do
        (cd / && sh -c "echo $quote$ODD$quote")
        rm trap/sprung/ran
    done
}

if_needed() { if declare -F "$1" >/dev/null; then "$1"; fi; }
fresh() { exchange; }
half() { fresh; }
finds_odd() { latest; grep -F "$PLAIN" "$(find out -name "$ODD")"; }
allow() { zoneward source allow "$SOURCE"; }

is_root() { [ "$(id -u)" = 0 ]; }
on_other() { ZONEWARD_HOME=$PWD/other XDG_STATE_HOME=$PWD/notes "$@"; }
# Older releases make no drill by themselves.
no_drills() {
    if [[ $SOURCE =~ ^(postgres|mariadb|mongodb|redis): && $(zoneward source set --help) = *--auto-drill* ]]; then
        zoneward source set "$SOURCE" --auto-drill=no
    fi
}
# restored BACKUP: the checksums of its files, of which there must be some.
restored() {
    rm -rf out
    zoneward -q restore "$1:$SOURCE" --to out >&2
    find out -type f -exec cksum {} + | sort | grep .
}
latest() { restored latest; }
# Types the lines of a rescued backup's RESTORE.txt.
guide() { (set +eEu; trap - ERR; cd "rescued/$SOURCE" && eval "$(grep '^    ' RESTORE.txt)"; true) >&2; }

journal_len() { find "$1" -name '*.zwj' -exec cat {} + | wc -c; }
journal_exceeds() { [ "$(journal_len target)" -gt "$1" ]; }
has_journal() { [ "$(journal_len "$1")" -gt 0 ]; }
# The target's journals that have more than a header.
journals() { find target -name '*.zwj' -size +4096c; }
has_new_journal() { grep -qvxFf "$1" <(journals); }
fails_with_state_of_other() {
    find other target -name '*.zwj' -printf '%p %s\n'
    on_other zoneward status
    return 1
}
is_sent() { [ "$(journal_len target)" -ge "$(journal_len zone)" ]; }

# letters DIR WORD: writes enough files for an alarm.
letters() {
    mkdir -p "$1"
    for name in {1..24} "$ODD"; do echo "$2 $PLAIN $name" >"$1/$name"; done
}
look_at() { cat "$1"/{1..24} "$1/$ODD" | cksum; }
# files_in PATH: names, kinds, owners, modes and extended attributes.
files_in() { find "$1" -printf '%p %y %U %m\n' | sort; getfattr -Rhd -m - --absolute-names "$1"; }
# is_closed PATH: it exists, and no process has it or a file below it open.
is_closed() { [ -e "$1" ] && same "$(find /proc/[0-9]*/fd -lname "$1" -o -lname "$1/*" 2>/dev/null || true)" ''; }
# has_no_client PORT: a server listens there, and nobody is connected.
has_no_client() { [ "$(ss -Htln "sport = $1")" ] && same "$(ss -Htn state established "sport = $1")" ''; }
# A drill's exit code alone would not show that it ran.
proves_by_drill() { zoneward check --drill; says 0 'last verified by a drill' status --all; }
