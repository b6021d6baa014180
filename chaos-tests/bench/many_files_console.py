#!/usr/bin/env python3
"""Measures the console's pages with very many small files, or very many checkpoints, through a real daemon.

    chaos-tests/bench/many_files_console.py target/release/zoneward /mnt/scratch 1000000
    cargo build -p zoneward-backup --example many_checkpoints
    chaos-tests/bench/many_files_console.py target/release/zoneward /mnt/scratch 100 --checkpoints 5000 \\
        --history target/debug/examples/many_checkpoints

A time lasts from the request until the page is whole, with its numbers of versions; "sent" is the time of the first
answer. No question is asked twice, because the daemon keeps answers. "First" follows the sign-in to a daemon without an index,
and the time until that rests. "Bare" comes after the index was deleted. The exit code is 1 if a first request or a
median misses its goal, if a page has more than 60 KB, or if looking costs the daemon more than 10 MiB. With
--per-folder as large as the count, all files lie in one folder. With --history, only the goals of Home and of a
folder's first answer count. With --keep, the zone stays in the scratch folder, and the next run with --keep uses it.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path
from urllib.parse import parse_qs, urlencode, urlsplit
from urllib.request import HTTPCookieProcessor, ProxyHandler, Request, build_opener

from many_files import create_files, name_of
from measuring import Zone, parser_for

HOME_MS = 20
PAGE_MAX = 60_000
MORE_MEMORY_MAX_MIB = 10


class Console:
    def __init__(self, link: str, daemon: int) -> None:
        self.proc = Path(f"/proc/{daemon}")
        parts = urlsplit(link)
        self.top, self.largest = f"http://{parts.netloc}/", 0
        self.browser = build_opener(HTTPCookieProcessor(), ProxyHandler({}))
        form = urlencode({"secret": parse_qs(parts.query)["code"][0]}).encode()
        self.browser.open(Request(self.top + "login", form, {"Sec-Fetch-Site": "same-origin"})).read()

    def cpu_milliseconds(self) -> float:
        user, system = (self.proc / "stat").read_text().rpartition(")")[2].split()[11:13]
        return (int(user) + int(system)) * 1000 / os.sysconf("SC_CLK_TCK")

    def mebibytes(self) -> int:
        status = dict(line.split(":", 1) for line in (self.proc / "status").read_text().splitlines())
        return int(status["RssAnon"].split()[0]) >> 10

    def wait_for_rest(self) -> None:
        """A daemon that has just started describes its newest checkpoint, and looks at its targets."""
        for _ in range(60):
            cpu = self.cpu_milliseconds()
            time.sleep(2)
            if self.cpu_milliseconds() - cpu < 400:
                return
        sys.exit("the daemon does not come to rest")

    def milliseconds(self, page: str, query: dict[str, object], expected: str) -> tuple[float, float]:
        """The times until the first answer, and until the page is whole."""
        start, address = time.monotonic(), f"{self.top}{page}?{urlencode(query)}"
        html = self.browser.open(address).read()
        sent = time.monotonic() - start
        while page and b" data-busy" in html:
            html = self.browser.open(address).read()
        took = time.monotonic() - start
        if expected.encode() not in html.partition(b"<tbody" if page else b"<main")[2]:
            sys.exit(f"{page} {query} did not show {expected}")
        self.largest = max(self.largest, len(html))
        return sent * 1000, took * 1000


Question = tuple[str, dict[str, object], str]


def fill(zone: Zone, args: argparse.Namespace) -> None:
    create_files(zone.source, args.count, args.per_folder, distinct=False)
    zone.run("--json", "init", "--target", zone.work / "target")
    for number in range(1 if args.history else args.checkpoints):
        (zone.source / "folder-00000000" / name_of(1)).write_text(f"version {number}")
        zone.run("--json", "backup", zone.source)
    if args.history:
        subprocess.run([args.history.resolve(), zone.work / "home", str(args.checkpoints)], check=True)


def kinds_of(source: Path, per_folder: int) -> list[tuple[str, int, Callable[[int], Question]]]:
    """Each kind of question, its goal in ms, and the question for a file's number."""

    def path_of(number: int) -> Path:
        return source / f"folder-{number - number % per_folder:08}" / name_of(number)

    def around(path: Path) -> Question:
        """The page of a folder that begins with this entry."""
        return ("files", {"at": path.parent, "after": path.with_name(path.name[:-1] + "!")}, path.name)

    def first_page(number: int) -> Question:
        """The cursor lies before all names, and makes it a new question."""
        folder = path_of(number).parent
        return "files", {"at": folder, "after": folder / f"!{number}"}, ".txt"

    return [
        ("Home", HOME_MS, lambda _: ("", {}, str(source))),
        ("first page of files", 50, first_page),
        ("later page of files", 50, lambda n: around(path_of(n))),
        ("a page of folders", 50, lambda n: ("files", {"at": source, "after": source / f"e{n}"}, "folder-")),
        ("versions", 50, lambda n: ("files/versions", {"of": path_of(n)}, name_of(n))),
        ("search", 300, lambda n: ("files", {"q": name_of(n)[3:14].upper()}, name_of(n))),
        ("search, a pattern", 300, lambda n: ("files", {"q": f"*{name_of(n)[3:].upper()}"}, name_of(n))),
        (
            "search, 200 hits",
            300,
            lambda n: ("files", {"q": f"{name_of(n)[0]} {name_of(n)[1]} {name_of(n)[2]} txt"}, ".txt"),
        ),
        ("search with deleted", 300, lambda n: ("files", {"q": name_of(n)[2:], "deleted": ""}, name_of(n))),
    ]


