#!/usr/bin/env python3
"""Times `stats`, `stats PATH` and `source history` by command, REST and console, beside `restic stats`.

    cargo build --release --workspace --bins --examples
    chaos-tests/bench/stats.py target/release/zoneward target/release/examples/many_checkpoints /mnt/scratch

One zone has very many files and two checkpoints, and the other has very many checkpoints. "First" follows the deletion
of the caches of `stats`. restic gets the same files and as many snapshots, and its cache is warm. Its snapshots take
about a second each to make. The exit code is 1 if a repeated question takes a second or more.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from urllib.parse import urlencode
from urllib.request import Request

from many_files import create_files, name_of
from many_files_console import Console
from measuring import Zone, parser_for, run

AGAIN_MAX_S = 1.0


def seconds(ask: Callable[[], object]) -> float:
    start = time.monotonic()
    ask()
    return time.monotonic() - start


def fill(zone: Zone, files: int, checkpoints: int, history: Path) -> None:
    create_files(zone.source, files, 1000, distinct=True)
    zone.run("--json", "init", "--target", zone.work / "target")
    zone.run("--json", "backup", zone.source)
    run(history, zone.work / "home", str(checkpoints))


def time_restic(zone: Zone, snapshots: int) -> None:
    os.environ["RESTIC_PASSWORD"] = "many small files"
    restic = partial(
        run,
        "restic",
        "--repo",
        zone.work / "restic",
        "--cache-dir",
        zone.work / "restic-cache",
    )
    restic("init")
    for number in range(snapshots):
        (zone.source / "folder-00000000" / name_of(1)).write_text(f"version {number}")
        restic("backup", zone.source)
    for mode in "restore-size", "raw-data":
        print(
            f"{'restic stats --mode ' + mode:>40}  {seconds(partial(restic, 'stats', '--mode', mode)):7.2f} s",
            flush=True,
        )


def time_twice(zone: Zone, label: str, ask: Callable[[], object]) -> bool:
    shutil.rmtree(zone.work / "home" / "stats", ignore_errors=True)
    (zone.work / "home" / "seek-tables.json").unlink(missing_ok=True)
    first = seconds(ask)
    again = seconds(ask)
    print(f"{label:>40}  {first:7.2f} s first, {again:5.2f} s again", flush=True)
    return again < AGAIN_MAX_S


def time_zoneward(zone: Zone) -> bool:
    commands: dict[str, list[str | Path]] = {
        "stats": ["stats"],
        "stats PATH": ["stats", zone.source],
        "source history PATH": ["source", "history", zone.source],
    }
    within = [
        time_twice(zone, label, partial(zone.run, *words))
        for label, words in commands.items()
    ]
    with zone.daemon(
        "--json", "up", "--no-discovery", "--api", "127.0.0.1:0", log=subprocess.DEVNULL
    ) as daemon:
        console = Console(json.loads(zone.run("--json", "ui"))["link"], daemon.pid)
        console.wait_for_rest()
        token = json.loads(
            zone.run(
                "--json", "token", "create", "--label", "bench", "--scope", "admin"
            )
        )["token"]

        def fetch(address: str) -> bytes:
            """Repeats a request until its answer is complete."""
            headers = (
                {"Authorization": f"Bearer {token}"}
                if address.startswith("api/")
                else {}
            )
            while True:
                with console.browser.open(
                    Request(console.top + address, headers=headers)
                ) as answer:
                    body: bytes = answer.read()
                    if answer.status != 202 and b" data-busy" not in body:
                        return body

        history = (
            f"sources/{json.loads(fetch('api/v1/sources'))['items'][0]['id']}/history"
        )
        at = urlencode({"at": zone.source})
        addresses = {
            "REST stats": "api/v1/stats",
            "REST stats PATH": f"api/v1/stats/files?{at}",
            "REST history": f"api/v1/{history}",
            "console stats": "stats",
            "console stats PATH": f"stats?{at}",
            "console history": history,
        }
        within += [
            time_twice(zone, label, partial(fetch, address))
            for label, address in addresses.items()
        ]
    return all(within)


def main() -> int:
    parser = parser_for(__doc__)
    parser.add_argument(
        "history",
        type=lambda text: Path(text).resolve(),
        help="the example many_checkpoints",
    )
    parser.add_argument("scratch", type=Path, help="a folder with enough free inodes")
    parser.add_argument("--files", type=int, default=300_000)
    parser.add_argument("--checkpoints", type=int, default=1000)
    args = parser.parse_args()
    within = True
    for files, checkpoints in (
        (args.files, 2),
        (min(args.files, 1000), args.checkpoints),
    ):
        print(f"{files:,} files, {checkpoints:,} checkpoints", flush=True)
        with tempfile.TemporaryDirectory(dir=args.scratch) as work:
            zone = Zone(args.program, Path(work).resolve())
            fill(zone, files, checkpoints, args.history)
            within &= time_zoneward(zone)
            time_restic(zone, checkpoints)
    return 0 if within else 1


if __name__ == "__main__":
    sys.exit(main())
