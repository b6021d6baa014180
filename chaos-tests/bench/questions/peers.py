"""Zoneward beside other programs for backups."""

import os
import random
import shutil
from collections.abc import Iterator
from pathlib import Path

from measuring import run

from .bench import MIB, Bench, Row, compare_and_remove, films

#: Each tool's commands to begin, back up and restore. They run in a new folder; $1 is the source, and $2 names the backup.
TOOLS = {
    "Zoneward": ['"$0" init --target store', '"$0" -q backup "$1"', '"$0" -q restore latest --to out'],
    "restic": ["restic init", 'restic -q backup "$1"', "restic -q restore latest --target out"],
    "BorgBackup": ["borg init -e repokey-blake2", 'borg create -C zstd "::$2" "$1"', 'cd out; borg extract "::$2"'],
    "bupstash": ["bupstash new-key -o key; bupstash init", 'bupstash put -q "n=$2" "$1"', 'bupstash restore -q --into out "n=$2"'],
}
SETTINGS = """export HOME=$PWD XDG_CACHE_HOME=$PWD/cache ZONEWARD_HOME=home RESTIC_PASSWORD=bench RESTIC_REPOSITORY=store
export BORG_PASSPHRASE=bench BORG_REPO=$PWD/store BUPSTASH_KEY=key BUPSTASH_REPOSITORY=store
"""
STEPS = {"first backup": 0.55, "no change": None, "restore": 0.55}


def tree(folder: Path, mib: int) -> Path:
    left = mib * MIB
    for file in (file for top in ("share", "include", "lib") for file in sorted(Path("/usr", top).rglob("*"))):
        if file.is_file() and not file.is_symlink() and file.stat().st_size < MIB:
            copy = folder / file.relative_to("/usr")
            copy.parent.mkdir(parents=True, exist_ok=True)
            left -= copy.write_bytes(file.read_bytes())
            if left < 0:
                return folder
    raise SystemExit("/usr has too few small files")


def image(folder: Path, mib: int) -> Path:
    folder.mkdir()
    dice = random.Random(1)
    with (folder / "disk.img").open("wb") as file:
        for _ in range(mib // 8):
            file.writelines([bytes(2 * MIB), dice.randbytes(MIB).hex().encode(), dice.randbytes(4 * MIB)])
    return folder


def peers(bench: Bench) -> Iterator[Row]:
    """Compared with other tools

    Each set has 500 MiB: `tree` is small files from `/usr`, `media` does not compress, and `image` is one file of zeros, digits and
    noise. The tools take turns, with a local target and a warm page cache. The goal is set against the quickest other tool.
    """
    work = bench.ram / "work"
    for name, make in ("tree", tree), ("media", films), ("image", image):
        source = make(bench.ram / name, bench.scaled(500, least=8))
        for tool, (init, backup, restore) in list(TOOLS.items()) * bench.rounds:
            os.makedirs(work / "out")
            shell = ["env", "-C", str(work), "sh", "-ec"]
            run(*shell, SETTINGS + init, bench.program)
            for step, script, label in zip(STEPS, (backup, backup, restore), "abb", strict=True):
                bench.time(f"{name} {step} {tool}", *shell, SETTINGS + script, bench.program, source, label)
            compare_and_remove(source, work / "out")
            shutil.rmtree(work)
        shutil.rmtree(source)
        for step, goal in STEPS.items():
            ours, *others = [(bench.median(f"{name} {step} {tool}"), tool) for tool in TOOLS]
            for rank, (seconds, tool) in enumerate(sorted(others)[: None if name == "tree" else 1]):
                yield Row(f"`{name}`, {step}", ours[0], "s", tool, seconds, None if rank else goal)


def edit_files(folder: Path, dice: random.Random) -> None:
    files = sorted(file for file in folder.rglob("*") if file.is_file())
    for file in dice.sample(files, max(len(files) // 100, 1)):
        with file.open("ab") as out:
            out.write(dice.randbytes(40).hex().encode() + b"\n")


def patch_image(folder: Path, dice: random.Random) -> None:
    with (folder / "disk.img").open("r+b") as file:
        blocks = file.seek(0, os.SEEK_END) // 4096
        left = blocks // 100
        while left > 0:
            count = dice.randint(1, 16)
            file.seek(dice.randrange(blocks - count) * 4096)
            left -= file.write(dice.randbytes(count * 4096)) // 4096


def stored_mib(store: Path) -> float:
    """Without the file with which Zoneward reserves space on a disk."""
    return sum(file.stat().st_size for file in store.rglob("*") if file.is_file() and file.name != "zoneward-reserve") / MIB


def stored(bench: Bench) -> Iterator[Row]:
    """Stored bytes

    The sets are those above. Each night, 1 % of the files of `tree` get another line, and 1 % of `image` is overwritten with noise, in
    writes of 4 to 64 KiB. A night is the mean of five. Zoneward's bytes include the parity that it adds on a sole target. The goal is
    set against the other tool that stores least.
    """
    nights = 5
    for name, make, change in ("tree", tree, edit_files), ("image", image, patch_image):
        source = make(bench.ram / name, bench.scaled(500, least=8))
        sizes: dict[str, list[float]] = {tool: [] for tool in TOOLS}
        for night in range(nights + 1):
            if night:
                change(source, random.Random(night))
            for tool, (init, backup, _) in TOOLS.items():
                work = bench.ram / "work" / tool
                work.mkdir(parents=True, exist_ok=True)
                for script in [backup] if night else [init, backup]:
                    run("env", "-C", work, "sh", "-ec", SETTINGS + script, bench.program, source, str(night))
                sizes[tool].append(stored_mib(work / "store"))
        shutil.rmtree(bench.ram / "work")
        shutil.rmtree(source)
        first = [(series[0], tool) for tool, series in sizes.items()]
        nightly = [((series[-1] - series[0]) / nights, tool) for tool, series in sizes.items()]
        for step, goal, (ours, *others) in ("first backup", None, first), ("a night", 0.5, nightly):
            least, tool = min(others)
            yield Row(f"`{name}`, {step}", ours[0], "MiB", tool, least, goal)
