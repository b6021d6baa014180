# shellcheck shell=bash disable=SC2154,SC2034 # See common.sh.
KIND=sftp
# shellcheck source=/dev/null
. "$TESTS/table/remote.sh"

needs() { is_root; type jq ss getfattr sshd setpriv; }
address() { echo "127.0.0.1:$(<port)$PWD/live/$1"; }
serve() { serve_sftp "$1"; }
