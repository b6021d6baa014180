#!/usr/bin/env python3
"""Measures continuous protection with a real PostgreSQL server. Needs root, and PostgreSQL's programs on the PATH.

`cost` compares pgbench alone, beside pg_receivewal, and beside the daemon. It fails unless the daemon surely costs at most 5 % more.
`kills` kills the daemon at seeded moments, and prints the seconds that the target lacks of the database and of a folder.
"""

import contextlib
import itertools
import json
import math
import os
import random
import re
import resource
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

from measuring import Process, parser_for, run, running, until

DATABASE = "postgres://main"
SAVE_EVERY_S = 0.1
# After every tenth kill, a private copy proves the covered time.
PROVE_EVERY = 10
WAYS = ALONE, RECEIVER, PROTECTED = "alone", "pg_receivewal", "protected"
# As long as the daemon waits between two looks.
TURN_S = 2
GOAL = 0.95


def sql(host: Path, query: str) -> str:
    return run("psql", "-h", host, "-XAtqc", query)


@contextlib.contextmanager
def logged(*words: str | Path) -> Iterator[Process]:
    with Path("log").open("a") as log, running(*words, log=log) as process:
        yield process


@contextlib.contextmanager
def server(name: str, scale: int) -> Iterator[Path]:
    """Yields the folder of its socket."""
    host = Path(name).resolve()
    host.mkdir()
    shutil.chown(host, "postgres")
    run("initdb", "-D", host / "data", "-A", "trust", "--no-locale", "-N", user="postgres")
    options = f"-h '' -k {host} --max_slot_wal_keep_size=4GB"
    run("pg_ctl", "-D", host / "data", "-l", host / "log", "-o", options, "start", user="postgres")
    try:
        run("pgbench", "-h", host, "-iqs", str(scale), "-I", "dtGvp")
        yield host
    finally:
        run("pg_ctl", "-D", host / "data", "-m", "immediate", "stop", user="postgres")


def cpu_s(pid: int) -> tuple[float, float]:
    """The CPU time of a process, and of all below it."""

    def ticks() -> list[float]:
        return [int(n) / os.sysconf("SC_CLK_TCK") for n in Path(f"/proc/{pid}/stat").read_text().rsplit(") ", 1)[1].split()[11:15]]

    with contextlib.suppress(OSError):
        while True:
            before = ticks()
            children = subprocess.run(["pgrep", "-P", str(pid)], text=True, capture_output=True, check=False).stdout
            below = sum(sum(cpu_s(int(child))) for child in children.split())
            # The time of a child that has ended meanwhile has moved to its parent.
            if ticks()[2:] == before[2:]:
                return sum(before[:2]), sum(before[2:]) + below
    return 0, 0


class Zone:
    def __init__(self, program: Path, host: Path, *folders: Path) -> None:
        self.home, self.sources = host.with_suffix(".home"), [DATABASE, *map(str, folders)]
        self.program: list[str | Path] = [program, "--home", self.home]
        run(*self.program, "init", "--target", host.with_suffix(".target"))
        run(*self.program, "source", "add", DATABASE, "--from", host / ".s.PGSQL.5432", "--continuous", "--auto-drill=no")
        for folder in folders:
            run(*self.program, "source", "add", folder, "--continuous")
        run(*self.program, "backup")

    def covered_until(self, source: str) -> float:
        summary = json.loads(run(*self.program, "--json", "versions", source).splitlines()[-1])
        return max((datetime.fromisoformat(span["until"]).timestamp() for span in summary["covered"]), default=0)

    def catch_up(self) -> None:
        now = time.time()
        until("the present is covered", lambda: all(self.covered_until(source) >= now for source in self.sources))

    @contextlib.contextmanager
    def daemon(self) -> Iterator[Process]:
        with logged(*self.program, "--json", "up", "--api", "off", "--no-discovery", "--listen", "127.0.0.1:0") as process:
            assert process.stdout and process.stdout.readline(), Path("log").read_text()
            self.catch_up()
            yield process

    def last_transaction(self) -> float:
        """The start of the newest transaction in a private copy, whose books must balance."""
        copy = Path("copy").resolve()
        with logged(*self.program, "--json", "start", f"latest:{DATABASE}", copy) as process:
            assert process.stdout and "socket" in process.stdout.readline(), Path("log").read_text()
            query = "select extract(epoch from max(mtime)) from pgbench_history"
            last = sql(copy, f"{query} having sum(delta) = (select sum(abalance) from pgbench_accounts)")
        shutil.rmtree(copy)
        return float(last)


