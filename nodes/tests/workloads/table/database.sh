# shellcheck shell=bash disable=SC2154,SC2034,SC2086 # See common.sh.
# The part that all servers share. Each has the database $SHOP, and `drop` removes that.
SOURCE=$SCHEME://main
SHOP=shop
COPY=old
# shellcheck source=/dev/null
. "$TESTS/servers/$SCHEME.sh"

add() { zoneward source add $SOURCE --from "$SOCKET" $CONTINUOUS; }
is_well() { answers; }
burn() { drop; }
back() { drop; zoneward restore latest:$SOURCE --into $SOURCE; }
# The restore of a log starts a private copy anyway.
drill() { [ "$CONTINUOUS" ] || zoneward check --drill; }
beside() {
    says 4 'exists already' restore latest:$SOURCE/$SHOP --into $SOURCE/$SHOP
    zoneward restore latest:$SOURCE/$SHOP --into $SOURCE/$COPY
    look $COPY
}
by_hand() { drop; guide; look; }
