#!/usr/bin/env python3
"""Chooses the slot of long tests that `.ci/run` runs for HEAD. Prints its name, and the reason on standard error.

A run may have a new machine and a fresh clone, so the history is its only memory. The commits are cut into turns:
a turn ends three hours after its first commit. Even turns take the next slot in rotation. Odd turns take the slot with
the most changed lines in this turn and the one before.
"""

import argparse
import subprocess
import sys
from collections import Counter
from fnmatch import fnmatch
from pathlib import Path

TURN_SECONDS = 3 * 3600

# In the order of the rotation. `.ci/run` has a function slot_NAME for each.
SLOTS = ["cluster", "daemon", "workloads", "chaos", "slow", "cases", "table", "console", "faults", "seeds", "systems", "upgrades", "guests", "install"]

# The first row that matches a path counts. Its first slot is the one that the path concerns most.
CONCERNS = [
    ("systems", "README.md docs/getting-started/tutorial.md docs/getting-started/install.md docs/getting-started/docker-nas.md deploy/* chaos-tests/system/manual/*"),
    ("systems", "nodes/tests/browser/first_day.* nodes/src/commands/cluster/service.rs"),
    ("systems slow", "docs/recovery/ransomware.md chaos-tests/system/ruin* sectors/src/ransomware/content_profile* sectors/src/ransomware/detection* actors/backup/src/ransomware* actors/restore/src/undo*"),
    ("systems", "chaos-tests/system/nights.py"),
    ("cluster chaos upgrades systems", "actors/src/roles/uploader*"),
    ("cluster", "docs/dev/api.md docs/*.json"),
    ("table", "nodes/tests/workloads/table*"),
    ("guests", "docs/recovery/standby.md chaos-tests/system/standby.sh"),
    ("workloads guests table seeds", "*/standby.rs actors/restore/src/mirror/images* chaos-tests/system/guests/nodes.sh"),
    ("workloads", "docs/sources/databases* docs/sources/docker.md docs/sources/streams.md docs/getting-started/home-server.md nodes/tests/workloads/*"),
    ("faults", "docs/rescue/*.py chaos-tests/single-faults/* chaos-tests/support/* chaos-tests/system/mounts.sh chaos-tests/system/classes.sh"),
    ("slow", "chaos-tests/bench/large*"),
    ("", "*.md docs/* */fuzz/* chaos-tests/bench/* nodes/ops/po/*"),
    ("install", "*Cargo.toml Cargo.lock .cargo/* nodes/build.rs"),
    ("cases", ".ci/cases"),
    ("workloads table guests", "chaos-tests/system/guests/common.sh actors/restore/src/from_image.rs"),
    ("guests", "chaos-tests/system/guests*"),
    ("upgrades", "chaos-tests/harness/*years* chaos-tests/harness/*house* chaos-tests/harness/*nights* chaos-tests/harness/*promises*"),
    ("upgrades", "chaos-tests/harness/*upgrade* consensus/model/src/commands.rs consensus/model/src/commands/[ekl]*"),
    ("upgrades cluster slow cases", "nodes/ops/src/zone/feature_level.rs"),
    ("seeds", "chaos-tests/harness/src/seeds* chaos-tests/simulation/*"),
    ("chaos seeds upgrades", "chaos-tests/harness/* chaos-tests/system/moves.py"),
    ("console cluster", "nodes/console/src/* nodes/http/src/console* nodes/pictures/* nodes/tests/browser/* nodes/src/commands/assistant*"),
    ("table workloads cases", "actors/sources/src/sanity* actors/sources/src/consent/admission.rs actors/sources/src/leftovers.rs actors/sources/src/lib.rs"),
    ("table workloads cases", "actors/sources/src/dispatch.rs actors/sources/src/kind.rs actors/sources/src/lookup.rs actors/sources/src/context.rs"),
    ("workloads table guests", "actors/sources/src/kinds/vm* actors/sources/src/kinds/disk* actors/sources/src/kinds/qemu* actors/sources/src/workload_restore.rs actors/sources/src/kinds/shared/image/about*"),
    ("workloads table cases", "actors/sources/* sectors/base/src/child* targets/src/remote* targets/src/adapters/rclone* */src/*workload*"),
    ("workloads cluster", "nodes/ops/src/sources/remote* nodes/ops/src/sources/drills* nodes/ops/src/sources/import*"),
    ("daemon cluster slow", "nodes/src/commands/driver* nodes/ops/src/backups* actors/backup/src/work* nodes/tests/it/without_daemon.txt"),
    ("cluster", "nodes/http/* nodes/tests/cluster/* nodes/tests/support/* nodes/src/daemon*"),
    ("cluster daemon chaos upgrades", "actors/src/* transport/*"),
    ("cluster seeds", "actors/backup/src/follow* actors/backup/src/journal* actors/restore/src/mirror* actors/restore/src/moment*"),
    ("slow", "nodes/tests/it/*"),
    ("slow cluster seeds upgrades", "consensus/*"),
    ("faults slow", "targets/* sectors/*"),
    ("slow faults cases", "actors/*"),
    ("cluster slow cases", "nodes/*"),
]


