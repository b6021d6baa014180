#!/usr/bin/env python3
"""Times a switch and a rollback beside reading the data once, and how long the program or the guest is down.

The data is noise: a folder of files of 64 MiB, or one disk image. Before each timed step, 1 MiB of it changes and nothing of it
is in the page cache. Reading once is `cat`. A program counts as down from its `--stop` to its `--start`, and a guest is the
program of a `disk://` source. Both nodes and the target share one disk, which needs 3.1 times the size of the data.
"""

import os
import random
import statistics
import subprocess
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from measuring import parser_for, run, until
from questions.bench import MIB, Device

FILE_MIB = 64
Times = defaultdict[str, list[float]]


def write_noise(file: Path, mib: int) -> None:
    with file.open("wb") as out:
        out.writelines(os.urandom(MIB) for _ in range(mib))


def files_in(folder: Path) -> list[Path]:
    return sorted(path for path in folder.rglob("*") if path.is_file())


def change(file: Path) -> None:
    with file.open("r+b") as out:
        out.seek(random.randrange(file.stat().st_size // MIB) * MIB)
        out.write(os.urandom(MIB))


def cold(work: Path, step: Callable[[], object]) -> float:
    """The seconds of a step that finds none of the data in the page cache."""
    os.sync()
    for file in (file for name in ("live", "mirror", "target") for file in files_in(work / name)):
        with file.open("rb") as opened:
            os.posix_fadvise(opened.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    begun = time.monotonic()
    step()
    return time.monotonic() - begun


def read_once(work: Path, times: Times) -> None:
    files = files_in(work / "live")
    times["reading once"].append(cold(work, lambda: subprocess.run(["cat", *files], stdout=subprocess.DEVNULL, check=True)))


def roll_back(nas: Device, work: Path, times: Times) -> None:
    file = files_in(work / "live")[-1]
    stored = file.read_bytes()
    change(file)
    times["rollback"].append(cold(work, lambda: nas.run("rollback", "1", "--apply")))
    assert file.read_bytes() == stored
    nas.run("rollback", "--release", "--apply")


def switch(nas: Device, attic: Device, source: str | Path, work: Path, times: Times) -> None:
    """Adds a mirror, and moves the source there."""
    hooks = ["--stop", f"date +%s.%N >{work}/stopped", "--start", f"date +%s.%N >{work}/started"]
    nas.run("backup")
    until("the source on attic", lambda: str(source) in attic.run("source", "ls"))
    attic.run("mirror", "add", source, "--to", work / "mirror", *hooks)
    attic.run("mirror", "update")
    nas.run("mirror", "set", source, *hooks)
    # A release that verifies mirrors reads a new one once.
    until("the first verification", lambda: "not been verified" not in attic.run("mirror", "ls"), 1)
    changed = files_in(work / "live")[-1]
    change(changed)
    times["switch"].append(cold(work, lambda: nas.run("mirror", "switch", source, "--to", "attic")))
    times["down in the switch"].append(float((work / "started").read_text()) - float((work / "stopped").read_text()))
    run("cmp", changed, work / "mirror" / changed.name)


def measure(program: Path, kind: str, mib: int, work: Path, times: Times) -> None:
    live = work / "live"
    live.mkdir()
    nas = Device(program, work / "nas", "env", f"XDG_STATE_HOME={work}/of-nas")
    attic = Device(program, work / "attic", "env", f"XDG_STATE_HOME={work}/of-attic")
    nas.run("init", "--target", work / "target")
    source: str | Path = live
    if kind == "disk":
        write_noise(live / "disk.raw", mib)
        source = "disk://data"
        nas.run("source", "add", source, "--from", live / "disk.raw")
    else:
        for number in range(0, mib, FILE_MIB):
            write_noise(live / f"{number:08}", min(FILE_MIB, mib - number))
        nas.run("source", "add", source)
    nas.run("backup")
    read_once(work, times)
    if kind == "folder":
        roll_back(nas, work, times)
    with ExitStack() as stack:
        nas.up(stack)
        attic.join(nas)
        attic.up(stack)
        switch(nas, attic, source, work, times)


def main() -> None:
    parser = parser_for(__doc__)
    parser.add_argument("--gib", type=float, default=8)
    parser.add_argument("--kinds", nargs="+", choices=["folder", "disk"], default=["folder", "disk"])
    parser.add_argument("--rounds", type=int, default=1, help="each begins with new data, and the medians are printed")
    parser.add_argument("--disk", default="/var/tmp", help="a folder on a real disk")
    args = parser.parse_args()
    os.environ.update(ZONEWARD_PASSPHRASE="there and back", ZONEWARD_NO_DISCOVERY="1")
    for kind in args.kinds:
        times: Times = defaultdict(list)
        for _ in range(args.rounds):
            with tempfile.TemporaryDirectory(dir=args.disk) as work:
                measure(args.program, kind, max(1, round(args.gib * 1024)), Path(work).resolve(), times)
        once = statistics.median(times["reading once"])
        for name, seconds in times.items():
            median = statistics.median(seconds)
            print(f"{kind:7} {name:19} {median:7.2f} s  {median / once:5.2f} times reading once", flush=True)


if __name__ == "__main__":
    main()