def ask(zone: Zone, console: Console, args: argparse.Namespace) -> bool:
    numbers, within = ([1 + n * (args.count - 2) // args.questions for n in range(args.questions + 1)], True)
    console.wait_for_rest()
    before = console.mebibytes()
    print(f"the daemon begins with {before} MiB of its own")
    kinds = kinds_of(zone.source, args.per_folder)
    firsts = [console.milliseconds(*question(numbers[1] // 2))[1] for _, _, question in kinds]
    for turn, ((name, goal, question), first) in enumerate(zip(kinds, firsts, strict=True)):
        zone.delete_index()
        bare = console.milliseconds(*question(numbers[0]))[1]
        if name != "Home":
            # A search leaves the whole index behind.
            console.milliseconds("files", {"q": name_of(2 + turn)}, ".txt")
        cpu = console.cpu_milliseconds()
        sent, whole = zip(*(console.milliseconds(*question(n)) for n in numbers[1:]), strict=True)
        cpu = (console.cpu_milliseconds() - cpu) / args.questions
        times = f"first {first:4.0f} ms, then {statistics.median(whole):4.0f} ms, at most {max(whole):4.0f} ms"
        times += f", bare {bare:5.0f} ms, sent in {statistics.median(sent):4.0f} ms, goal {goal:3} ms"
        print(f"{name:>20}  {times}; {cpu:4.0f} ms of CPU, {console.mebibytes()} MiB afterwards", flush=True)
        within &= bool(args.history) or first <= goal
        if not args.history or name == "Home" or "page" in name:
            within &= statistics.median(sent if args.history else whole) <= goal
    more = console.mebibytes() - before
    print(f"looking cost {more} MiB, goal {MORE_MEMORY_MAX_MIB} MiB; the largest page has {console.largest:,} bytes")
    changed = []
    for change in ("--add", "--remove") * 3:
        zone.run("--json", "tag", "latest", change, "measured")
        changed.append(console.milliseconds("", {}, str(zone.source))[1])
    print(f"Home right after a change of the zone: {statistics.median(changed):.0f} ms, goal {HOME_MS} ms")
    within &= statistics.median(changed) <= HOME_MS
    return within and console.largest <= PAGE_MAX and more <= MORE_MEMORY_MAX_MIB


def main() -> int:
    parser = parser_for(__doc__)
    parser.add_argument("scratch", type=Path, help="a folder with enough free inodes")
    parser.add_argument("count", type=int)
    parser.add_argument("--per-folder", type=int, default=1000)
    parser.add_argument("--checkpoints", type=int, default=2)
    parser.add_argument("--history", type=Path, help="many_checkpoints, to make all checkpoints but the first")
    parser.add_argument("--questions", type=int, default=11, help="of each kind")
    parser.add_argument("--keep", action="store_true", help="use the zone in the scratch folder, or leave one there")
    args = parser.parse_args()
    with nullcontext(args.scratch) if args.keep else tempfile.TemporaryDirectory(dir=args.scratch) as work:
        zone = Zone(args.program, Path(work).resolve())
        if not (zone.work / "home").exists():
            fill(zone, args)
        zone.delete_index()
        with zone.daemon("--json", "up", "--no-discovery", "--api", "127.0.0.1:0", log=subprocess.DEVNULL) as daemon:
            console = Console(json.loads(zone.run("--json", "ui"))["link"], daemon.pid)
            return 0 if ask(zone, console, args) else 1


if __name__ == "__main__":
    sys.exit(main())
