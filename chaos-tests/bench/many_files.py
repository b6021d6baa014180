#!/usr/bin/env python3
"""Measures a first backup, an unchanged backup and a restore of very many small files.

    chaos-tests/bench/many_files.py target/release/zoneward /mnt/scratch 1000000 4000000

Half of the files are empty and the others are equal, unless --distinct gives each its own content. The source is
deleted before the restore, so only one tree exists at a time. The exit code is 1 if a step takes 200 MiB or more, or if
a restored file is wrong. --look N also measures ls, versions and find in N checkpoints. Needs GNU time.
"""

import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from measuring import Zone, parser_for

MEMORY_MAX_MIB = 200


def name_of(number: int) -> str:
    """Names look random, so that catalogs and indexes do not compress better than real ones."""
    return f"{number * 0x9E3779B97F4A7C15 % 2**64:016x}.txt"


def files(root: Path, count: int, per_folder: int, distinct: bool) -> Iterator[tuple[int, str, bytes]]:
    """Yields each file's open folder, name and content. Missing folders are created."""
    for first in range(0, count, per_folder):
        path = root / f"folder-{first:08}"
        path.mkdir(parents=True, exist_ok=True)
        folder = os.open(path, os.O_RDONLY)
        for i in range(first, min(count, first + per_folder)):
            yield folder, name_of(i), b"%d\n" % i if distinct else b"small\n" * (i % 2)
        os.close(folder)


def create_files(root: Path, count: int, per_folder: int, distinct: bool) -> None:
    for folder, name, content in files(root, count, per_folder, distinct):
        file = os.open(name, os.O_WRONLY | os.O_CREAT, 0o644, dir_fd=folder)
        os.write(file, content)
        os.close(file)


def look(zone: Zone, checkpoints: int) -> None:
    """Times each question after the backups, without an index, and five times more. Each checkpoint adds a file."""
    folder = zone.source / "folder-00000000"
    for number in range(2, checkpoints):
        (folder / f"added-{number}").touch()
        zone.measure("backup", zone.source)

    def milliseconds(args: list[str | Path]) -> float:
        start = time.monotonic()
        answer = subprocess.run([*zone.command, *args], stdout=subprocess.PIPE, check=True)
        took = time.monotonic() - start
        if name_of(1).encode() not in answer.stdout and args[0] != "versions":
            sys.exit(f"{args[0]} did not show the file")
        return took * 1000

    questions: list[list[str | Path]] = [
        ["ls", "latest", folder],
        ["versions", folder / name_of(1)],
        ["find", name_of(1)],
        ["find", f"*{name_of(1)[4:-3]}[tT][xX][tT]"],
    ]
    for args, at_once in [(args, milliseconds(args)) for args in questions]:
        zone.delete_index()
        first, *later = (milliseconds(args) for _ in range(6))
        times = f"at once {at_once:4.0f} ms, without an index {first:5.0f} ms, then {statistics.median(later):4.0f} ms"
        print(f"{args[0]:>16}  {times}  {args[-1]}", flush=True)


def run(zone: Zone, count: int, per_folder: int, distinct: bool, checkpoints: int) -> bool:
    def step(name: str, *args: str | Path) -> int:
        wall, cpu, mib = zone.measure(*args)
        print(f"{count:>10,} files  {name:8}{wall:7.1f} s {cpu:7.1f} s of CPU {mib:5} MiB", flush=True)
        return mib

    source, out = zone.source, zone.work / "out"
    create_files(source, count, per_folder, distinct)
    zone.measure("init", "--target", zone.work / "target")
    peaks = [step("first", "backup", source), step("again", "backup", source)]
    if checkpoints:
        look(zone, checkpoints)
    subprocess.run(["rm", "-r", source], check=True)
    peaks.append(step("restore", "restore", "latest", "--to", out))
    for folder, name, content in files(out / source.relative_to("/"), count, per_folder, distinct):
        file = os.open(name, os.O_RDONLY | os.O_NOATIME, dir_fd=folder)
        if os.read(file, 100) != content:
            sys.exit(f"{name} was restored with other content")
        os.close(file)
    subprocess.run(["rm", "-r", out], check=True)
    return max(peaks) < MEMORY_MAX_MIB


def main() -> int:
    parser = parser_for(__doc__)
    parser.add_argument("scratch", type=Path, help="a folder with enough free inodes")
    parser.add_argument("counts", type=int, nargs="+")
    parser.add_argument("--per-folder", type=int, default=1000)
    parser.add_argument("--distinct", action="store_true")
    parser.add_argument("--look", type=int, default=0, metavar="N")
    args = parser.parse_args()
    within = True
    for count in args.counts:
        with tempfile.TemporaryDirectory(dir=args.scratch) as work:
            within &= run(Zone(args.program, Path(work).resolve()), count, args.per_folder, args.distinct, args.look)
    return 0 if within else 1


if __name__ == "__main__":
    sys.exit(main())
