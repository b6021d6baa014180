#!/usr/bin/env python3
"""Lets a continuous folder live through a week, with a folder and a bucket as targets, and prints what that costs.

For each hour the daemon starts again with all its clocks an hour further, and some files are saved. Folds, thinning and merging are left to
the daemon. Then come days with one such hour each, until the week's moments and their grace are over. Fails unless the targets stay small, two
moments of each day come back, and they are refused in the end. Needs root, libfaketime and moto (chaos-tests/requirements/moto.txt).
"""

import hashlib
import json
import os
import platform
import random
import re
import subprocess
import tempfile
import time
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from measuring import free_port, parser_for, run, until

FAKETIME = f"/usr/lib/{platform.machine()}-linux-gnu/faketime/libfaketimeMT.so.1"
FILES, FILE_LEN, SAVED = 200, 50_000, 5
SECTORS_MAX = 60
HOUR_S, DAY_S = 3600, 24 * 3600


def digest(folder: Path) -> dict[str, bytes]:
    return {file.name: hashlib.sha1(file.read_bytes()).digest() for file in folder.iterdir()}


def sizes(folder: Path, ending: str) -> list[int]:
    while True:
        try:
            return [file.stat().st_size for file in folder.rglob(f"*{ending}") if file.is_file()]
        except FileNotFoundError:
            continue


class Week:
    def __init__(self, program: Path, work: Path, bucket: str) -> None:
        self.program, self.work, self.ahead_s = program, work, 0
        self.source, self.target = work / "source", work / "target"
        self.random = random.Random(1)
        self.bucket = bucket
        self.own_requests = 0

    def listing(self) -> str:
        self.own_requests += 1
        return run("curl", "-sSf", self.bucket)

    def journals_in_bucket(self) -> set[str]:
        return set(re.findall(r"journal/(\w+)", self.listing()))

    def command(self, *args: object) -> list[str]:
        clocks = f"unshare --time --boottime {self.ahead_s} env LD_PRELOAD={FAKETIME} FAKETIME=+{self.ahead_s}"
        rest = "FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1"
        return [*clocks.split(), *rest.split(), *map(str, [self.program, "--home", self.work / "home", "--json", *args])]

    def run(self, *args: object) -> Any:
        return json.loads(run(*self.command(*args)).splitlines()[-1])

    def revision(self) -> int:
        return int(re.findall(r'revision"?[=:](\d+)', (self.work / "log").read_text())[-1])

    def save(self, numbers: list[int]) -> None:
        for number in numbers:
            (self.work / "new").write_bytes(self.random.randbytes(FILE_LEN))
            (self.work / "new").rename(self.source / str(number))

    def hour(self) -> str:
        """Returns a time after its last change."""
        spent = list(self.target.rglob("*.zwj"))
        spent_in_bucket = self.journals_in_bucket()
        with (self.work / "log").open("a") as log:
            daemon = subprocess.Popen(self.command("up", "--listen", "127.0.0.1:0", "--api", "off"), stdout=log, stderr=log)
        try:
            until("the fold", lambda: not any(file.exists() for file in spent), pause_s=0.5)
            # Each target keeps a journal until its own head shows the fold.
            until("the fold in the bucket", lambda: spent_in_bucket.isdisjoint(self.journals_in_bucket()), pause_s=0.5)
            # The first version is in no backup.
            numbers = self.random.sample(range(FILES), SAVED)
            for _ in range(2):
                self.save(numbers)
                until("a moment", lambda: self.is_newest(self.source / str(numbers[-1])), pause_s=0.5)
            at = datetime.fromtimestamp(time.time() + self.ahead_s, UTC).isoformat()
            # This waits until the daemon has confirmed that time.
            self.run("ls", "latest", self.source / "0", "--at", at)
            return at
        finally:
            daemon.terminate()
            daemon.wait()

    def is_newest(self, file: Path) -> bool:
        command = [word for word in self.command("cat", "latest", file) if word != "--json"]
        return subprocess.run(command, capture_output=True, check=False).stdout == file.read_bytes()


