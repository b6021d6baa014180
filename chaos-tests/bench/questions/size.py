"""Whether a small job grows with the number of files that it does not concern."""

import os
import random
import shutil
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

from many_files import create_files, name_of
from measuring import run

from .bench import Bench, Device, Row
from .costs import Cost, Target, compared, cost_of, cost_so_far

PER_FOLDER = 100
#: The backup that finds 16 layers of a catalog merges them.
NIGHTS = 17
SMALL_JOBS = ["one file's restore", "the same after a recovery", "one folder in the mount"]
WHOLE_JOBS = ["a manual backup of one changed file", "`check`"]


class SizedZone:
    """A zone with `count` files after some nights, and the costs of its steps by name."""

    def __init__(self, bench: Bench, count: int) -> None:
        self.program = bench.program
        self.work = bench.ram / str(count)
        self.nas = Device(bench.program, self.work / "nas")
        self.source = self.work / "source"
        self.target = Target(self.work / "target")
        self.wanted = self.file(count // 2)
        self.costs: dict[str, list[Cost]] = defaultdict(list)
        create_files(self.source, count, PER_FOLDER, distinct=True)
        self.nas.run("init", "--target", self.target.folder, "--retention", "none", "--passphrase-on-targets")
        self.nas.run("backup", self.source)
        # Files that were written just before a backup are read again by the next.
        self.nas.run("backup")
        self.target.new_bytes()
        self.sent_kib = []
        for number in random.Random(1).sample(range(count), NIGHTS):
            self.file(number).write_text(f"{number} has changed\n")
            self.costs["a manual backup of one changed file"].append(cost_of(self.nas, "backup"))
            self.sent_kib.append(self.target.new_bytes() / 1024)

    def file(self, number: int) -> Path:
        return self.source / f"folder-{number - number % PER_FOLDER:08}" / name_of(number)

    def restore_one(self, device: Device) -> Cost:
        out = self.work / "out"
        cost = cost_of(device, "restore", "latest", self.wanted, "--to", out)
        run("cmp", self.wanted, f"{out}{self.wanted}")
        shutil.rmtree(out)
        return cost

    def list_in_mount(self) -> Cost:
        place = self.work / "mount"
        place.mkdir(exist_ok=True)
        with ExitStack() as stack:
            mount, _ = self.nas.start(stack, "--json", "mount", place)
            assert sorted(os.listdir(f"{place}/latest{self.wanted.parent}")) == sorted(os.listdir(self.wanted.parent))
            return cost_so_far(mount.pid)

    def restore_after_fire(self) -> Cost:
        """The new device gets a copy of the target, so that the zone stays as it is for the next round."""
        fire = self.work / "fire"
        fire.mkdir()
        kept = fire / "kept"
        self.target.folder.rename(kept)
        run("cp", "-a", kept, self.target.folder)
        new = Device(self.program, fire / "new", "env", f"XDG_STATE_HOME={fire}/state")
        new.run("recover", "--target", self.target.folder, "--state-only", "--api", "off")
        cost = self.restore_one(new)
        shutil.rmtree(self.target.folder)
        kept.rename(self.target.folder)
        shutil.rmtree(fire)
        return cost

    def measure(self) -> None:
        self.costs["one file's restore"].append(self.restore_one(self.nas))
        self.costs["the same after a recovery"].append(self.restore_after_fire())
        self.costs["one folder in the mount"].append(self.list_in_mount())
        self.costs["`check`"].append(cost_of(self.nas, "check"))


def size(bench: Bench) -> Iterator[Row]:
    """A large zone

    A zone with 300,000 tiny files stands beside one with 30,000. A folder has 100 files, and on each of 17 nights one file changes.
    Memory is the peak. After `recover --state-only`, the state directory is new, so the restore fetches everything from the target.
    Jobs that read only part of the catalog have a goal. A manual backup scans all files and `check` reads every file list, so they have none.
    """
    few = bench.scaled(30_000, least=PER_FOLDER)
    small = SizedZone(bench, few)
    large = SizedZone(bench, 10 * few)
    for zone in [small, large] * (2 * bench.rounds - 1):
        zone.measure()
    beside = f"{few:,} files"
    yield Row("sent in the costliest night", max(large.sent_kib), "KiB", beside, max(small.sent_kib), 2)
    for step in SMALL_JOBS + WHOLE_JOBS:
        goal = 2 if step in SMALL_JOBS else None
        yield from compared(step, large.costs[step], small.costs[step], beside, goal, bytes_goal=goal)
