# shellcheck shell=bash disable=SC2154,SC2034 # See common.sh. The script of a protocol sets KIND and has `address` and `serve`.
# shellcheck source=/dev/null
. "$TESTS/reach/servers.sh"
SOURCE=$KIND://ann
OMITTED=locked
LOGIN=(--credentials-file login.json)

set_up() { free_port >port; serve "$(<port)"; }
tear_down() { for server in *.pid; do end_server "${server%.pid}"; done; }
fill() { rm -rf live/*; letters live/Ann first; }
add() { zoneward source add "$SOURCE" --from "$(address Ann)" "${LOGIN[@]}"; }
look() { look_at live/Ann; }
change() { echo "$PLAIN $RANDOM" >>live/Ann/1; }
ravage() { letters live/Ann encrypted; }
empty() { find live/Ann -mindepth 1 -delete; }
exchange() { letters live/Bo/inside other; zoneward source set "$SOURCE" --from "$(address Bo)" "${LOGIN[@]}"; }
fresh() { empty; echo new >live/Ann/desktop.ini; }
burn() { empty; }
# Zoneward never writes to it. A person copies the files back.
back() { latest >&2; empty; cp -a out/. live/Ann; chmod -R a+rX live; }
finish_by_hand() { back; }
beside() { latest >&2; look_at out; }
by_hand() { look_at "rescued/$SOURCE"; }
omit() { echo secret >live/Ann/locked; chmod 0 live/Ann/locked; }
is_well() { has_no_client "$(<port)" && is_closed "$PWD/live/Ann"; }
inventory() { files_in live/Ann; }
