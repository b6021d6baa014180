"""The same bytes by each way in and out."""

import json
import shutil
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from measuring import free_port, run, running, until

from .bench import (
    MIB,
    TOP,
    Bench,
    Device,
    Row,
    compare_and_remove,
    films,
    private_json,
    succeeds,
)

#: The medians of two equal programs differ too, so "no slower" allows this ratio.
NOISE = 1.15
#: Each way, and the plain one that it stands beside.
WAYS = {
    "in, from a borrower": "a plain backup",
    "out, to a borrower": "a plain restore",
    "in, to two targets": "a plain backup",
    "out, by the mount": "a plain restore",
}


@contextmanager
def new_zone(bench: Bench, program: Path) -> Iterator[tuple[Device, Path, ExitStack]]:
    work = bench.ram / "work"
    (work / "usb").mkdir(parents=True)
    nas = Device(program, work / "nas")
    nas.run("init", "--target", work / "usb/backup")
    with ExitStack() as stack:
        yield nas, work, stack
    shutil.rmtree(work)


def time_each_way(bench: Bench, program: Path, source: Path, suffix: str) -> None:
    def in_and_out(device: Device, backup: str, restore: str) -> None:
        bench.time(backup + suffix, *device.words, "backup", source)
        bench.time(restore + suffix, *device.words, "restore", "latest", "--to", bench.ram / "out")
        compare_and_remove(source, bench.ram / "out")

    with new_zone(bench, program) as (nas, work, stack):
        in_and_out(nas, "a plain backup", "a plain restore")
        (work / "mount").mkdir()
        nas.start(stack, "--json", "mount", work / "mount")
        bench.time("out, by the mount" + suffix, "sh", "-c", 'cat "$0"/* >/dev/null', f"{work}/mount/latest{source}")
    with new_zone(bench, program) as (nas, work, _stack):
        nas.run("target", "add", work / "other", "--domain", "other")
        bench.time("in, to two targets" + suffix, *nas.words, "backup", source, "--copies", "2")
    with new_zone(bench, program) as (nas, work, stack):
        nas.up(stack)
        hidden = ("unshare", "-m", "sh", "-ec", 'mount -t tmpfs none "$0"; exec "$@"', work / "usb")
        laptop = Device(program, work / "laptop", *hidden)
        laptop.join(nas)
        laptop.up(stack)
        # The first backup would wait until the leader has heard of the borrowing.
        laptop.run("backup", Path(__file__).parent)
        in_and_out(laptop, "in, from a borrower", "out, to a borrower")


def ways(bench: Bench) -> Iterator[Row]:
    """Ways in and out

    Eight files have 768 MiB that do not compress. A gigabit line would take 6.4 s for them. A plain backup has one target and no daemon.
    The borrower is a second device that does not see the disk, and shares the cores with the first. No way may get slower than in the
    release that `--before` names. The two programs take turns, and the goal allows 15 % for noise.
    """
    source = films(bench.ram / "films", bench.scaled(768))
    for _ in range(2 * bench.rounds - 1):
        time_each_way(bench, bench.program, source, "")
        if bench.before:
            time_each_way(bench, bench.before, source, ", before")
    for way, plain in WAYS.items():
        yield bench.row(way, plain)
    if bench.before:
        release = run(bench.before, "--version")
        for way in *WAYS, "a plain backup", "a plain restore":
            yield Row(way, bench.median(way), "s", release, bench.median(f"{way}, before"), NOISE if way in WAYS else None)


def line(bench: Bench) -> Iterator[Row]:
    """Over a long line

    A relay in front of a target server adds 30 ms to each round trip, and allows 500 Mbit/s for all connections together. 384 MiB
    move, once.
    """
    mib = bench.scaled(384)
    source = films(bench.ram / "films", mib)
    nas = Device(bench.program, bench.ram / "nas")
    data = ("--data", bench.ram / "server")
    token = json.loads(nas.run("--json", "target", "token", "add", *data, "--account", "a"))["token"]
    with ExitStack() as stack:
        far = free_port()
        _, ready = nas.start(stack, "--json", "target", "serve", *data, "--host", "127.0.0.1", "--listen", f"127.0.0.1:{far}")
        near = free_port()
        stack.enter_context(running(sys.executable, TOP / "chaos-tests/system/guests/line.py", str(near), str(far), "30"))
        until("the relay", lambda: succeeds("bash", "-c", f": </dev/tcp/127.0.0.1/{near}"))
        url = json.loads(ready)["url"].replace(f":{far}", f":{near}")
        nas.run("init", "--target", url, "--credentials-file", private_json(bench.ram / "login", token=token))
        bench.time("backup", *nas.words, "backup", source)
        bench.time("restore", *nas.words, "restore", "latest", "--to", bench.ram / "out")
    compare_and_remove(source, bench.ram / "out")
    for step in "backup", "restore":
        yield Row(step, bench.median(step), "s", "the bytes alone", mib * MIB * 8 / 500e6, 1.11)
