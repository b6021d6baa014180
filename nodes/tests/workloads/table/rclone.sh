# shellcheck shell=bash disable=SC2154,SC2034 # See common.sh.
KIND=rclone
# shellcheck source=/dev/null
. "$TESTS/table/remote.sh"
LOGIN=()

needs() { is_root; type jq ss getfattr rclone apache2 setpriv; }
address() { echo "drive:$1"; }
serve() { serve_webdav "$1"; }
