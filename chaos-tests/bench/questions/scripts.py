"""The questions that a script of its own answers."""

import re
import statistics
import sys
from collections.abc import Iterator

from measuring import run

from .bench import TOP, Bench, Row


def numbers(pattern: str, text: str) -> list[float]:
    """The number at each # of the pattern. Of several matches, it is the median."""
    found = [match.groups() for match in re.finditer(pattern.replace("#", r"([\d.]+)"), text)]
    assert found, f"{pattern} is not in {text}"
    return [statistics.median(map(float, column)) for column in zip(*found, strict=True)]


def machine(bench: Bench) -> Iterator[Row]:
    """A machine's disk

    86 MB of a disk of 8 GiB change, which is 1 %, in writes of 4 to 64 KiB. QEMU counts the bytes that are read. The same number of
    bytes changes in disks of 2 and 20 GiB. Each round is a further day, and the last stored disk is compared.
    """
    script = (TOP / "chaos-tests/system/guests.sh", bench.program, "/dev/null", "changes")
    usual, small, large = (bench.scaled(gib) for gib in (8, 2, 20))
    said = {gib: run("env", f"TMPDIR={bench.ram}", f"GIB={gib}", f"ROUNDS={bench.rounds}", *script) for gib in sorted({usual, small, large})}
    seconds = {gib: numbers("zoneward: # ms", text)[0] / 1000 for gib, text in said.items()}
    read, stored = numbers("# bytes read, # stored", said[usual])
    their_ms, they_stored = numbers("virtnbdbackup: # ms.* # bytes stored", said[usual])
    yield Row("read", read / 1e6, "MB", "marked by the bitmap", numbers("marks as #", said[usual])[0] / 1e6, 1.5)
    yield Row("stored", stored / 1e6, "MB", "virtnbdbackup", they_stored / 1e6)
    yield Row("time", seconds[usual], "s", "virtnbdbackup", their_ms / 1000, 1)
    yield Row(f"time with {large} GiB", seconds[large], "s", f"{small} GiB", seconds[small], 2)


def standby(bench: Bench) -> Iterator[Row]:
    """A standby disk

    1 % of a disk of 8 GiB of noise changes, in writes of 4 to 64 KiB. The mirror is on a real disk and not in the page cache, and its target is a
    server on the same cores. All traffic counts as fetched. A takeover is timed once, until QEMU runs, with the wait for the silent node.
    """
    gib = bench.scaled(8)
    script = (TOP / "chaos-tests/system/standby.sh", bench.program, "/dev/null", "update", "takeover")
    said = run("env", f"TMPDIR={bench.disk}", f"GIB={gib}", f"ROUNDS={bench.rounds}", *script)
    ms, fetched = numbers("zoneward: # ms, # bytes fetched", said)
    yield Row("fetched", fetched / 1e6, "MB", "changed", numbers("changed: # bytes", said)[0] / 1e6, 1.3)
    yield Row("update", ms / 1000, "s", "`rsync --inplace --no-whole-file`", numbers("rsync: # ms", said)[0] / 1000, 0.2)
    small, large = (numbers(f"{size}: # ms", said)[0] / 1000 for size in ("64M", f"{gib}G"))
    yield Row(f"takeover with {gib} GiB", large, "s", "64 MiB", small, 1.3)


def bucket(bench: Bench) -> Iterator[Row]:
    """A bucket as a source

    Garage serves 16 objects of 256 MiB of noise, on the same cores. rclone has 32 transfers. One run.
    """
    said = run("env", f"TMPDIR={bench.ram}", TOP / "chaos-tests/bench/bucket_speed.sh", bench.program, "16", str(bench.scaled(256 << 20)))
    ours, theirs = (numbers(f"first, {tool}: # s.* # KiB", said) for tool in ("zoneward", "rclone"))
    yield Row("first backup", ours[0], "s", "`rclone sync`", theirs[0], 1.1)
    yield Row("its memory", ours[1] / 1024, "MiB", goal=200)


def days(bench: Bench) -> Iterator[Row]:
    """Small changes in large files

    Each day, an image of 128 MiB gets 1 % of new bytes in writes of 4 to 64 KiB. The bucket is `rclone serve s3` behind a line of 30 ms
    and 500 Mbit/s, and is read once. The prune keeps three backups.
    """
    last = bench.scaled(200, least=31)
    sizes = ("--days", str(last), "--mib", str(bench.scaled(128, least=16)))
    script = (sys.executable, "-B", TOP / "chaos-tests/bench/days.py", bench.program, bench.ram, "image", *sizes)
    local = run(*script, "--rounds", str(bench.rounds))
    for day, goal in (30, 2), (last, 3):
        yield Row(f"stored for each changed byte, over {day} days", numbers(f"day {day}: # stored", local)[0], "bytes", goal=goal)
    for place, said in ("a folder", local), ("the bucket", run(*script, "--rounds", "1", "--bucket")):
        first, old, pruned = (numbers(f"{when}: restore # s", said)[0] for when in ("day 0", f"day {last}", "the prune"))
        yield Row(f"restore from {place} on day {last}", old, "s", "day 0", first, 2)
        yield Row("the same after a prune", pruned, "s", "day 0", first, 1.5)


def photos(bench: Bench) -> Iterator[Row]:
    """A folder of photos

    Chromium opens a folder of 5,000 photos of 3 MiB from a `camera`, until all tiles on the screen are there. The 100 `edited` ones have no
    Exif thumbnail, so each is fetched and decoded whole. The daemon is new, and the target is on a real disk
    and not in the page cache. The browser shares the cores.
    """
    script = (sys.executable, "-B", TOP / "nodes/tests/browser/photos_bench.py", bench.program, "--photos", str(bench.scaled(5000, least=20)))
    said = run("env", f"TMPDIR={bench.disk}", *script, "--rounds", str(bench.rounds)).splitlines()
    for line in said:
        tiles, seconds, fetched = numbers("# tiles in # s, # MiB fetched", line)
        work = f"{line.split(':')[0]}: {tiles:.0f} tiles, {fetched:.0f} MiB fetched"
        yield Row(work, seconds, "s", goal=1 if line.startswith("local") else 3)
    before, peak = max((numbers("from # to # MiB", line) for line in said), key=lambda pair: pair[1])
    yield Row("the daemon's memory, at most", peak, "MiB", "before the page", before)
