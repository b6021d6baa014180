#!/usr/bin/env python3
"""Three million files and 500 GiB, on a device with 1 GiB of memory and a system disk of 4 GiB.

    sudo chaos-tests/bench/large_run.py target/release/zoneward /var/tmp/large
    sudo chaos-tests/bench/large_run.py /usr/bin/restic /var/tmp/large-restic --restic --scale 0.1

The work folder is kept. The same command goes on after the last finished step, also with another build.
docs/dev/large-run.md explains the steps and the figures.
"""

import argparse
import filecmp
import json
import os
import random
import shutil
import signal
import sys
from contextlib import ExitStack
from dataclasses import asdict, dataclass
from pathlib import Path

from large import films
from large.data import PER_FOLDER, Data
from large.machine import HEADING, MIB, Disk, Killed, Machine
from large.tools import Restic, Zoneward
from measuring import parser_for, run

AFTER_FIRE = ["recover", "one-note", "one-photo", "one-film"]
OWN_MOUNTS = "LARGE_RUN_HAS_OWN_MOUNTS"


def steps(nights: int) -> list[str]:
    backups = ["first-notes", "first-films", *(f"night-{night + 1}" for night in range(nights))]
    prunes = ["forget", "prune-plan", "prune-kill-1", "prune-kill-2", "prune-end", "prune-plan-again"]
    return ["create", "init", *backups, *prunes, "check", *AFTER_FIRE]


@dataclass
class Progress:
    """The facts that a later start needs."""

    options: str
    steps_done: int = 0
    night: int = 0
    boundary: str = ""
    bytes_to_move: int = 0
    bytes_to_move_again: int | None = None


