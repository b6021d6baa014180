#!/usr/bin/env python3
"""Measures how a first backup's time grows with the number of files.

    chaos-tests/bench/many_files_growth.py target/release/zoneward /mnt/ram-disk 1000000 4000000 10000000

The kernel's time for a file depends on how many it holds. So there is one tree for all runs, and each smaller source is
a folder of the next larger one. `du` walks each source too, as a control. Every eighth file has content: ten million
files then fit into 14 GiB of a RAM disk. Needs GNU time.
"""

import os
import shutil
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

from many_files import name_of
from measuring import Zone, parser_for

PER_FOLDER = 1000


def fill(source: Path, numbers: range) -> None:
    for first in numbers[::PER_FOLDER]:
        path = source / f"folder-{first:08}"
        path.mkdir(parents=True)
        folder = os.open(path, os.O_RDONLY)
        for i in range(first, min(numbers.stop, first + PER_FOLDER)):
            file = os.open(name_of(i), os.O_WRONLY | os.O_CREAT, 0o644, dir_fd=folder)
            if i % 8 == 0:
                os.write(file, b"%d\n" % i)
            os.close(file)
        os.close(folder)


def one_run(program: Path, scratch: Path, source: Path) -> tuple[float, float, int, float]:
    """Wall time, CPU time and memory of a first backup, and the time of `du`."""
    start = time.monotonic()
    subprocess.run(["du", "-s", source], stdout=subprocess.DEVNULL, check=True)
    control = time.monotonic() - start
    work = scratch / "zone"
    work.mkdir()
    zone = Zone(program, work)
    zone.measure("init", "--target", work / "target")
    figures = zone.measure("backup", source)
    shutil.rmtree(work)
    return *figures, control


def main() -> None:
    parser = parser_for(__doc__)
    parser.add_argument("scratch", type=Path, help="a folder with enough free inodes")
    parser.add_argument("counts", type=int, nargs="+")
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args()
    counts = sorted(set(args.counts))
    with tempfile.TemporaryDirectory(dir=args.scratch) as folder:
        scratch = Path(folder).resolve()
        sources = [scratch.joinpath(*["s"] * depth) for depth in range(len(counts), 0, -1)]
        for source, fewer, count in zip(sources, [0, *counts], counts, strict=False):
            fill(source, range(fewer, count))
        rounds = [[one_run(args.program, scratch, source) for source in sources] for _ in range(args.rounds)]
        for count, runs in zip(counts, zip(*rounds, strict=True), strict=True):
            wall, cpu, mib, control = map(statistics.median, zip(*runs, strict=True))
            each = ", ".join(f"{run[0]:.1f}" for run in runs)
            print(f"{count:>10,} files {wall:6.1f} s ({each}) {cpu:6.1f} s of CPU {mib:4.0f} MiB; du {control:.1f} s")


if __name__ == "__main__":
    main()
