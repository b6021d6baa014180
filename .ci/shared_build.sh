#!/bin/bash
# After the test build: the README's first command must find all its code built, and show the zone at work.
set -euo pipefail
cd "$(dirname "$(realpath "$0")")/.."
read -ra options < <(sed -n 's/^cargo run \(.*\) -- try --zone.*/\1/p' README.md)

# artifacts COMMAND...: each file that this command of cargo needs, with its features.
artifacts() {
  cargo "$@" -q --message-format json |
    jq -r 'select(.reason == "compiler-artifact") | "\(.filenames[0]) \(.features | join(","))"' | sort
}
of_trial=$(artifacts build --bin zoneward "${options[@]}")
of_tests=$(artifacts test --workspace --no-run)
apart=$(comm -23 <(echo "${of_trial:?}") <(echo "$of_tests"))
if [ "$apart" ]; then
  printf '%s\n' "The tests build these again. Compare their features, and mend test-build in nodes/Cargo.toml:" "$apart" >&2
  exit 1
fi
cargo run -q "${options[@]}" -- try --zone
