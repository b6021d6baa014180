# shellcheck shell=bash disable=SC2154,SC2034 # See common.sh.
KIND=smb
# shellcheck source=/dev/null
. "$TESTS/table/remote.sh"
# Windows has no quotation mark in a name.
ODD=${ODD//\"/}

needs() { is_root; type jq ss getfattr smbd smbpasswd; }
address() { echo "127.0.0.1:$(<port)/Users/$1"; }
serve() { serve_smb "$1"; }
