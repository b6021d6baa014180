#!/usr/bin/env python3
"""Measures the console's pages of files in a backup of very many small files, through a real daemon.

    tests/many_files_console.py target/release/zoneward /mnt/scratch 1000000

A time lasts from the request until the page is whole, with its numbers of versions. No question is asked twice, because
the daemon keeps answers. "First" has no index yet. The exit code is 1 if a median misses its goal, or if a page has more
than 60 KB. With --per-folder as large as the count, all files lie in one folder.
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
from pathlib import Path
from urllib.parse import parse_qs, urlencode, urlsplit
from urllib.request import HTTPCookieProcessor, ProxyHandler, Request, build_opener

from many_files import environment, files, name_of

PAGE_MAX = 60_000
QUESTIONS = 20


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

    def memory(self) -> str:
        status = dict(line.split(":", 1) for line in (self.proc / "status").read_text().splitlines())
        return f"{int(status['RssAnon'].split()[0]) >> 10} MiB"

    def milliseconds(self, page: str, query: dict[str, object], expected: str) -> float:
        start = time.monotonic()
        while b" data-busy" in (html := self.browser.open(f"{self.top}{page}?{urlencode(query)}").read()):
            pass
        took = time.monotonic() - start
        if expected.encode() not in html.partition(b"<tbody")[2]:
            sys.exit(f"{page} {query} did not show {expected}")
        self.largest = max(self.largest, len(html))
        return took * 1000


def ask(console: Console, work: Path, count: int, per_folder: int) -> bool:
    source = work / "source"

    def path_of(number: int) -> Path:
        return source / f"folder-{number - number % per_folder:08}" / name_of(number)

    def around(path: Path) -> tuple[str, dict[str, object], str]:
        """The page of a folder that begins with this entry."""
        return "files", {"at": path.parent, "after": path.with_name(path.name[:-1] + "!")}, path.name

    kinds: list[tuple[str, int, Callable[[int], tuple[str, dict[str, object], str]]]] = [
        ("a page of files", 50, lambda n: around(path_of(n))),
        ("a page of folders", 50, lambda n: ("files", {"at": source, "after": source / f"e{n}"}, "folder-")),
        ("versions", 50, lambda n: ("files/versions", {"of": path_of(n)}, name_of(n))),
        ("search", 300, lambda n: ("files", {"q": name_of(n)[3:14].upper()}, name_of(n))),
        ("search, 200 hits", 300, lambda n: ("files", {"q": f"{name_of(n)[0]} {name_of(n)[1]} txt {n % 10}"}, ".txt")),
        ("search with deleted", 300, lambda n: ("files", {"q": name_of(n)[2:], "deleted": ""}, name_of(n))),
    ]
    numbers, within = [1 + n * (count - 2) // QUESTIONS for n in range(QUESTIONS + 1)], True
    print(f"the daemon begins with {console.memory()} of its own")
    for turn, (name, goal, question) in enumerate(kinds):
        for index in (work / "home" / "catalogs").glob("*.idx"):
            index.unlink()
        first = console.milliseconds(*question(numbers[0]))
        # A search leaves the whole index behind.
        console.milliseconds("files", {"q": name_of(2 + turn)}, ".txt")
        cpu = console.cpu_milliseconds()
        later = sorted(console.milliseconds(*question(n)) for n in numbers[1:])
        median, cpu = statistics.median(later), (console.cpu_milliseconds() - cpu) / QUESTIONS
        times = f"first {first:5.0f} ms, then {median:4.0f} ms, at most {later[-1]:4.0f} ms, goal {goal:3} ms"
        print(f"{name:>20}  {times}; {cpu:4.0f} ms of CPU, {console.memory()} afterwards", flush=True)
        within &= median <= goal
    print(f"the largest page has {console.largest:,} bytes")
    return within and console.largest <= PAGE_MAX


def run(program: Path, work: Path, count: int, per_folder: int, checkpoints: int) -> bool:
    def zoneward(*args: str | Path) -> bytes:
        return subprocess.run(
            [program, "--json", *args], env=environment(work), stdout=subprocess.PIPE, check=True
        ).stdout

    source = work / "source"
    for folder, name, content in files(source, count, per_folder, distinct=False):
        file = os.open(name, os.O_WRONLY | os.O_CREAT, 0o644, dir_fd=folder)
        os.write(file, content)
        os.close(file)
    zoneward("init", "--target", work / "target")
    for number in range(checkpoints):
        (source / "folder-00000000" / name_of(1)).write_text(f"version {number}")
        zoneward("backup", source)
    up: list[str | Path] = [
        program,
        "--json",
        "up",
        "--no-discovery",
        "--listen",
        "127.0.0.1:0",
        "--api",
        "127.0.0.1:0",
    ]
    with subprocess.Popen(up, env=environment(work), stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as daemon:
        try:
            assert daemon.stdout and daemon.stdout.readline()
            return ask(Console(json.loads(zoneward("ui"))["link"], daemon.pid), work, count, per_folder)
        finally:
            daemon.terminate()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=Path)
    parser.add_argument("scratch", type=Path, help="a folder with enough free inodes")
    parser.add_argument("count", type=int)
    parser.add_argument("--per-folder", type=int, default=1000)
    parser.add_argument("--checkpoints", type=int, default=3)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=args.scratch) as work:
        within = run(args.program.resolve(), Path(work).resolve(), args.count, args.per_folder, args.checkpoints)
    return 0 if within else 1


if __name__ == "__main__":
    sys.exit(main())
