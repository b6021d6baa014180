#!/bin/bash
# released_rescue.sh COMMIT: tries whether the rescue script of a release restores the golden zone with patches.
set -euo pipefail
cd "$(dirname "$(realpath "$0")")/../.."
golden=sectors/tests/golden/v3/patches
told() { python3 -c 'import json, sys; print(json.load(sys.stdin)[sys.argv[1]])' "$1" <"$golden/expected.json"; }

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
git show "$1:docs/rescue/rescue.py" >"$work/rescue.py"
ZONEWARD_WORDS=$(told words) python3 -B "$work/rescue.py" --target "$golden/store" --to "$work/out"
echo "$(told sha256)  $work/out$(told path)" | sha256sum --check