def git(top: Path, *args: str) -> str:
    return subprocess.check_output(["git", *args], cwd=top, text=True)


def first_commits_of_turns(top: Path) -> list[str]:
    firsts: list[str] = []
    end = 0
    for line in git(top, "log", "--first-parent", "--reverse", "--format=%H %ct").splitlines():
        commit, time = line.split()
        if int(time) >= end:
            firsts.append(commit)
            end = int(time) + TURN_SECONDS
    return firsts


def slots_of(path: str) -> list[str]:
    for slots, patterns in CONCERNS:
        if any(fnmatch(path, pattern) for pattern in patterns.split()):
            return slots.split()
    return []


def concerned_slots(top: Path, base: str) -> list[str]:
    """The slots that the changes since `base` concern, the most concerned first."""
    direct: Counter[str] = Counter()
    further: Counter[str] = Counter()
    for entry in git(top, "diff", "--numstat", "--no-renames", "-z", base).split("\0")[:-1]:
        added, deleted, path = entry.split("\t", 2)
        # A binary file has no lines.
        lines = 1 if added == "-" else int(added) + int(deleted)
        slots = slots_of(path)
        direct.update(dict.fromkeys(slots[:1], lines))
        further.update(dict.fromkeys(slots, lines))
    return sorted(further, key=lambda slot: (-direct[slot], -further[slot]))


def choose(top: Path) -> tuple[str, str]:
    """The slot, and why."""
    firsts = first_commits_of_turns(top)
    turn = len(firsts) - 1
    base = firsts[0] if turn < 2 else firsts[-2] + "^"
    since = git(top, "rev-parse", "--short=8", base).strip()
    concerned = concerned_slots(top, base)
    if turn % 2 == 0:
        slot = SLOTS[turn // 2 % len(SLOTS)]
        reason = "by rotation"
    elif concerned:
        slot = concerned[0]
        reason = "by the changed paths"
    else:
        # Half a round ahead, so that the next turn does not repeat it.
        slot = SLOTS[(turn + len(SLOTS)) // 2 % len(SLOTS)]
        reason = "by rotation, because no changed path concerns a slot"
    reason = f"turn {turn} takes the slot {slot}, {reason}"
    others = [other for other in concerned if other != slot]
    if others:
        reason += f"\nthe changes since {since} also concern: .ci/run slot {' '.join(others)}"
    return slot, reason


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--list", action="store_true", help="print all slots")
    if parser.parse_args().list:
        print(*SLOTS)
        return
    top = Path(__file__).resolve().parent.parent
    if git(top, "rev-parse", "--is-shallow-repository").strip() == "true":
        sys.exit("a shallow clone would always get the same slot: git fetch --unshallow")
    slot, reason = choose(top)
    print(reason, file=sys.stderr)
    print(slot)


if __name__ == "__main__":
    main()
