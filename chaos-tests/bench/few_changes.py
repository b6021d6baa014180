#!/usr/bin/env python3
"""Measures a daemon's backup of ten changed files among very many: by file events, and by a scan.

    chaos-tests/bench/few_changes.py target/release/zoneward /dev/shm 1000000

A schedule makes the first kind and `zoneward backup` the second, in turns, so each round takes a minute. A time is that
of the whole checkpoint, from the daemon's log. The exit code is 1 if the events take over a tenth of the scan's time.
"""

import json
import os
import random
import statistics
import sys
import tempfile
import time
from pathlib import Path

from many_files import create_files, name_of
from measuring import Zone, parser_for

WAIT_S = 600


def checkpoint_ms(log: Path, number: int, count: int) -> int:
    """Waits for the end of a checkpoint."""
    for _ in range(WAIT_S):
        lines = (json.loads(line) for line in log.read_text().split("\n")[:-1] if "checkpoint done" in line)
        for fields in (line.get("fields", line) for line in lines):
            if fields["checkpoint"] == number:
                if fields["files"] != count:
                    sys.exit(f"checkpoint {number} counts {fields['files']} files")
                return int(fields["ms"])
        time.sleep(1)
    sys.exit(f"checkpoint {number} did not end")


def run(program: Path, work: Path, count: int, per_folder: int, rounds: int) -> float:
    """Returns the ratio of the medians."""
    source, log, dice = work / "source", work / "log", random.Random(1)
    zone = Zone(program, work)

    def zoneward(*args: str | Path) -> str:
        return zone.run("--quiet", *args)

    def measure(number: int, is_scheduled: bool) -> int:
        paths = [source / f"folder-{i - i % per_folder:08}" / name_of(i) for i in dice.sample(range(count), 10)]
        for path in paths:
            path.write_text(f"{number} {path}")
        if is_scheduled:
            zoneward("schedule", "set", "--cron", "* * * * *", "--idle-wait", "0")
        else:
            zoneward("schedule", "set", "--cron", "0 0 29 2 *")
            zoneward("backup")
        took = checkpoint_ms(log, number, count)
        if any(zoneward("cat", str(number), path) != f"{number} {path}" for path in paths):
            sys.exit(f"checkpoint {number} lacks a change")
        return took

    create_files(source, count, per_folder, distinct=False)
    os.sync()
    zoneward("init", "--target", work / "target")
    zoneward("backup", source)
    with log.open("w") as to, zone.daemon("up", "--api", "off", "--log-format", "json", log=to):
        print(f"the scan that begins the watch: {measure(2, False)} ms", flush=True)
        times = [measure(3 + turn, turn % 2 == 0) for turn in range(2 * rounds)]
    for name, some in ("by events", times[0::2]), ("by a scan", times[1::2]):
        print(f"{name}: {statistics.median(some):.0f} ms, the median of {some}")
    return statistics.median(times[0::2]) / statistics.median(times[1::2])


def main() -> int:
    parser = parser_for(__doc__)
    parser.add_argument("scratch", type=Path, help="a folder with enough free inodes")
    parser.add_argument("count", type=int)
    parser.add_argument("--per-folder", type=int, default=1000)
    parser.add_argument("--rounds", type=int, default=5)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=args.scratch) as work:
        ratio = run(args.program, Path(work).resolve(), args.count, args.per_folder, args.rounds)
    print(f"ratio: {ratio:.3f}")
    return 0 if ratio <= 0.1 else 1


if __name__ == "__main__":
    sys.exit(main())
