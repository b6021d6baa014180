#!/usr/bin/env python3
"""Measures a first backup, an unchanged backup and a restore of very many small files.

    tests/many_files.py target/release/zoneward /mnt/scratch 1000000 4000000

Half of the files are empty and the others are equal, unless --distinct gives each its own content. The source is
deleted before the restore, so only one tree exists at a time. The exit code is 1 if a step takes 200 MiB or more, or if
a restored file is wrong. Needs GNU time.
"""

import argparse
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

MEMORY_MAX_MIB = 200


def files(root: Path, count: int, per_folder: int, distinct: bool) -> Iterator[tuple[int, str, bytes]]:
    """Yields each file's open folder, name and content. Missing folders are created."""
    for first in range(0, count, per_folder):
        path = root / f"folder-{first:08}"
        path.mkdir(parents=True, exist_ok=True)
        folder = os.open(path, os.O_RDONLY)
        for i in range(first, min(count, first + per_folder)):
            yield folder, f"file-{i:08}.txt", b"%d\n" % i if distinct else b"small\n" * (i % 2)
        os.close(folder)


def measure(program: Path, work: Path, *args: str | Path) -> tuple[float, float, int]:
    """Runs one command, and returns its wall time, CPU time and peak memory in MiB."""
    os.sync()
    env = dict(os.environ, ZONEWARD_HOME=str(work / "home"), ZONEWARD_PASSPHRASE="many small files")
    command: list[str | Path] = ["time", "-o", work / "time", "-f", "%e %U %S %M", program, "--quiet", *args]
    subprocess.run(command, env=env, stdout=subprocess.DEVNULL, check=True)
    wall, user, system, kib = map(float, (work / "time").read_text().split())
    return wall, user + system, int(kib) >> 10


def run(program: Path, work: Path, count: int, per_folder: int, distinct: bool) -> bool:
    def step(name: str, *args: str | Path) -> int:
        wall, cpu, mib = measure(program, work, *args)
        print(f"{count:>10,} files  {name:8}{wall:7.1f} s {cpu:7.1f} s of CPU {mib:5} MiB", flush=True)
        return mib

    source, out = work / "source", work / "out"
    for folder, name, content in files(source, count, per_folder, distinct):
        file = os.open(name, os.O_WRONLY | os.O_CREAT, 0o644, dir_fd=folder)
        os.write(file, content)
        os.close(file)
    measure(program, work, "init", "--target", work / "target")
    peaks = [step("first", "backup", source), step("again", "backup", source)]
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
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=Path)
    parser.add_argument("scratch", type=Path, help="a folder with enough free inodes")
    parser.add_argument("counts", type=int, nargs="+")
    parser.add_argument("--per-folder", type=int, default=1000)
    parser.add_argument("--distinct", action="store_true")
    args = parser.parse_args()
    within = True
    for count in args.counts:
        with tempfile.TemporaryDirectory(dir=args.scratch) as work:
            within &= run(args.program.resolve(), Path(work).resolve(), count, args.per_folder, args.distinct)
    return 0 if within else 1


if __name__ == "__main__":
    sys.exit(main())