@contextlib.contextmanager
def receiver(host: Path) -> Iterator[Process]:
    with tempfile.TemporaryDirectory(dir=".") as folder, logged("pg_receivewal", "-h", host, "-D", folder) as process:
        until("the receiver streams", lambda: sql(host, "select state from pg_stat_replication") == "streaming")
        yield process


class Cost:
    """Three servers take short turns, so that a slow minute of the machine hits all alike."""

    def __init__(self) -> None:
        self.rates: dict[str, list[float]] = {way: [] for way in WAYS}
        self.done, self.log_len = Counter[str](), 0
        self.cpu_s = {way: dict.fromkeys(["pgbench", "server", "receiver", "daemon"], 0.0) for way in WAYS}

    def turn(self, way: str, host: Path) -> None:
        before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        said = run("pgbench", "-h", host, "-n", "-c4", f"-T{TURN_S}")
        self.cpu_s[way]["pgbench"] += sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before
        self.rates[way].append(float(re.findall(r"tps = ([\d.]+)", said)[0]))
        self.done[way] += int(re.findall(r"actually processed: (\d+)", said)[0])

    def part(self, hosts: dict[str, Path], zone: Zone, orders: list[tuple[str, ...]]) -> None:
        with receiver(hosts[RECEIVER]) as plain, zone.daemon() as daemon:

            def count(sign: int) -> None:
                for way, host in hosts.items():
                    self.cpu_s[way]["server"] += sign * sum(cpu_s(int((host / "data/postmaster.pid").read_text().split()[0])))
                self.cpu_s[RECEIVER]["receiver"] += sign * sum(cpu_s(plain.pid))
                for name, seconds in zip(["daemon", "receiver"], cpu_s(daemon.pid), strict=True):
                    self.cpu_s[PROTECTED][name] += sign * seconds
                self.log_len += sign * int(sql(hosts[PROTECTED], "select pg_current_wal_lsn() - '0/0'"))

            count(-1)
            try:
                for way in itertools.chain(*orders):
                    # The daemon works only in its own turns, or the others would pay for it.
                    daemon.send_signal(signal.SIGCONT if way == PROTECTED else signal.SIGSTOP)
                    self.turn(way, hosts[way])
            finally:
                daemon.send_signal(signal.SIGCONT)
            zone.catch_up()
            count(1)

    def ratio(self, way: str, to: str) -> tuple[float, float]:
        """Prints the geometric mean over the rounds, and returns its 95 % confidence interval."""
        logs = [math.log(a / b) for a, b in zip(self.rates[way], self.rates[to], strict=True)]
        # Student's t, within 1 % from ten rounds on.
        half = (1.96 + 2.6 / (len(logs) - 1)) * statistics.stdev(logs) / math.sqrt(len(logs))
        low, mean, high = (math.exp(statistics.mean(logs) + side * half) for side in (-1, 0, 1))
        print(f"{way} / {to}: {mean:.3f} (95 %: {low:.3f} to {high:.3f}; {len(logs)} rounds)")
        return low, high

    def report(self) -> None:
        each = {way: {name: 1e6 * s / self.done[way] for name, s in self.cpu_s[way].items()} for way in WAYS}
        for way, rates in self.rates.items():
            times = ", ".join(f"{name} {us:.0f}" for name, us in each[way].items() if us)
            print(f"{way}: {statistics.median(rates):.0f} a second ({min(rates):.0f} to {max(rates):.0f}); µs of CPU for each: {times}")
        own = each[PROTECTED]["daemon"] + each[PROTECTED]["receiver"] - each[RECEIVER]["receiver"]
        print(f"{self.log_len // self.done[PROTECTED]} bytes of log for each; the daemon adds {own / sum(each[RECEIVER].values()):.1%} of CPU")
        self.ratio(RECEIVER, ALONE)
        low, high = self.ratio(PROTECTED, RECEIVER)
        if low < GOAL:
            sys.exit(f"the goal of {GOAL} is {'missed' if high < GOAL else 'not decided'}")
        print(f"the goal of {GOAL} is met")


