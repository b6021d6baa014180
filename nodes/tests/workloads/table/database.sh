# shellcheck shell=bash disable=SC2154,SC2034,SC2086 # See common.sh.
# The part that all servers share. Each has the program $CLIENT and the database $SHOP, which `drop` removes.
SOURCE=$SCHEME://main
SHOP=shop
COPY=old
# shellcheck source=/dev/null
. "$TESTS/servers/$SCHEME.sh"

needs() { type "$CLIENT"; }
add() { zoneward source add $SOURCE --from "$SOCKET" $CONTINUOUS; }
burn() { drop; }
back() { drop; zoneward restore latest:$SOURCE --into $SOURCE; }
drill() { proves_by_drill; }
beside() {
    says 4 'already exists' restore latest:$SOURCE/$SHOP --into $SOURCE/$SHOP
    zoneward restore latest:$SOURCE/$SHOP --into $SOURCE/$COPY
    look $COPY
}
by_hand() { drop; guide; look; }
