"""Whether everyday work grows with the number of backups."""

import json
import random
import shutil
import statistics
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from many_files_console import Console
from measuring import run, until

from .bench import Bench, Device, Row
from .costs import Cost, Target, compared, cost_of, cost_so_far

SOURCES = 20
#: A backup reads every fifth source, as one of five devices would.
TURNS = 5


class AgedZone:
    """A zone with `age` real backups, and the costs of its steps by name."""

    def __init__(self, bench: Bench, age: int) -> None:
        self.work = bench.ram / str(age)
        self.nas = Device(bench.program, self.work / "nas")
        self.sources = [self.work / f"source-{number}" for number in range(SOURCES)]
        self.costs: dict[str, list[Cost]] = defaultdict(list)
        for source in self.sources:
            source.mkdir(parents=True)
            for number in range(10):
                (source / f"{number}.txt").write_text(random.randbytes(500).hex())
        target = Target(self.work / "target")
        self.nas.run("init", "--target", target.folder, "--retention", "none")
        self.nas.run("backup", *self.sources)
        self.backups = 1
        sent = []
        while self.backups < age:
            self.nas.run("backup", *self.change())
            sent.append(target.new_bytes())
        # Now and then a backup sends the whole system data, so only an average is fair.
        self.sent_kib = statistics.mean(sent[len(sent) // 2 :]) / 1024
        self.home_mib = int(run("du", "-sk", self.nas.home).split()[0]) / 1024

    def change(self) -> list[Path]:
        """Changes one file, and returns the sources of the next backup."""
        self.backups += 1
        (self.sources[self.backups % SOURCES] / "0.txt").write_text(f"before backup {self.backups}\n")
        return self.sources[self.backups % TURNS :: TURNS]

    def type_commands(self) -> None:
        self.costs["a backup"].append(cost_of(self.nas, "backup", *self.change()))
        self.costs["`status`"].append(cost_of(self.nas, "status"))
        file = self.sources[0] / "0.txt"
        out = self.work / "out"
        self.costs["one file's restore"].append(cost_of(self.nas, "restore", "latest", file, "--to", out))
        run("cmp", file, f"{out}{file}")
        shutil.rmtree(out)

    def up(self, stack: ExitStack) -> None:
        self.daemon = self.nas.up(stack, api="127.0.0.1:0")
        self.console = Console(json.loads(self.nas.run("--json", "ui"))["link"], self.daemon)
        self.await_tasks()

    def await_tasks(self) -> None:
        until("the end of the daemon's tasks", lambda: not json.loads(self.nas.run("--json", "status"))["running_all"])

    @contextmanager
    def with_daemon(self, step: str) -> Iterator[list[Cost]]:
        """Notes the daemon's cost of a step. The caller adds those of its commands to the list."""
        # Resets the peak of memory.
        Path(f"/proc/{self.daemon}/clear_refs").write_text("5")
        before = cost_so_far(self.daemon)
        parts: list[Cost] = []
        yield parts
        after = cost_so_far(self.daemon)
        parts.append(Cost(after.cpu_s - before.cpu_s, after.peak_mib, after.moved - before.moved))
        self.costs[step].append(Cost(sum(part.cpu_s for part in parts), sum(part.peak_mib for part in parts), sum(part.moved for part in parts)))

    def use_daemon(self) -> None:
        with self.with_daemon("a backup, with a daemon") as parts:
            parts.append(cost_of(self.nas, "backup", *self.change()))
        self.await_tasks()
        # The backup has outdated whatever the daemon had cached for this page.
        with self.with_daemon("the console's first page"):
            self.console.milliseconds("", {}, str(self.work))
        with self.with_daemon("`status`, with a daemon") as parts:
            parts.append(cost_of(self.nas, "status"))


def age(bench: Bench) -> Iterator[Row]:
    """An old zone

    A zone with 1,000 real backups stands beside one with 100. Each has 20 sources of ten small files, and no rules. A backup reads four
    sources, and one file has changed. What it sends is the average over the later half of the backups. Memory is the peak, and a daemon's
    costs are added to the command's. The idle daemon is measured once, from 90 s after its last work. A command
    loads the whole state. So the bytes that are read have no goal, and short commands miss their goal for CPU time.
    """
    few = bench.scaled(100, least=3)
    young = AgedZone(bench, few)
    old = AgedZone(bench, 10 * few)
    turns = [young, old] * (2 * bench.rounds - 1)
    for zone in turns:
        zone.type_commands()
    with ExitStack() as stack:
        young.up(stack)
        old.up(stack)
        for zone in turns:
            zone.use_daemon()
        # A daemon dozes after a minute without news.
        time.sleep(bench.scaled(90))
        with young.with_daemon("an idle minute"), old.with_daemon("an idle minute"):
            time.sleep(bench.scaled(60))
    beside = f"{few} backups"
    yield Row("sent by a backup", old.sent_kib, "KiB", beside, young.sent_kib, 3)
    for step, costs in old.costs.items():
        yield from compared(step, costs, young.costs[step], beside, goal=2, bytes_goal=None)
    yield Row("the size of the state directory", old.home_mib, "MiB", beside, young.home_mib)