class LargeRun:
    def __init__(self, stack: ExitStack, args: argparse.Namespace, progress: Progress) -> None:
        self.scale: float = args.scale
        self.progress = progress
        self.data = Data(args.work, args.scale)
        # A note lies in its inode, and so takes 256 bytes.
        inodes = str(self.data.folder_count * PER_FOLDER * 3 // 2 + 10_000)
        self.source = Disk(stack, args.work / "source", 16, "-O", "inline_data,^has_journal", "-I", "256", "-N", inodes)
        self.machine = Machine(stack, args.work)
        self.tool: Restic | Zoneward = (Restic if args.restic else Zoneward)(args.program, self.machine)
        stack.callback(self.tool.down)
        self.is_cached = False

    def content(self) -> films.Content:
        return films.Content(bytes.fromhex(self.progress.boundary))

    def store_sample(self, name: str, content: bytes) -> list[int]:
        (self.data.photos / name).write_bytes(content)
        self.tool.backup(self.data.photos)
        return self.tool.chunks(self.data.photos / name)

    def learn_boundary(self) -> None:
        """Each zone cuts by its own secret. So this looks where it cuts noise, and proves on a film that it cuts there again."""
        noise = random.Random("sample").randbytes(24 * MIB)
        lengths = self.store_sample("noise", noise)
        # FastCDC has another mask for shorter chunks, and cuts the longest without one.
        last = next(i for i, length in enumerate(lengths) if MIB < length < 4 * MIB)
        cut = sum(lengths[: last + 1])
        self.progress.boundary = noise[cut - 64 : cut + 1].hex()
        of_film = self.store_sample("film", b"".join(self.content().read(2**63, 0, films.FILM_LEN)))
        mean = films.FILM_LEN // len(of_film)
        self.machine.say(f"The mean chunk has {mean >> 10} KiB in a film, and {len(noise) // len(lengths) >> 10} KiB in noise.")
        if not 0.8 < mean / films.CHUNK_LEN < 1.1:
            self.machine.fail(f"a film's chunks are not as planned: {of_film}")

    def step(self, name: str) -> None:
        if name == "create":
            self.data.create()
            self.is_cached = True
        elif name == "init":
            self.tool.init(self.scale)
            self.learn_boundary()
        else:
            self.prepare(name)
            with films.mounted(self.data.films, self.content(), self.data.films_after(self.progress.night)) as server:
                with self.machine.measured(name, server):
                    self.work(name)
                self.verify(name)

    def prepare(self, name: str) -> None:
        if name.startswith(("first-notes", "night-")) and not self.is_cached:
            # Brings the inodes into memory that is not the device's.
            run("du", "-s", self.data.notes)
            self.is_cached = True
        if name.startswith("night-"):
            self.progress.night = int(name.removeprefix("night-"))
            self.data.change(self.progress.night)
        run("sync", "--file-system", self.source.path)
        if name in AFTER_FIRE:
            self.tool.down()
            self.machine.system = self.machine.new_system
            shutil.rmtree(self.machine.work / "out", ignore_errors=True)
        if name == "recover":
            for folder in self.machine.system.path.iterdir():
                shutil.rmtree(folder)

    def work(self, name: str) -> None:
        if name not in AFTER_FIRE:
            self.tool.up()
        match name.split("-"):
            case ["first", "notes"]:
                self.tool.backup(self.data.notes)
            case ["first", "films"]:
                self.tool.backup(self.data.films)
            case ["night", _]:
                self.tool.backup(self.data.notes, self.data.photos, self.data.films)
            case ["forget"]:
                self.tool.forget()
            case ["prune", "plan"]:
                self.progress.bytes_to_move = self.tool.bytes_to_move()
            case ["prune", "kill", _]:
                self.kill_prune()
            case ["prune", "end"]:
                self.tool.prune()
            case ["prune", "plan", "again"]:
                self.progress.bytes_to_move_again = self.tool.bytes_to_move()
            case ["check"]:
                self.tool.check()
            case ["recover"]:
                self.tool.recover()
            case _:
                self.tool.restore(*self.wanted(name), self.machine.work / "out")

    def kill_prune(self) -> None:
        # A plan is an estimate, and may be too high by half.
        self.machine.kill_after = self.progress.bytes_to_move // 4
        try:
            self.tool.prune()
        except Killed:
            return
        self.machine.fail("the prune ended before it was killed")

    def wanted(self, name: str) -> tuple[Path, Path]:
        """The source and the file that a step restores."""
        night = self.progress.night
        if name == "one-note":
            folder = self.data.folders_after(night)[self.data.folder_count // 2 + 3]
            return self.data.notes, max(Path(self.data.folder(folder)).iterdir())
        if name == "one-photo":
            return self.data.photos, min(self.data.photos.iterdir())
        return self.data.films, self.data.films / f"{self.data.films_after(night)[self.data.film_count // 2]:08}"

    def verify(self, name: str) -> None:
        if name == "first-films" and self.tool.unique_bytes() < self.data.film_count * films.FILM_LEN:
            self.machine.fail("less was stored than the films have, so they have duplicates")
        if name == "prune-plan" and not self.progress.bytes_to_move:
            self.machine.fail("the prune has nothing to move")
        if name.startswith("one-"):
            _, file = self.wanted(name)
            if not filecmp.cmp(file, self.machine.work / "out" / file.relative_to("/"), shallow=False):
                self.machine.fail(f"the restored {file} differs")


def main() -> None:
    parser = parser_for(__doc__)
    parser.add_argument("work", type=lambda text: Path(text).resolve(), help="a folder with 20 GB of room")
    parser.add_argument("--restic", action="store_true", help="the program is restic")
    parser.add_argument("--scale", type=float, default=1.0, help="the part of the full size")
    parser.add_argument("--nights", type=int, default=20)
    parser.add_argument("--from", dest="first", metavar="STEP", help="begin with this step; nothing is undone for it")
    parser.add_argument("--until", dest="last", metavar="STEP", help="end after this step")
    args = parser.parse_args()
    names = steps(args.nights)
    if not {args.first, args.last} <= {None, *names}:
        parser.error(f"the steps are: {' '.join(names)}")
    if not 0.001 <= args.scale <= 1 or args.nights < 4:
        parser.error("the scale goes from 0.001 to 1, and the prune needs four nights")
    if OWN_MOUNTS not in os.environ:
        os.execvpe("unshare", ["unshare", "--mount", sys.executable, *sys.orig_argv[1:]], os.environ | {OWN_MOUNTS: "1"})
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))

    args.work.mkdir(exist_ok=True)
    saved = args.work / "progress.json"
    options = f"--scale {args.scale} --nights {args.nights}" + " --restic" * args.restic
    progress = Progress(**json.loads(saved.read_text())) if saved.exists() else Progress(options)
    if progress.options != options:
        parser.error(f"this folder was made with {progress.options}")
    first = names.index(args.first) if args.first else progress.steps_done
    with ExitStack() as stack:
        large = LargeRun(stack, args, progress)
        large.machine.say(f"\n{large.tool.version()}, {options}. Sizes are MiB.")
        for number in range(first, names.index(args.last or names[-1]) + 1):
            if number == max(first, names.index("first-notes")):
                large.machine.say(f"\n{HEADING}")
            large.step(names[number])
            progress.steps_done = number + 1
            saved.write_text(json.dumps(asdict(progress)))
        if progress.bytes_to_move:
            large.machine.say(f"\nThe prune's plan was to move {progress.bytes_to_move / MIB:.1f} MiB.")
        if progress.bytes_to_move_again is not None:
            large.machine.say(f"A second prune would move {progress.bytes_to_move_again / MIB:.1f} MiB.")


if __name__ == "__main__":
    main()
