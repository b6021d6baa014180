#!/usr/bin/env python3
"""Measures the peak memory of each step with one very long file.

    chaos-tests/bench/huge_file.py target/release/zoneward /dev/shm --tib 16 --pieces 1000000

The file has so many pieces of 4 KiB, spread evenly, and holes between them. Each piece is an extent, and so is each hole.
The folder's file system must take a file of that length: tmpfs, XFS and btrfs do. It needs room for the pieces.
"""

import argparse
import os
import random
import shutil
import subprocess
import tempfile
import time
from pathlib import Path

from measuring import Zone, parser_for

BLOCK = 4096
# So many pieces differ, and the others repeat them. That keeps the target small.
DISTINCT = 300_000


def piece(number: int) -> bytes:
    return random.Random(number % DISTINCT).randbytes(64) * (BLOCK // 64)


def measure(args: argparse.Namespace, work: Path) -> None:
    zone = Zone(args.program, work)

    def run(*words: str | Path) -> None:
        begun = time.monotonic()
        child = subprocess.Popen([*zone.command, "--quiet", *words], stdout=subprocess.DEVNULL)
        _, status, usage = os.wait4(child.pid, 0)
        if status:
            raise SystemExit(f"{words[0]} failed")
        print(f"{words[0]}: {time.monotonic() - begun:.1f} s, {usage.ru_maxrss >> 10} MiB", flush=True)

    def write(numbers: range, shift: int) -> None:
        with image.open("r+b", buffering=0) as file:
            for number in numbers:
                os.pwrite(file.fileno(), piece(number + shift), number * step)

    image, size = work / "source/disk.img", args.tib << 40
    step, changed = size // args.pieces // BLOCK * BLOCK, range(0, args.pieces, 100)
    image.parent.mkdir()
    image.touch()
    os.truncate(image, size)
    write(range(args.pieces), 0)
    run("init", "--target", work / "target")
    run("backup", image.parent)
    write(changed, 1)
    run("backup")
    shutil.rmtree(image.parent)
    run("check")
    run("restore", "latest", "--to", work / "out")
    with (work / "out" / image.relative_to("/")).open("rb", buffering=0) as file:
        stat = os.fstat(file.fileno())
        wanted = ((number * step, piece(number + (number in changed))) for number in range(args.pieces))
        is_sparse = stat.st_size == size and stat.st_blocks * 512 < args.pieces * BLOCK * 1.1
        if not is_sparse or any(os.pread(file.fileno(), BLOCK, at) != content for at, content in wanted):
            raise SystemExit("the restored file differs")


def main() -> None:
    parser = parser_for(__doc__)
    parser.add_argument("folder", help="where to work")
    parser.add_argument("--tib", type=int, default=16)
    parser.add_argument("--pieces", type=int, default=1_000_000)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=args.folder) as work:
        measure(args, Path(work).resolve())


if __name__ == "__main__":
    main()
