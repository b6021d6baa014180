# shellcheck shell=bash
# A zone of two nodes for tests of standby machines. Each node has its own /srv, its own libvirt and its own boot id.
# `attic` creates the zone and has the only vote, so it can take over from `nas`. It needs common.sh.
guests=$(dirname "${BASH_SOURCE[0]}")
export ZONEWARD_PASSPHRASE='guests of a test'
declare -A holder daemon
ip link set lo up

# on NODE: the next commands run there.
on() { node=$1; export ZONEWARD_HOME=$PWD/$1/zone XDG_STATE_HOME=$PWD/$1/notes; }
inside() { nsenter --target "${holder[$node]}" --mount env -C "$PWD" "$@"; }
zoneward() { inside zoneward "$@"; }
virsh() { inside virsh --connect qemu:///system "$@"; }

# switch_on NODE: boots a node, with libvirt if $has_libvirt is set. Its daemon is not started yet.
switch_on() {
    on "$1"
    mkdir -p "$node/srv"
    rm -rf "$node/booted" "$node/libvirt/run"
    cat /proc/sys/kernel/random/uuid >"$node/boot-id"
    # shellcheck disable=SC2016 # The inner shell expands it.
    unshare --mount --wd "$node" bash -c '. "$0/common.sh"; mount --bind srv /srv; mount --bind boot-id /proc/sys/kernel/random/boot_id
        [ -z "$1" ] || own_libvirt; touch booted; exec sleep infinity' "$guests" "${has_libvirt:-}" &
    holder[$node]=$!
    till test -e "$node/booted"
}
start_daemon() {
    local port=7100
    [ "$node" = attic ] || port=7200
    nsenter --target "${holder[$node]}" --mount env -C "$PWD" \
        zoneward up --no-discovery --listen 127.0.0.1:$port --api 127.0.0.1:$((port + 1)) >>"$node.log" 2>&1 &
    daemon[$node]=$!
    till bash -c ": </dev/tcp/127.0.0.1/$((port + 1))"
}
# Kills all that runs on a node.
pull_plug() {
    local all
    mapfile -t all < <(pgrep --ns "${holder[$1]}" --nslist mnt)
    kill -9 "${all[@]}" 2>/dev/null || true
    wait "${holder[$1]}" "${daemon[$1]}" 2>/dev/null || true
}

# two_nodes [TARGET]: makes the zone. The next commands run on nas.
two_nodes() {
    switch_on attic
    rm -rf target
    zoneward -q init --target "${1:-target}" --node-name attic >/dev/null 2>&1
    start_daemon
    zoneward -q node invite --name nas >code &
    local invite=$!
    till test -s code
    switch_on nas
    zoneward -q join "$(cat code)"
    wait $invite
    start_daemon
}

# mirrors QUESTION: whether jq answers yes about this node's line of `mirror ls`.
mirrors() { zoneward --json mirror ls | jq -e ".mirrors[] | select(.device == \"$node\") | $1" >/dev/null; }
is_current() { mirrors '.state == "current"'; }
newest() { zoneward --json checkpoints | jq '[.checkpoints[].seq] | max'; }
has_checkpoint() { [ "$(newest)" -ge "$1" ]; }
# back_up: backs up on nas, and goes on on attic once that knows the checkpoint $seq.
back_up() {
    on nas
    # With 3, the daemon has not yet seen that a target is back.
    zoneward -q backup "$@" || { [ $? = 3 ] && till zoneward -q backup "$@"; }
    seq=$(newest)
    on attic
    till has_checkpoint "$seq"
}
has_problem() { { zoneward --json status || true; } | jq -e ".troubles | any(.kind == \"$1\")" >/dev/null; }
