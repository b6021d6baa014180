"""The same bytes by each way in and out."""

import json
import shutil
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from measuring import free_port, running, until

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


@contextmanager
def new_zone(bench: Bench) -> Iterator[tuple[Device, Path, ExitStack]]:
    work = bench.ram / "work"
    (work / "usb").mkdir(parents=True)
    nas = Device(bench.program, work / "nas")
    nas.run("init", "--target", work / "usb/backup")
    with ExitStack() as stack:
        yield nas, work, stack
    shutil.rmtree(work)


def ways(bench: Bench) -> Iterator[Row]:
    """Ways in and out

    Eight files have 768 MiB that do not compress. A plain backup has one target and no daemon. The borrower is a second device that
    does not see the disk, and shares the cores with the first. Misses: [borrowing](decisions/targets.md#0055),
    [two targets](decisions/format.md#0071), [the mount](decisions/restore.md#mount).
    """
    source = films(bench.ram / "films", 768)

    def in_and_out(device: Device, backup: str, restore: str) -> None:
        bench.time(backup, *device.words, "backup", source)
        bench.time(restore, *device.words, "restore", "latest", "--to", bench.ram / "out")
        compare_and_remove(source, bench.ram / "out")

    for _ in range(bench.rounds):
        with new_zone(bench) as (nas, work, stack):
            in_and_out(nas, "a plain backup", "a plain restore")
            (work / "mount").mkdir()
            nas.start(stack, "--json", "mount", work / "mount")
            bench.time("out, by the mount", "sh", "-c", 'cat "$0"/* >/dev/null', f"{work}/mount/latest{source}")
        with new_zone(bench) as (nas, work, _stack):
            nas.run("target", "add", work / "other", "--domain", "other")
            bench.time("in, to two targets", *nas.words, "backup", source, "--copies", "2")
        with new_zone(bench) as (nas, work, stack):
            nas.up(stack)
            hidden = ("unshare", "-m", "sh", "-ec", 'mount -t tmpfs none "$0"; exec "$@"', work / "usb")
            laptop = Device(bench.program, work / "laptop", *hidden)
            laptop.join(nas)
            laptop.up(stack)
            # The first backup would wait until the leader has heard of the borrowing.
            laptop.run("backup", Path(__file__).parent)
            in_and_out(laptop, "in, from a borrower", "out, to a borrower")
    yield bench.row("in, from a borrower", "a plain backup", 2.3)
    yield bench.row("out, to a borrower", "a plain restore", 2.3)
    yield bench.row("in, to two targets", "a plain backup", 1.6)
    yield bench.row("out, by the mount", "a plain restore", 1.3)


def line(bench: Bench) -> Iterator[Row]:
    """Over a long line

    A relay in front of a target server adds 30 ms to each round trip, and allows 500 Mbit/s for all connections together. 384 MiB
    move, once. [Long lines](decisions/targets.md#0065) has the costs, and other kinds of target.
    """
    source = films(bench.ram / "films", 384)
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
        yield Row(step, bench.median(step), "s", "the bytes alone", 384 * MIB * 8 / 500e6, 1.11)
