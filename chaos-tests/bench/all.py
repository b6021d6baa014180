#!/usr/bin/env python3
"""Measures all, and writes docs/dev/benchmarks.md. It takes about 70 minutes on two slow cores, as root on an idle machine.

    chaos-tests/bench/all.py target/dist/zoneward --before LAST_RELEASE
    chaos-tests/bench/all.py target/debug/zoneward --scale 0.01 --rounds 1 --only age size

Each answer is kept in --results, so a run that was cut off goes on. A question that fails does not stop the others. The page is written
once one program has answered all questions on one machine. --scale only tries the questions: its figures mean nothing.

It needs 18 GiB of RAM disk, 35 GiB of a real one, FUSE and loop devices. PATH must have the tools of `.ci/run`, with its Python, rclone
and Garage, and these:

    pgbackrest, virtnbdbackup, rsync, time    Debian's packages
    restic                                    conda-forge, because that of Debian 12 is years old
    bupstash                                  `cargo install --locked bupstash`, which needs libsodium-dev and pkg-config

BorgBackup is Debian's, which `.ci/run` installs.
"""

import argparse
import hashlib
import inspect
import json
import os
import re
import shutil
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Iterator
from dataclasses import asdict
from pathlib import Path

from measuring import parser_for, run
from questions.age import age
from questions.bench import TOP, Bench, Row
from questions.hard_disk import hard_disk
from questions.mirror import mirror
from questions.peers import peers, stored
from questions.postgres import postgres
from questions.scripts import bucket, days, machine, photos, standby
from questions.size import size
from questions.small_nas import small_nas
from questions.ways import line, ways

Question = Callable[[Bench], Iterator[Row]]
QUESTIONS: list[Question] = [peers, stored, ways, machine, postgres, mirror, standby, bucket, days, line, photos, small_nas, age, size, hard_disk]
PEERS = ["restic version", "borg -V", "bupstash version", "pgbackrest version", "virtnbdbackup -V", "rsync -V", "rclone version", "psql -V"]
HEAD = """# Benchmarks

`chaos-tests/bench/all.py PROGRAM` measures all of this, and writes this page. A time is that of whole processes, with all data on a RAM
disk, and the median of {rounds} or more rounds, unless its section says otherwise. Single runs differ by up to a third. A goal bounds the
ratio, or the figure if there is no ratio. Measure the build that is shipped: `cargo build --profile dist`.

| | |
| --- | --- |
| program | {program} |
| machine | {machine} |
| beside | {peers} |

The other scripts of that folder answer narrower questions.
"""


def number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.1f}" if value >= 10 else f"{value:.2f}"


def cells(row: Row) -> list[str]:
    judged = row.ours if row.other is None else row.ours / row.other
    beside = ["", ""] if row.other is None else [f"{row.beside}: {number(row.other)} {row.unit}", number(judged)]
    goal = "" if row.goal is None else f"{row.goal:g}" + (": **not met**" if round(judged, 2) > row.goal else "")
    return [row.work, f"{number(row.ours)} {row.unit}", *beside, goal]


def section(question: Question, answer: Path) -> str:
    rows = [["", "Zoneward", "beside", "ratio", "goal"], *(cells(Row(**row)) for row in json.loads(answer.read_text()))]
    columns = [(head, "---", *rest) for head, *rest in zip(*rows, strict=True) if any(rest)]
    return f"## {inspect.getdoc(question)}\n\n" + "".join(f"| {' | '.join(row)} |\n" for row in zip(*columns, strict=True))


def version(command: str) -> str:
    name, option = command.split()
    if not shutil.which(name):
        raise SystemExit(f"{name} is not installed")
    return " ".join([name, re.findall(r"\d+\.[\d.]*\d", run(name, option))[0]])


def ask(question: Question, args: argparse.Namespace) -> list[Row]:
    with tempfile.TemporaryDirectory(dir=args.ram) as ram, tempfile.TemporaryDirectory(dir=args.disk) as disk:
        # PostgreSQL and QEMU run as users of their own.
        os.chmod(ram, 0o755)
        os.environ.update(ZONEWARD_PASSPHRASE="all the questions", ZONEWARD_NO_DISCOVERY="1", XDG_STATE_HOME=f"{disk}/state")
        return list(question(Bench(args.program, Path(ram), Path(disk), args.rounds, args.profiles, args.before, args.scale)))


def main() -> None:
    parser = parser_for(__doc__)
    parser.add_argument("--only", nargs="+", choices=[one.__name__ for one in QUESTIONS], help="measure these, also if they have an answer")
    parser.add_argument("--before", type=lambda text: Path(text).resolve(), help="an earlier release, which `ways` compares")
    parser.add_argument("--scale", type=float, default=1, help="shrink the sizes by this factor, and write no page")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--ram", default="/dev/shm")
    parser.add_argument("--disk", default="/var/tmp")
    parser.add_argument("--results", type=Path, default=TOP / "target/bench")
    parser.add_argument("--profiles", type=Path, help="record timed commands with perf into this folder, and write no page")
    args = parser.parse_args()
    processor = re.findall(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text()) or [os.uname().machine]
    hardware = f"{os.cpu_count()} cores of {processor[0]}"
    mark = hashlib.sha256(args.program.read_bytes() + f"{hardware} {os.uname()} {args.rounds} {args.scale:g}".encode()).hexdigest()[:12]
    results = args.profiles or args.results / mark
    results.mkdir(parents=True, exist_ok=True)
    answers = {question: results / f"{question.__name__}.json" for question in QUESTIONS}

    def head() -> str:
        others = ", ".join(map(version, PEERS))
        return HEAD.format(rounds=args.rounds, program=run(args.program, "--version"), machine=hardware, peers=others)

    if not args.only:
        print(head())
    failed = []
    for question, answer in answers.items():
        name = question.__name__
        if name in args.only if args.only else not answer.exists():
            begun = time.monotonic()
            answer.unlink(missing_ok=True)
            try:
                answer.write_text(json.dumps([asdict(row) for row in ask(question, args)]))
                print(section(question, answer))
            except (Exception, SystemExit):  # noqa: BLE001
                traceback.print_exc()
                failed.append(name)
            print(f"{name} took {time.monotonic() - begun:.0f} s\n", flush=True)
    if failed:
        sys.exit(f"failed: {' '.join(failed)}")
    if all(map(Path.exists, answers.values())) and not args.profiles and args.scale == 1:
        (TOP / "docs/dev/benchmarks.md").write_text("\n".join([head(), *(section(*pair) for pair in answers.items())]))


if __name__ == "__main__":
    main()