def cost(program: Path, rounds: int, dice: random.Random) -> None:
    with contextlib.ExitStack() as stack:
        hosts = [stack.enter_context(server(f"pg{n}", 10)) for n in range(len(WAYS))]
        zones, measured = {host: Zone(program, host) for host in hosts}, Cost()
        os.sync()
        # Each server plays each role, because one may lie better on the disk.
        for n in range(len(WAYS)):
            roles = dict(zip(WAYS, hosts[n:] + hosts[:n], strict=True))
            orders = itertools.cycle(dice.sample(list(itertools.permutations(WAYS)), 6))
            measured.part(roles, zones[roles[PROTECTED]], list(itertools.islice(orders, math.ceil(rounds / len(WAYS)))))
    measured.report()


def save(folder: Path, ended: threading.Event) -> None:
    while not ended.wait(SAVE_EVERY_S):
        Path("new").write_text(str(time.time()))
        Path("new").rename(folder / "time")


def kills(program: Path, host: Path, rounds: int, dice: random.Random) -> None:
    folder, ended = Path("folder").resolve(), threading.Event()
    folder.mkdir()
    (folder / "time").write_text("0")
    zone = Zone(program, host, folder)
    lost: dict[str, list[float]] = {"folder": [], "pgbench": [], "pgbench, by a copy": []}
    saver = threading.Thread(target=save, args=(folder, ended), daemon=True)
    saver.start()
    with logged("pgbench", "-h", host, "-n", "--rate=20", "--time=86400"):
        for number in range(1, rounds + 1):
            with zone.daemon() as daemon:
                time.sleep(dice.uniform(2, 6))
                daemon.kill()
                killed = time.time()
            # Only the target may answer.
            (zone.home / "journal").rename("journal")
            lost["folder"].append(killed - float(run(*zone.program, "cat", "latest", folder / "time")))
            lost["pgbench"].append(killed - zone.covered_until(DATABASE))
            if number % PROVE_EVERY == 0 or number == rounds:
                lost["pgbench, by a copy"].append(killed - zone.last_transaction())
            Path("journal").rename(zone.home / "journal")
    ended.set()
    saver.join()
    for name, all_ in lost.items():
        print(f"{name}: {len(all_)} kills, p50 {statistics.median(all_):.1f} s, worst {max(all_):.1f} s")


def main() -> None:
    parser = parser_for(__doc__)
    parser.add_argument("question", choices=["cost", "kills"])
    parser.add_argument("--rounds", type=int, help="36 for cost, 100 for kills")
    parser.add_argument("--seed", type=int, default=1)
    args = parser.parse_args()
    os.environ.update(PGPORT="5432", PGUSER="postgres", PGDATABASE="postgres", PGTZ="UTC", ZONEWARD_PASSPHRASE="only for this measurement")
    with tempfile.TemporaryDirectory(dir="/var/tmp") as work, contextlib.chdir(work):
        Path(work).chmod(0o755)
        if args.question == "cost":
            cost(args.program, args.rounds or 36, random.Random(args.seed))
        else:
            with server("pg", 1) as host:
                kills(args.program, host, args.rounds or 100, random.Random(args.seed))


if __name__ == "__main__":
    main()
