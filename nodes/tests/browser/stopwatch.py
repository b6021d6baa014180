"""The times that the acceptance checks allow, beside the measured ones. `run.py --times` prints them; nothing asserts them."""

import time
from dataclasses import dataclass


@dataclass
class Lap:
    check: int
    what: str
    seconds: float
    limit: float


laps: list[Lap] = []
begun = time.monotonic()


def start() -> None:
    """Each click, key and new address calls this. Call it before any other act that a check is timed from."""
    global begun
    begun = time.monotonic()


def within(check: int, limit: float, what: str) -> None:
    """Notes the time since the last act."""
    laps.append(Lap(check, what, time.monotonic() - begun, limit))


def report() -> str:
    """Of laps with the same name, the slowest."""
    slowest = {(lap.check, lap.what): lap for lap in sorted(laps, key=lambda lap: (lap.check, lap.seconds))}
    rows = (
        f"{lap.check:5} {lap.seconds:7.2f} s {lap.limit:5g} s  {lap.what}{'  OVER' if lap.seconds > lap.limit else ''}"
        for lap in slowest.values()
    )
    return "\n".join(["check  measured   limit", *rows])
