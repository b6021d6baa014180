# shellcheck shell=bash disable=SC2154,SC2034 # See common.sh.
SOURCE=stream://main

needs() { type getfattr; }
fill() { rm -f dump; { echo "$PLAIN"; seq 100000; } >dump; }
add() { zoneward source add $SOURCE --command "cat '$PWD/dump'"; }
look() { cksum <dump; }
change() { echo "$PLAIN $RANDOM" >>dump; }
ravage() { seq 200000 300000 >dump; }
empty() { : >dump; }
fresh() { echo 'no rows' >dump; }
burn() { rm dump; }
finish_by_hand() { latest >&2; cp out/* dump; }
back() { zoneward cat latest $SOURCE >dump; }
beside() { zoneward cat latest $SOURCE | cksum; }
by_hand() { cksum <rescued/$SOURCE; }
is_well() { is_closed "$PWD/dump"; }
inventory() { files_in dump; }
