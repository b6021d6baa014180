# shellcheck shell=bash disable=SC2154,SC2034 # fixture.rs sets NAME, ADDRESS, CONTINUOUS and TESTS.
# A column's script sets SOURCE, and has these functions. This file has the defaults.
#
# needs      fails unless this machine can run the column
# set_up     makes the live thing, once; tear_down ends what that has started
# fill       gives it its first content again. That has the words $PLAIN, and something that is called $ODD
# add        makes it a source
# look       prints one line that tells its content
# change     changes a little; ravage changes or deletes most
# empty      leaves it without data; exchange puts another one in its place
# burn       leaves nothing of it; finish_by_hand does what a recovery lists and cannot do by itself
# fresh      is how it looks on a new computer; half is how it looks after a restore that was cut
# back       destroys it, and restores it from the latest backup
# beside     restores a copy beside it, and looks at that. A restore over it must be refused
# by_hand    brings it back from the folder `rescued`, and looks at it
# omit       has the next backup leave something out, and name that with the words $OMITTED
# redirect   puts a link that any user may change in its way, to the folder `private`
# traces     prints what a backup keeps in it
# is_well    fails unless it runs as before
own_tmp=${TMPDIR:-}
# shellcheck source=/dev/null
. "$TESTS/../../../chaos-tests/system/guests/common.sh"
if [ "$own_tmp" ]; then TMPDIR=$own_tmp; else unset TMPDIR; fi

PLAIN=plain-7731
# shellcheck disable=SC2016 # It must stay text.
ODD='-a'\''b"c `touch ran` $(touch ran);'
HAS_TRACES=

needs() { :; }
set_up() { :; }
tear_down() { :; }
fresh() { exchange; }
half() { fresh; }
finish_by_hand() { :; }
drill() { :; }
finds_odd() { :; }
traces() { :; }
is_well() { :; }
allow() { zoneward source allow "$SOURCE"; }

is_root() { [ "$(id -u)" = 0 ]; }
on_other() { ZONEWARD_HOME=$PWD/other XDG_STATE_HOME=$PWD/notes "$@"; }
# Older releases make no drill by themselves.
no_drills() {
    if [[ $SOURCE =~ ^(postgres|mariadb|mongodb|redis): && $(zoneward source set --help) = *--auto-drill* ]]; then
        zoneward source set "$SOURCE" --auto-drill=no
    fi
}
latest() {
    rm -rf out
    zoneward -q restore "latest:$SOURCE" --to out >&2
    find out -type f -exec cksum {} + | sort
}
# Types the lines of a rescued backup's RESTORE.txt.
guide() { (set +eEu; trap - ERR; cd "rescued/$SOURCE" && eval "$(grep '^    ' RESTORE.txt)"; true) >&2; }

journal_len() { find "$1" -name '*.zwj' -exec cat {} + | wc -c; }
journal_exceeds() { [ "$(journal_len target)" -gt "$1" ]; }
has_journal() { [ "$(journal_len "$1")" -gt 0 ]; }
# The target's journals that have more than a header.
journals() { find target -name '*.zwj' -size +4096c; }
has_new_journal() { grep -qvxFf "$1" <(journals); }
is_sent() { [ "$(journal_len target)" -ge "$(journal_len zone)" ]; }

# letters DIR WORD: writes enough files for an alarm.
letters() {
    mkdir -p "$1"
    for name in {1..24} "$ODD"; do echo "$2 $PLAIN $name" >"$1/$name"; done
}
look_at() { cat "$1"/{1..24} "$1/$ODD" | cksum; }
