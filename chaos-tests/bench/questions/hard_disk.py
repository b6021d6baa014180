"""The seeks of a spinning disk, counted in a model."""

import random
import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from measuring import run

from .bench import MIB, Bench, Row, compare_and_remove
from .spinning import SpinningDisk

BLOCK = 4096
DISKS = ["source", "target", "second", "home"]
SETTINGS = """export HOME=$PWD/home XDG_CACHE_HOME=$PWD/home/cache ZONEWARD_HOME=$PWD/home/zoneward
export RESTIC_REPOSITORY=target/store RESTIC_PASSWORD=bench RESTIC_FROM_PASSWORD=bench BORG_REPO=$PWD/target/store BORG_PASSPHRASE=bench
"""


@dataclass
class Tool:
    """Commands for a shell in the folder that has the disks. $0 is Zoneward, $1 the source, and $2 the number of the night."""

    name: str
    init: str
    backup: str
    restore: str
    check: str
    prune: str
    copy: str | None


TOOLS = [
    Tool(
        "Zoneward",
        init='"$0" init --target target/store',
        backup='"$0" backup "$1"',
        restore='"$0" restore latest --to second/out',
        check='"$0" check --read-data',
        prune='"$0" forget --keep-last 1 --now --apply; "$0" prune --max-waste 0 --owner --apply',
        copy='"$0" target add second/store --name second; "$0" backup',
    ),
    Tool(
        "restic",
        init="restic init",
        backup='restic backup "$1"',
        restore="restic restore latest --target second/out",
        check="restic check --read-data",
        prune="restic forget --keep-last 1 --prune --max-unused 0",
        copy="restic -r second/store init; restic -r second/store copy --from-repo target/store",
    ),
    Tool(
        "BorgBackup",
        init="borg init -e repokey",
        backup='borg create "::$2" "$1"',
        restore='mkdir second/out; cd second/out; borg extract "::$2"',
        check="borg check --verify-data",
        prune="borg prune --keep-last 1; borg compact --threshold 0",
        copy=None,
    ),
]


@dataclass
class Files:
    name: str
    folders: int
    per_folder: int
    mean_len: int
    #: Picks the files of a night. One block is written for each time that a file is named.
    changed: Callable[[random.Random, list[Path]], list[Path]]

    def create(self, source: Path, dice: random.Random) -> list[Path]:
        """The names are random, so their order is not that on the disk. The lengths spread evenly around their mean."""
        paths = []
        for number in range(self.folders):
            folder = source / f"folder-{number:02}"
            folder.mkdir(parents=True)
            for place in range(self.per_folder):
                path = folder / dice.randbytes(6).hex()
                path.write_bytes(dice.randbytes(round(self.mean_len * (0.5 + (place + 0.5) / self.per_folder))))
                paths.append(path)
        return paths


def model_seconds(bench: Bench, tool: Tool, files: Files) -> dict[str, float]:
    """Takes one tool through all steps, on new disks."""
    work = bench.ram / "disks"
    work.mkdir()
    source = work / "source/files"
    dice = random.Random(1)
    nights = bench.scaled(12)
    seconds = {}
    with ExitStack() as stack:
        disks = [SpinningDisk(stack, work / name) for name in DISKS]

        def shell(script: str, night: int) -> None:
            run("env", "-C", work, "sh", "-ec", SETTINGS + script, bench.program, source, str(night))

        def count(step: str, script: str, night: int) -> None:
            for disk in disks:
                disk.start_cold()
            shell(script, night)
            seconds[step] = max(disk.stop() for disk in disks)

        paths = files.create(source, dice)
        shell(tool.init, 0)
        count("first backup", tool.backup, 0)
        count("restore", tool.restore, 0)
        shutil.rmtree(work / "second/out")
        for night in range(1, nights + 1):
            for path in files.changed(dice, paths):
                with path.open("r+b") as file:
                    file.seek(dice.randrange(path.stat().st_size // BLOCK) * BLOCK)
                    file.write(dice.randbytes(BLOCK))
            shell(tool.backup, night)
        count(f"restore after {nights} nights", tool.restore, nights)
        compare_and_remove(source, work / "second/out")
        count("check", tool.check, nights)
        count("prune", tool.prune, nights)
        if tool.copy:
            count("copy to a second disk", tool.copy, nights)
            copied = int(run("du", "-sb", work / "second/store").split()[0])
            assert copied >= sum(path.stat().st_size for path in paths), f"{tool.name} has copied only {copied} bytes"
    shutil.rmtree(work)
    return seconds


def hard_disk(bench: Bench) -> Iterator[Row]:
    """A spinning disk

    These times are calculated. The source, each target and the state directory are on ext4 over a device that counts.
    A seek of over 1 MiB and a flush
    count 10 ms, bytes count at 150 MB/s, and the busiest disk decides. Each step runs once, with a cold cache, on 3,000 small files of
    about 32 KiB, or 4 large ones of about 48 MiB. Twelve nights change 3 % of the small files each, or 100 blocks of one large file. The
    prune may leave no waste, so it rewrites a whole sector for one changed file. The goal is set against the better of restic and
    BorgBackup.

    A busy machine or a slow build adds to the counts of every tool, because ext4 commits its journal every five seconds.
    """
    small = Files("small", bench.scaled(15), 200, 32 << 10, lambda dice, paths: dice.sample(paths, len(paths) * 3 // 100))
    large = Files("large", 1, 4, bench.scaled(48 * MIB), lambda _, paths: [paths[0]] * 100)
    for files in small, large:
        seconds = {tool.name: model_seconds(bench, tool, files) for tool in TOOLS}
        for step, ours in seconds.pop("Zoneward").items():
            best, name = min((steps[step], name) for name, steps in seconds.items() if step in steps)
            yield Row(f"{files.name} files: {step}", ours, "s", name, best, 1.2)
