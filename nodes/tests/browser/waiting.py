"""Waiting for a condition. No step sleeps, and none asserts how long something took."""

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")
#: Bounds each wait, in seconds. Only a step that fails waits so long.
PATIENCE = 90
#: The longest pause between two looks. `run.py --times` shortens it.
pause_max = 0.5


class Failed(Exception):
    """The product did not do what a step expects."""


class NotYet(Failed):
    """Raised inside a condition: `wait` asks again, and reports the last one if it gives up."""


def wait(what: str, condition: Callable[[], T | None], patience: float = PATIENCE) -> T:
    """Asks until the answer is true, and returns it."""
    end, pause = time.monotonic() + patience, min(0.05, pause_max)
    while True:
        last = ""
        try:
            if found := condition():
                return found
        except NotYet as why:
            last = f": {why}"
        if time.monotonic() > end:
            raise Failed(f"waited {patience} s for {what}{last}")
        time.sleep(pause)
        pause = min(pause * 1.5, pause_max)
