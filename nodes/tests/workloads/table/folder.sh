# shellcheck shell=bash disable=SC2154,SC2034,SC2086 # See common.sh.
SOURCE=$PWD/live/files
OMITTED='(7): they are now excluded'

needs() { is_root; type getfattr; mount -t tmpfs other m; umount m; }
# With it, row 11 damages a part of the sector that only a full read meets.
set_up() { head -c 3500K /dev/urandom >film; }
tear_down() { if mountpoint -q "$SOURCE"; then umount "$SOURCE"; fi; }
# Each row fills it anew. With new times, another device would refuse it as a copy of unknown age.
fill() { tear_down; rm -rf live; letters "$SOURCE" first; cp film "$SOURCE"; touch -d 2020-01-01 "$SOURCE"/*; }
add() { zoneward source add "$SOURCE" $CONTINUOUS; }
look() { look_at "$SOURCE"; }
change() { echo "$PLAIN $RANDOM" >>"$SOURCE/1"; }
ravage() { letters "$SOURCE" encrypted; }
empty() { find "$SOURCE" -mindepth 1 -delete; }
exchange() { mount -t tmpfs other "$SOURCE"; letters "$SOURCE" other; }
fresh() { empty; echo new >"$SOURCE/.bashrc"; }
half() { cp -a "$SOURCE" live/copy; rm -r "$SOURCE" live/copy/24; mv live/copy "$SOURCE"; }
burn() { rm -r live; }
back() { rm -r "$SOURCE"; zoneward restore latest "$SOURCE" --in-place; }
beside() { latest >&2; look_at out; }
by_hand() { look_at "rescued$SOURCE"; }
omit() { zoneward source set "$SOURCE" --exclude 7; }
redirect() { chmod 777 live; rm -r "$SOURCE"; ln -s ../private "$SOURCE"; }
is_well() { is_closed "$SOURCE"; }
inventory() { files_in live; }
look_at_mirror() { look_at mirror; }
