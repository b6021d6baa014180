#!/usr/bin/env python3
"""A person's steps in Chromium, against real daemons.

A step is a function `test_…(zone: Zone, browser: Browser)` in a file `steps_….py` beside this one. Each gets a new zone
and a browser without cookies. It also fails if a script of a page fails, or if a page asks another server.
"""

import argparse
import importlib
import signal
import sys
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import stopwatch
import waiting
from browser import Browser
from waiting import Failed
from zone import Zone

Step = Callable[[Zone, Browser], None]


def steps() -> Iterator[tuple[str, Step]]:
    for file in sorted(Path(__file__).parent.glob("steps_*.py")):
        for name, step in vars(importlib.import_module(file.stem)).items():
            if name.startswith("test_"):
                yield f"{file.stem.removeprefix('steps_')}.{name.removeprefix('test_')}", step


def explain(name: str, zone: Zone, browser: Browser, shots: Path | None) -> None:
    traceback.print_exc(file=sys.stdout)
    for log in sorted(zone.logs.glob("*-up.*/err")):
        print(f"-- {log.parent.name}", *log.read_text().splitlines()[-15:], sep="\n")
    # The browser itself may be what failed.
    with suppress(Failed, OSError):
        print(f"-- {browser.url()}\n{browser.text()[:3000]}")
        if shots:
            shots.mkdir(parents=True, exist_ok=True)
            browser.screenshot(shots / f"{name}.png")


def passes(name: str, step: Step, program: Path, browser: Browser, shots: Path | None) -> bool:
    with ExitStack() as stack:
        zone = Zone(program, stack)
        stack.callback(browser.reset)
        try:
            step(zone, browser)
            if complaints := browser.complaints():
                raise Failed("\n".join(complaints))
        except Exception:  # noqa: BLE001
            explain(name, zone, browser, shots)
            return False
    return True


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument(
        "names", nargs="*", help="only steps with one of these in their name, such as auth. or eight_tabs"
    )
    parser.add_argument("--shots", type=Path, metavar="FOLDER", help="save a screenshot of each step that fails there")
    parser.add_argument("--times", action="store_true", help="print the time of each acceptance check beside its limit")
    a = parser.parse_intermixed_args()
    if a.times:
        waiting.pause_max = 0.02
    chosen = [(name, step) for name, step in steps() if not a.names or any(part in name for part in a.names)]
    if not chosen:
        parser.error("no such step")
    # A time limit from outside must leave no daemon behind.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    failed = 0
    with ExitStack() as stack:
        browser = Browser(stack)
        browser.reset()
        for name, step in chosen:
            begun = time.monotonic()
            passed = passes(name, step, a.program.resolve(), browser, a.shots)
            failed += not passed
            print(f"{name}: {'passed' if passed else 'FAILED'} in {time.monotonic() - begun:.0f} s", flush=True)
    if a.times:
        print(stopwatch.report())
    print(f"{len(chosen)} steps, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