def live(week: Week, hours: int, days: int, requests: Callable[[], int]) -> None:
    week.source.mkdir()
    week.save(list(range(FILES)))
    keys = week.work / "keys"
    keys.write_text(json.dumps({"access_key_id": "any", "secret_access_key": "any"}))
    week.run("init", "--target", week.target)
    week.run("target", "add", f"s3+{week.bucket}", "--credentials-file", keys)
    week.run("source", "add", week.source, "--continuous")
    week.run("backup")
    stored, asked, most = sum(sizes(week.target, ".zws")), requests(), 0
    moments = []

    def step(number: int, seconds: int, label: str | None) -> None:
        nonlocal most
        at = week.hour()
        week.ahead_s += seconds
        sectors, journals = sizes(week.target, ".zws"), len(sizes(week.target, ".zwj"))
        most = max(most, len(sectors))
        if label:
            moments.append((at, digest(week.source)))
            listing = week.listing()
            in_bucket = len(week.journals_in_bucket())
            print(
                f"{label}: {len(sectors)} sectors (at most {most}), {journals} journals, {len(sizes(week.target, ''))} files;",
                f"the bucket has {listing.count('.zws<')} sectors and {in_bucket} journals; {len(week.run('checkpoints')['checkpoints'])} backups;",
                f"{week.revision()} log entries; {requests() - asked - week.own_requests} requests;",
                f"{(sum(sectors) - stored) / (number * 2 * SAVED * FILE_LEN):.2f} stored bytes for each changed one",
                flush=True,
            )
            if most > SECTORS_MAX or max(journals, in_bucket) > 1:
                raise SystemExit("a target has too many files")

    def come_back(some: list[tuple[str, dict[str, bytes]]]) -> None:
        for at, files in some:
            with tempfile.TemporaryDirectory(dir=week.work) as to:
                week.run("restore", f"latest:{week.source}", "--at", at, "--to", to)
                if digest(Path(to)) != files:
                    raise SystemExit(f"the moment {at} differs")
        week.run("check", "--read-data")

    for hour in range(1, hours + 1):
        step(hour, HOUR_S, f"hour {hour}" if hour % 12 == 0 else None)
    of_week = moments[-14:]
    come_back(of_week)
    for day in range(1, days + 1):
        step(hours + day, DAY_S, f"day {day} after it")
    come_back(moments[len(moments) - min(days, 6) :])
    if days >= 16:
        for at, _ in of_week:
            if subprocess.run(week.command("ls", "latest", "--at", at), capture_output=True, check=False).returncode != 4:
                raise SystemExit(f"the moment {at} is still there")
        if len(week.run("checkpoints")["checkpoints"]) > 2 * (hours // 24 + days):
            raise SystemExit("the folds were not thinned")


def main() -> None:
    parser = parser_for(__doc__)
    parser.add_argument("--hours", type=int, default=168)
    parser.add_argument("--days", type=int, default=17, help="after those hours")
    options = parser.parse_args()
    os.umask(0o077)
    os.environ["ZONEWARD_PASSPHRASE"] = "a passphrase for one week"
    port = free_port()
    with tempfile.TemporaryDirectory() as folder:
        work = Path(folder)
        log = work / "s3.log"
        # This server does not mind the client's clock.
        with log.open("w") as out:
            server = subprocess.Popen(["moto_server", "-H", "127.0.0.1", "-p", str(port)], stdout=out, stderr=out)
        try:
            until("the S3 server", lambda: "Running on" in log.read_text())
            bucket = f"http://127.0.0.1:{port}/bucket"
            subprocess.run(["curl", "-sSf", "-o", os.devnull, "-X", "PUT", bucket], check=True)
            live(Week(options.program, work, bucket), options.hours, options.days, lambda: log.read_text().count("HTTP/1.1"))
        finally:
            server.terminate()
            server.wait()


if __name__ == "__main__":
    main()
