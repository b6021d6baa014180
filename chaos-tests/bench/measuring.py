"""What the benchmarks share."""

import argparse
import os
import re
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import IO

Process = subprocess.Popen[str]


def parser_for(description: str) -> argparse.ArgumentParser:
    """A command line that begins with the program to measure."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=lambda text: Path(text).resolve())
    return parser


def run(*words: str | Path, user: str | None = None) -> str:
    done = subprocess.run(words, user=user, text=True, capture_output=True, check=False)
    if done.returncode:
        sys.exit(f"{words}: {done.stdout}{done.stderr}")
    return done.stdout.strip()


@contextmanager
def running(*words: str | Path, log: IO[str] | int | None = None) -> Iterator[Process]:
    with subprocess.Popen(words, text=True, stdout=subprocess.PIPE, stderr=log) as process:
        try:
            yield process
        finally:
            process.terminate()


def until(what: str, holds: Callable[[], object], pause_s: float = 0.2) -> None:
    end = time.monotonic() + 300
    while not holds():
        if time.monotonic() > end:
            sys.exit(f"never: {what}")
        time.sleep(pause_s)


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as free:
        return int(free.getsockname()[1])


def memory_group(stack: ExitStack, mib: int) -> Path:
    """A new control group of either version, with a limit on memory."""
    top = Path("/sys/fs/cgroup")
    limit = "memory.max"
    if (top / "memory").is_dir():
        top = top / f"memory{re.findall(':memory:(.*)', Path('/proc/self/cgroup').read_text())[0]}"
        limit = "memory.limit_in_bytes"
    group = top / f"zoneward-bench-{os.getpid()}"
    group.mkdir()
    stack.callback(until, "an empty control group", lambda: not subprocess.call(["rmdir", group], stderr=subprocess.DEVNULL))
    (group / limit).write_text(str(mib << 20))
    for swap in "memory.swap.max", "memory.swappiness":
        if (group / swap).exists():
            (group / swap).write_text("0")
    return group


def inside(group: Path) -> list[str | Path]:
    """The words that run a command in a control group."""
    return ["sh", "-ec", 'echo $$ >"$0"; exec "$@"', group / "cgroup.procs"]


class Zone:
    """A zone with its home in `work`. Its commands take the passphrase from this process's environment."""

    def __init__(self, program: Path, work: Path) -> None:
        os.environ["ZONEWARD_PASSPHRASE"] = "many small files"
        self.work, self.source = work, work / "source"
        self.command: list[str | Path] = [program, "--home", work / "home"]

    def run(self, *args: str | Path) -> str:
        return subprocess.check_output([*self.command, *args], text=True)

    def measure(self, *args: str | Path) -> tuple[float, float, int]:
        """Runs one command, and returns its wall time, CPU time and peak memory in MiB. Needs GNU time."""
        os.sync()
        timer: list[str | Path] = ["time", "-o", self.work / "time", "-f", "%e %U %S %M"]
        subprocess.run([*timer, *self.command, "--quiet", *args], stdout=subprocess.DEVNULL, check=True)
        wall, user, system, kib = map(float, (self.work / "time").read_text().split())
        return wall, user + system, int(kib) >> 10

    @contextmanager
    def daemon(self, *args: str, log: IO[str] | int) -> Iterator[Process]:
        """Waits for the daemon's first line."""
        with running(*self.command, *args, "--listen", "127.0.0.1:0", log=log) as process:
            assert process.stdout and process.stdout.readline(), "the daemon did not start"
            yield process

    def delete_index(self) -> None:
        for index in (self.work / "home" / "catalogs").glob("*.idx"):
            index.unlink()
