"""The seeks of a spinning disk, counted in a model."""

import re
import sys
from collections.abc import Iterator

from measuring import run

from .bench import TOP, Bench, Row


def rows_of(report: str) -> Iterator[Row]:
    steps: dict[str, dict[str, float]] = {}
    for files, tool, step, seconds in re.findall(r"^(\w+), (\w+): (.*?) +\d+/.* ([\d.]+) s$", report, re.MULTILINE):
        steps.setdefault(f"{files} files: {step}", {})[tool] = float(seconds)
    for step, times in steps.items():
        ours = times.pop("zoneward")
        best = min(times, key=times.__getitem__)
        yield Row(step, ours, "s", beside=best, other=times[best], goal=1.2)


def hard_disk(bench: Bench) -> Iterator[Row]:
    """A spinning disk

    These are no measured times. `../shared/bench/guest.py PROGRAM disk --peers` puts source, targets and home each on ext4 over a device
    that counts. A seek of over 1 MiB and a flush count 10 ms, bytes count at 150 MB/s, and the busiest disk decides. Each step runs once,
    with a cold cache, on 3,000 small files of about 32 KiB, or 4 large ones of about 48 MiB. Twelve nights change 3 % of the small files
    each, or 100 blocks of one large file. The prune may leave no waste, so it rewrites a whole sector for one changed file.

    A busy machine or a slow build adds to the counts of every tool, because ext4 commits its journal every five seconds.
    """
    yield from rows_of(run(sys.executable, TOP / "../shared/bench/guest.py", bench.program, "disk", "--peers"))
