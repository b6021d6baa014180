#!/usr/bin/env python3
"""Damages one place of a zone's only target, again and again. After each damage, all files must come back.

The target is shown through a read-only FUSE disk, which has the damage. `recover` is tried each time, and rescue.py each
fifth time. Needs root.
"""

import argparse
import collections
import errno
import os
import random
import re
import shutil
import struct
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

import poor_disk as fuse

BLOCK, MIB = 4096, 1 << 20
WRITES = (
    fuse.SETATTR,
    fuse.SYMLINK,
    fuse.MKNOD,
    fuse.MKDIR,
    fuse.UNLINK,
    fuse.LINK,
    fuse.WRITE,
)


@dataclass
class Damage:
    kind: str
    file: Path
    start: int
    end: int

    @staticmethod
    def draw(dice: random.Random, files: list[Path]) -> "Damage":
        """Half of them hit the largest file, and half of them lie near an end."""
        file = (
            max(files, key=os.path.getsize)
            if dice.random() < 0.5
            else dice.choice(files)
        )
        size, kind = (
            file.stat().st_size,
            dice.choice(["bit", "unreadable", "zeros", "noise", "cut"]),
        )
        near = min(size, dice.choice([BLOCK, 4 * BLOCK, 16 * BLOCK]))
        at = dice.choice(
            [
                dice.randrange(size),
                dice.randrange(size),
                dice.randrange(near),
                size - 1 - dice.randrange(near),
            ]
        )
        burst = MIB if size >= 32 * MIB else -(-size * 3 // 100)
        start, end = {
            "bit": (at, at + 1),
            "unreadable": (at // BLOCK * BLOCK, at // BLOCK * BLOCK + BLOCK),
            "cut": (size - dice.choice([burst, dice.randint(1, burst)]), size),
        }.get(kind, (at, at + burst))
        return Damage(kind, file, start, min(end, size))


class RottenDisk(fuse.Disk):
    damage = Damage("none", Path(), 0, 0)

    def attributes(self, path: bytes) -> bytes:
        told = super().attributes(path)
        is_cut = self.damage.kind == "cut" and path == bytes(self.damage.file)
        return (
            told[:8] + struct.pack("<Q", self.damage.start) + told[16:]
            if is_cut
            else told
        )

    def answer(self, op: int, path: bytes, body: bytes) -> bytes:
        if op in WRITES or (op == fuse.OPEN and body[0] & 3):
            raise OSError(errno.EROFS, "read-only")
        data, damage = super().answer(op, path, body), self.damage
        if op != fuse.READ or path != bytes(damage.file):
            return data
        offset = struct.unpack_from("<8xQ", body)[0]
        start, end = max(damage.start - offset, 0), min(damage.end - offset, len(data))
        if start >= end:
            return data
        if damage.kind == "unreadable":
            raise OSError(errno.EIO, "a bad block")
        if damage.kind == "cut":
            return data[:start]
        wrong = {
            "bit": bytes([data[start] ^ 1 << damage.start % 8]),
            "zeros": bytes(end - start),
        }
        return (
            data[:start]
            + wrong.get(damage.kind, bytes(b ^ 0x5A for b in data[start:end]))
            + data[end:]
        )


def run(
    *words: "str | Path", secret: str = "a passphrase of the test"
) -> "subprocess.CompletedProcess[str]":
    env = {
        **os.environ,
        "ZONEWARD_PASSPHRASE": secret,
        "ZONEWARD_WORDS": secret,
        "ZONEWARD_TEST_CHEAP_KEYS": "1",
    }
    return subprocess.run(
        words,
        env=env,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )


def content(folder: Path) -> dict[str, bytes]:
    return {file.name: file.read_bytes() for file in folder.glob("*")}


def trials(program: Path, count: int, dice: random.Random, work: Path) -> int:
    photos, target, disk, home = (
        work / name for name in ("photos", "target", "disk", "home")
    )
    photos.mkdir()
    disk.mkdir()
    run(program, "--home", home, "init", "--target", target).check_returncode()
    for numbers in (range(170), range(170, 200)):
        for number in numbers:
            (photos / f"{number}.jpg").write_bytes(dice.randbytes(200_000))
        run(program, "--home", home, "backup", photos).check_returncode()
    words = " ".join(
        re.findall(r"</span>([a-z]+)</li>", (home / "recovery-kit.html").read_text())
    )
    # The disk is mounted where the zone knows its target.
    target.rename(disk / "target")
    target.mkdir()
    files, right = (
        sorted(f for f in disk.rglob("*") if f.is_file() and f.stat().st_size),
        content(photos),
    )
    rotten, seen, failed = (
        RottenDisk(str(disk / "target"), False),
        collections.Counter[str](),
        0,
    )
    ways: list[list[str | Path]] = [
        [program, "--home", work / "new", "recover"],
        [sys.executable, Path(__file__).with_name("rescue.py"), "--words"],
    ]
    # Chance seldom meets a small file with a read error, so each of them gets one first.
    damages = [
        Damage("unreadable", file, 0, min(BLOCK, file.stat().st_size))
        for file in files
        if not file.suffix.startswith(".zw")
    ][:count]
    damages += [Damage.draw(dice, files) for _ in range(count - len(damages))]
    with fuse.mounted(str(disk / "target"), str(target), False, rotten):
        for number, damage in enumerate(damages):
            rotten.damage = damage
            seen.update(
                [
                    damage.kind,
                    damage.file.suffix
                    if damage.file.suffix.startswith(".zw")
                    else damage.file.name,
                ]
            )
            for way in ways[: 1 + (number % 5 == 0)]:
                done = run(
                    *way, "--target", target, "--to", work / "back", secret=words
                )
                if content(work / "back" / photos.relative_to("/")) != right:
                    failed += 1
                    print(
                        f"FAILED {number}: {damage}: {way[0]} ended with {done.returncode}\n{done.stderr[-600:]}",
                        flush=True,
                    )
                for made in ("back", "new"):
                    shutil.rmtree(work / made, ignore_errors=True)
    print(
        f"{count} damages, {failed} failures: "
        + ", ".join(f"{what} {n}" for what, n in sorted(seen.items()))
    )
    return failed


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, metavar="PROGRAM")
    parser.add_argument("--damages", type=int, default=1000)
    parser.add_argument("--seed", type=int, default=1)
    given = parser.parse_args()
    with tempfile.TemporaryDirectory(dir="/dev/shm") as work:
        return min(
            1,
            trials(
                given.program.resolve(),
                given.damages,
                random.Random(given.seed),
                Path(work),
            ),
        )


if __name__ == "__main__":
    sys.exit(main())
