#!/usr/bin/env python3
"""Ruins a seeded folder in seven ways while good work goes on, and counts what `zoneward undo` gives back.

Then real programs make everyday mass changes, which must raise no alarm of ruin. At last the commands of the page "After
ransomware" are typed. Needs root, libfaketime, and the programs that `part_ruin` in .ci/run installs.
"""

import argparse
import json
import os
import re
import shutil
import subprocess
import tempfile
import uuid
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any

import ruin_everyday
import ruin_files as files

PAGE = Path(__file__).resolve().parents[2] / "docs/recovery/ransomware.md"
Harm = Callable[[Random, Path], None]
# The harm, and the percent of the files that it takes on each day.
PATTERNS: dict[str, tuple[Harm, list[int]]] = {
    "in place": (files.in_place, [25, 25, 25]),
    "under a new ending": (files.new_ending, [25, 25, 25]),
    "under a random name": (files.random_name, [25, 25, 25]),
    "only the first 4 KiB": (files.first_4_kib, [25, 25, 25]),
    "the first 512 bytes kept": (files.behind_512_bytes, [25, 25, 25]),
    "cut to nothing": (files.cut_to_nothing, [25, 25, 25]),
    "2 % a day for two weeks": (files.in_place, [2] * 14),
}
# A zone believes a later date only after a restart of its computer.
# The program `faketime` fails if an earlier process with its id has left a semaphore. Its library does not.
ON_DAY = """mount --bind boot-id /proc/sys/kernel/random/boot_id
export LD_PRELOAD='/usr/$LIB/faketime/libfaketimeMT.so.1' FAKETIME="+$0d"
FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1 exec sh -ec "$1"
"""


