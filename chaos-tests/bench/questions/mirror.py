"""The cost of a mirror's update."""

import random
import re
from collections.abc import Iterator
from contextlib import ExitStack

from many_files import create_files, name_of
from measuring import run, until

from .bench import Bench, Device, Row
from .costs import cpu_s

#: Updates after a daemon's start that compare all files.
LEARNING = 4


def follow(bench: Bench, count: int, stack: ExitStack) -> None:
    work = bench.ram / str(count)
    source = work / "source"
    create_files(source, count, 100, distinct=False)
    run("cp", "-a", source, work / "theirs")
    nas = Device(bench.program, work / "nas")
    attic = Device(bench.program, work / "attic")
    nas.run("init", "--target", work / "target")
    nas.run("backup", source)
    live = nas.up(stack)
    attic.join(nas)
    follower = attic.up(stack)
    attic.run("mirror", "add", source, "--to", work / "ours")

    def wait_for_update(number: int) -> None:
        until("the update", lambda: attic.log.read_text().count("mirror updated") > number, 0.02)

    wait_for_update(0)
    for number in range(1, LEARNING + 2 * bench.rounds):
        for i in random.Random(number).sample(range(count), 10):
            (source / f"folder-{i - i % 100:08}" / name_of(i)).write_text(f"change {number} of {i}")
        before = {pid: cpu_s(pid) for pid in (live, follower)}
        nas.run("backup")
        wait_for_update(number)
        name = f"{count} full" if number <= LEARNING else str(count)
        bench.times[name].append(cpu_s(follower) - before[follower])
        bench.times[f"{name} both"].append(sum(cpu_s(pid) - then for pid, then in before.items()))
        if number > LEARNING:
            assert re.findall(r"mirror updated.*focused=(\w+)", attic.log.read_text())[number] == "true", f"update {number} compared all files"
            bench.time(f"{count} rsync", "rsync", "-a", "--delete", f"{source}/", work / "theirs")
    run("diff", "-rq", source, work / "ours")


def mirror(bench: Bench) -> Iterator[Row]:
    """A mirror's update

    Ten of 200,000 files in 2,000 folders change, and a daemon follows the backup. CPU time is that of the mirror's daemon, and of all processes of a
    local `rsync -a --delete`. It is a manual backup, so it scans all files; a scheduled one does not.
    Some updates compare all files.
    """
    few = bench.scaled(20_000, least=100)
    many = 10 * few
    for count in few, many:
        with ExitStack() as stack:
            follow(bench, count, stack)
    rsync = bench.median(f"{many} rsync, CPU")
    yield Row("CPU time", bench.median(str(many)), "s", "rsync", rsync, 0.5)
    yield Row("the same, with the backup's", bench.median(f"{many} both"), "s", "rsync", rsync)
    yield Row("the same, when it compares all", bench.median(f"{many} full"), "s", "rsync", rsync)
    yield Row("CPU time", bench.median(str(many)), "s", f"{few:,} files", bench.median(str(few)), 2)
