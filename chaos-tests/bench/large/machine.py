"""The small device: its disks, its memory, and the meter that watches both."""

import os
import re
import resource
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from measuring import Process, inside, memory_group, run

MIB = 1 << 20
MEMORY_MIB = 1024
HOME_GIB = 4
COLUMNS = ["step", "wall s", "CPU s", "FUSE CPU s", "memory", "read", "sent", "home", "home's peak", "target"]
HEADING = f"| {' | '.join(COLUMNS)} |\n{'| --- ' * len(COLUMNS)}|"


class Disk:
    """A file system in a sparse file beside its mount point."""

    def __init__(self, stack: ExitStack, path: Path, gib: int, *mkfs_options: str) -> None:
        self.path = path
        image = path.with_suffix(".img")
        path.mkdir(exist_ok=True)
        if not image.exists():
            run("mkfs.ext4", "-q", "-m", "0", *mkfs_options, image, f"{gib}G")
        run("mount", "-o", "loop,noatime,noinit_itable", image, path)
        stack.callback(run, "umount", path)
        self.device = Path(run("findmnt", "-no", "SOURCE", path))

    def used(self) -> int:
        return shutil.disk_usage(self.path).used

    def traffic(self) -> tuple[int, int]:
        """The bytes that were read and written so far."""
        run("sync", "--file-system", self.path)
        fields = Path(f"/sys/block/{self.device.name}/stat").read_text().split()
        return int(fields[2]) * 512, int(fields[6]) * 512

    def drop_cache(self) -> None:
        for path in self.path.rglob("*"):
            with suppress(FileNotFoundError, IsADirectoryError), path.open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def proc(pid: int, name: str) -> str:
    """A file of a process, or nothing if that has ended."""
    try:
        return Path(f"/proc/{pid}/{name}").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return ""


def cpu_of(pid: int) -> float:
    return sum(map(int, proc(pid, "stat").rpartition(")")[2].split()[11:15])) / os.sysconf("SC_CLK_TCK")


class Killed(Exception):
    """The device's processes were killed as planned."""


class Machine:
    def __init__(self, stack: ExitStack, work: Path) -> None:
        self.work = work
        self.target = Disk(stack, work / "target", 32, "-O", "^has_journal")
        self.old_system = Disk(stack, work / "system", HOME_GIB)
        self.new_system = Disk(stack, work / "new-system", HOME_GIB)
        self.system = self.old_system
        self.group = memory_group(stack, MEMORY_MIB)
        self.children: list[Process] = []
        stack.callback(self.kill)
        self.peak_kib = 0
        self.peak_home = 0
        self.target_used = 0
        # All processes are killed when the target has taken so many more bytes.
        self.kill_after: int | None = None

    def start(self, output: str, *words: str | Path) -> Process:
        """Starts a process in the device's memory. Its temporary files and caches lie on the disk of the home."""
        (self.system.path / "tmp").mkdir(exist_ok=True)
        env = {"PATH": os.environ["PATH"], "HOME": str(self.system.path), "TMPDIR": str(self.system.path / "tmp")}
        env |= dict.fromkeys(["ZONEWARD_PASSPHRASE", "RESTIC_PASSWORD"], "three million files")
        with (self.work / output).open("w") as out, (self.work / "log").open("a") as log:
            child = subprocess.Popen([*inside(self.group), *words], env=env, text=True, stdin=subprocess.DEVNULL, stdout=out, stderr=log)
        self.children.append(child)
        return child

    def run(self, *words: str | Path) -> str:
        child = self.start("command.out", *words)
        self.wait(lambda: child.poll() is not None)
        self.children.remove(child)
        said = (self.work / "command.out").read_text()
        if child.returncode:
            self.fail(f"{' '.join(map(str, words))} ended with {child.returncode}: {said[-2000:]}")
        return said

    def fail(self, why: str) -> None:
        sys.exit(f"{run('tail', '-n', '15', self.work / 'log')}\nFAILED: {why}")

    def wait(self, is_done: Callable[[], bool]) -> None:
        begun = time.monotonic()
        while not is_done():
            self.sample()
            is_urgent = self.kill_after is not None or time.monotonic() < begun + 1
            time.sleep(0.01 if is_urgent else 0.1)

    def sleep(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        self.wait(lambda: time.monotonic() >= end)

    def pids(self) -> list[int]:
        return [int(pid) for pid in (self.group / "cgroup.procs").read_text().split()]

    def sample(self) -> None:
        statuses = "".join(proc(pid, "status") for pid in self.pids())
        self.peak_kib = max(self.peak_kib, sum(map(int, re.findall(r"VmHWM:\s*(\d+)", statuses))))
        self.peak_home = max(self.peak_home, self.system.used())
        before = self.target_used
        self.target_used = self.target.used()
        if self.kill_after is not None:
            self.kill_after -= max(0, self.target_used - before)
            if self.kill_after <= 0:
                self.kill_after = None
                self.kill()
                raise Killed

    def kill(self) -> None:
        for pid in self.pids():
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        for child in self.children:
            child.kill()
            child.wait()
        self.children.clear()

    def cpu(self) -> float:
        ended = resource.getrusage(resource.RUSAGE_CHILDREN)
        return ended.ru_utime + ended.ru_stime + sum(map(cpu_of, self.pids()))

    def oom_kills(self) -> int:
        events = self.group / "memory.events"
        if not events.exists():
            events = self.group / "memory.oom_control"
        return int(re.findall(r"oom_kill (\d+)", events.read_text())[0])

    def say(self, line: str) -> None:
        print(line, flush=True)
        with (self.work / "results.md").open("a") as results:
            print(line, file=results)

    @contextmanager
    def measured(self, step: str, fuse_server: int) -> Iterator[None]:
        """Prints the row of a step, also if it fails."""
        read_before, sent_before = self.target.traffic()
        self.target.drop_cache()
        for pid in self.pids():
            with suppress(FileNotFoundError, ProcessLookupError):
                # Resets VmHWM.
                Path(f"/proc/{pid}/clear_refs").write_text("5")
        self.peak_kib = self.peak_home = 0
        self.sample()
        cpu_before = self.cpu()
        begun = time.monotonic()
        name = f"{step} FAILED"
        try:
            yield
            if not self.oom_kills():
                name = step
        finally:
            self.kill_after = None
            self.sample()
            seconds = [time.monotonic() - begun, self.cpu() - cpu_before, cpu_of(fuse_server)]
            read, sent = self.target.traffic()
            sizes = [self.peak_kib << 10, read - read_before, sent - sent_before, self.system.used(), self.peak_home, self.target.used()]
            cells = [f"{figure:.1f}" for figure in seconds + [size / MIB for size in sizes]]
            self.say(f"| {name} | {' | '.join(cells)} |")
            if self.oom_kills():
                self.fail("the kernel killed a process for lack of memory")