class Computer:
    """A zone of one device, whose source is `~/Documents`."""

    def __init__(self, work: Path) -> None:
        self.home = Path(tempfile.mkdtemp(dir=work))
        self.folder = self.home / "Documents"
        self.folder.mkdir()
        self.env = os.environ | {
            "HOME": str(self.home),
            "ZONEWARD_HOME": str(self.home / "zone"),
            "ZONEWARD_PASSPHRASE": "a passphrase for tests",
        }
        self.env["PATH"] = f"{work}:{os.environ['PATH']}"
        self.day = -1
        self.next_day()

    def next_day(self) -> None:
        self.day += 1
        (self.home / "boot-id").write_text(f"{uuid.uuid4()}\n")

    def type(self, script: str) -> str:
        command = ["unshare", "--mount", "sh", "-ec", ON_DAY, str(self.day), script]
        done = subprocess.run(
            command, cwd=self.home, env=self.env, input="", capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, f"`{script}` ended with {done.returncode}:\n{done.stdout}{done.stderr}"
        return done.stdout

    def ask(self, command: str) -> Any:
        return json.loads(self.type(f"zoneward --json {command} || true").splitlines()[-1])

    def alarms(self) -> list[bool]:
        """For each alarm, whether it is one of ruin."""
        return [
            trouble["facts"].get("ruined", False)
            for trouble in self.ask("status")["troubles"]
            if trouble["kind"] == "sudden-change"
        ]

    def back_up(self) -> None:
        self.type("zoneward backup ~/Documents")


def read_all(folder: Path) -> dict[Path, bytes]:
    return {path.relative_to(folder): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


class Household:
    """People at work in a folder. `good` has the last version that they saved of each file."""

    def __init__(self, random: Random, folder: Path, count: int) -> None:
        self.random = random
        self.folder = folder
        self.good: dict[Path, bytes] = {}
        self.ruined: set[Path] = set()
        self.deleted: set[Path] = set()
        for _ in range(count):
            self.save(self.new_path())

    def new_path(self) -> Path:
        name = f"file {self.random.randrange(10**9)}.{self.random.choice(files.ENDINGS)}".rstrip(".")
        return Path(self.random.choice(["", "photos", "photos/2024", "tax", "信件"]), name)

    def save(self, path: Path) -> None:
        self.good[path] = files.write(self.random, self.folder / path)

    def whole(self, count: int) -> list[Path]:
        return self.random.sample(sorted(self.good.keys() - self.ruined), count)

    def work(self) -> None:
        deleted, renamed, *edited = self.whole(8)
        for path in [*edited, self.new_path(), self.new_path()]:
            self.save(path)
        (self.folder / deleted).unlink()
        del self.good[deleted]
        self.deleted |= {deleted, renamed}
        new = renamed.with_name(f"old {renamed.name}")
        (self.folder / renamed).rename(self.folder / new)
        self.good[new] = self.good.pop(renamed)

    def suffer(self, harm: Harm, count: int) -> None:
        for path in self.whole(count):
            harm(self.random, self.folder / path)
            self.ruined.add(path)


def ruin_and_undo(pc: Computer, random: Random, count: int, name: str) -> bool:
    """The rules keep three days. The answer comes twelve days after the ruin, when their grace is over too."""
    harm, shares = PATTERNS[name]
    people = Household(random, pc.folder, count)
    pc.type("zoneward init --target ~/disk --sector-min 1MiB; zoneward retention set --keep-daily 3 --prune auto")
    share_at_alarm = 100.0
    for share in [0, 0, *shares, *[0] * 12]:
        people.suffer(harm, count * share // 100)
        people.work()
        pc.back_up()
        if share_at_alarm == 100 and True in pc.alarms():
            share_at_alarm = 100 * len(people.ruined) / len(people.good)
        pc.next_day()
    # No backup has these last changes.
    people.suffer(harm, 3)
    people.work()
    changed_at = {path: (pc.folder / path).stat().st_ctime_ns for path in people.good.keys() - people.ruined}
    # A new song of about the same length may look like an encrypted one. Such a file is named, and left alone.
    unjudged = pc.ask("undo")["unjudged"]
    pc.type("zoneward undo --apply" + " || [ $? = 3 ]; zoneward undo --that-was-me" * bool(unjudged))
    now = read_all(pc.folder)
    back = sum(now.get(path) == people.good[path] for path in people.ruined)
    touched = sum(path not in now or (pc.folder / path).stat().st_ctime_ns != at for path, at in changed_at.items())
    aside = sum(len(read_all(kept)) for kept in pc.home.glob(".zoneward-kept-*"))
    left = now.keys() - people.good.keys() - people.deleted
    print(
        f"| {name} | {share_at_alarm:.0f} % | {back} of {len(people.ruined)} | {touched} of {len(changed_at)} | {len(left)} | {len(people.deleted & now.keys())} | {unjudged} |"
    )
    pc.back_up()
    assert unjudged <= count // 100, "too many ordinary edits could not be judged"
    assert pc.alarms() == [], "the undo has left an alarm, or raised a second one"
    return 0 < share_at_alarm <= max(10, shares[0]) and back == aside == len(people.ruined) and not touched and not left


def everyday(pc: Computer, random: Random, change: Callable[[Random, Path, files.Backup], None]) -> bool:
    pc.type("zoneward init --target ~/disk --sector-min 1MiB")
    change(random, pc.folder, pc.back_up)
    alarms = pc.alarms()
    ruined = pc.ask("undo ~/Documents")["ruined"]
    letters = files.fill(random, pc.folder / "letters", "txt", 60)
    good = read_all(pc.folder)
    pc.back_up()
    for path in letters:
        files.new_ending(random, path)
    pc.back_up()
    pc.type("zoneward undo ~/Documents --apply || [ $? = 3 ]")
    touched = read_all(pc.folder).items() ^ good.items()
    name = change.__name__.replace("_", " ")
    print(f"| {name} | {alarms.count(True)} | {ruined} | {alarms.count(False)} | {len(touched)} |")
    return True not in alarms and ruined == 0 and not touched


def follow_page(pc: Computer, random: Random) -> None:
    """Types each block of the page, in the situation that the page gives for it."""
    blocks = re.findall(r"```sh\n(.*?)```", PAGE.read_text(), re.DOTALL)
    people = Household(random, pc.folder, 40)

    def follow(words: str) -> None:
        block = next(block for block in blocks if words in block)
        blocks.remove(block)
        pc.type(block.replace("URL", url).replace("zoneward status", "zoneward status | grep 'look encrypted'"))

    def strike() -> None:
        pc.back_up()
        people.ruined.clear()
        people.suffer(files.new_ending, 15)
        pc.back_up()

    serve = [
        "zoneward",
        "--json",
        "target",
        "serve",
        "--data",
        "server",
        "--listen",
        "127.0.0.1:0",
        "--host",
        "127.0.0.1",
    ]
    (pc.home / "login.json").touch(0o600)
    (pc.home / "login.json").write_text(
        json.dumps({"token": pc.ask("target token add --data server --account home")["token"]})
    )
    with subprocess.Popen(serve, cwd=pc.home, env=pc.env, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as server:
        try:
            assert server.stdout
            url = f"'{json.loads(server.stdout.readline())['url']}'"
            pc.type(f"zoneward init --target {url} --credentials-file login.json --sector-min 1MiB")
            pc.env["ZONEWARD_PASSPHRASE"] = " ".join(
                re.findall(r"</span>([a-z]+)</li>", (pc.home / "zone/recovery-kit.html").read_text())
            )
            strike()
            follow("zoneward status")
            follow("--to ~/good")
            assert read_all(pc.home / "good") == {path: people.good[path] for path in people.ruined}
            follow("--apply\nzoneward backup")
            assert read_all(pc.folder) == people.good and pc.alarms() == []

            strike()
            shutil.rmtree(pc.home / "zone")
            shutil.rmtree(pc.folder)
            follow("--in-place")
            assert read_all(pc.folder) == people.good

            strike()
            follow("--that-was-me")
            assert pc.alarms() == []

            pc.type("zoneward forget 1 --apply --now; zoneward prune --apply --owner; zoneward backup")
            shutil.rmtree(pc.home / "zone")
            follow("--kept")
            assert read_all(pc.home / "saved" / pc.folder.relative_to("/")) == people.good
        finally:
            server.terminate()
    assert not blocks, f"{PAGE} has blocks that nobody types: {blocks}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("--only", choices=["ruin", "everyday", "page"])
    parser.add_argument("--changes", default="", help="only the everyday changes whose names match this expression")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--files", type=int, default=300)
    options = parser.parse_args()
    results = []
    with tempfile.TemporaryDirectory() as folder:
        work = Path(folder)
        (work / "zoneward").symlink_to(options.program.resolve())
        if options.only in (None, "ruin"):
            print(
                "| pattern | ruined at the alarm | came back | good files touched | remains left | deleted or former names back | not judged |"
            )
            for name in PATTERNS:
                results.append(ruin_and_undo(Computer(work), Random(f"{options.seed} {name}"), options.files, name))
        if options.only in (None, "everyday"):
            print(
                "| change | alarms of ruin | files taken for ruined | questions about a sudden change | wrong after an attack and its undo |"
            )
            for change in files.EVERYDAY + ruin_everyday.EVERYDAY:
                if re.search(options.changes, change.__name__):
                    results.append(everyday(Computer(work), Random(options.seed), change))
        if options.only in (None, "page"):
            follow_page(Computer(work), Random(options.seed))
            print(f"all commands of {PAGE.name} work")
    return 0 if all(results) else 1


if __name__ == "__main__":
    raise SystemExit(main())
