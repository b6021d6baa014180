# shellcheck shell=bash disable=SC2154,SC2034 # See common.sh.
SOURCE=dfs://photos
OMITTED=locked
ODD_KEY=-a%27%60ran%60%27b%22c%60ran%60%20%24%28ran%29%22%3B
key() { grep -oP "\"$1\":\"\\K[^\"]+" keys.json; }

# s3 KEY OPTION...: the key may have the ranges of curl.
s3() {
    curl -sf --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 -u "$(key access_key_id):$(key secret_access_key)" \
        -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "${@:2}" "http://$ADDRESS/photos/$1"
}
# put FOLDER WORD
put() { for keys in '[1-24]' $ODD_KEY; do s3 "$1/$keys" -X PUT --data-binary "$2 $PLAIN"; done; }
map() { zoneward dfs map photos "s3+http://$ADDRESS/photos/$1" --credentials-file keys.json; }

# It belongs to no device.
unset -f allow half
needs() { type curl rclone ss; }
is_well() { has_no_client "${ADDRESS#*:}" && s3 live/1; }
# Objects, and uploads that were begun.
inventory() { { s3 '?list-type=2&prefix=live'; s3 '?uploads='; } | grep -oP '<Key>\K[^<]+'; }
empty() { for keys in '[1-24]' $ODD_KEY '{locked,version}'; do s3 "live/$keys" -X DELETE || true; done; }
fill() { empty; put live first; }
add() { map live; zoneward source add $SOURCE; }
look() { { s3 'live/[1-24]'; s3 live/$ODD_KEY; } | cksum; }
change() { s3 live/1 -X PUT --data-binary "$PLAIN $RANDOM"; }
ravage() { put live encrypted; }
exchange() { put other/inside other; map other; }
fresh() { empty; s3 live/version -X PUT --data-binary 3; }
burn() { empty; }
finish_by_hand() { zoneward restore latest $SOURCE --in-place; }
back() { empty; zoneward restore latest $SOURCE --in-place; }
beside() { latest >&2; look_at out; }
by_hand() { look_at rescued/$SOURCE; }
# An object under a key of the client's own.
omit() {
    env -u AWS_CA_BUNDLE rclone copyto garage.toml :s3:photos/live/locked --no-check-dest --s3-no-check-bucket --s3-provider Other \
        --s3-endpoint "http://$ADDRESS" --s3-access-key-id "$(key access_key_id)" --s3-secret-access-key "$(key secret_access_key)" \
        --s3-sse-customer-algorithm AES256 --s3-sse-customer-key "$(key secret_access_key | cut -c1-32)"
}
