#!/usr/bin/env python3
"""Moves a service and its IP address between two devices, while a client writes numbers to it.

Each round is a switch, the death of the new device, a takeover by the old one, and a rejoin. The devices are real daemons in
network namespaces. Prints the longest stop and the lost writes for each kind of move. Fails if a switch loses a write, if a
takeover loses one that was backed up, or if a write is neither live nor put aside in the end. Needs root.
"""

import argparse
import contextlib
import json
import os
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path

ADDRESS = ("10.77.0.100", 7000)
NAMES = ["nas", "attic", "desk"]
WRITE_EVERY_S = 0.02
# So many writes follow the last backup of a device that dies.
UNSAVED = 50


def serve(folder: Path) -> None:
    """The service. It acknowledges a number once that is on the disk."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as own, (folder / "numbers").open("ab", buffering=0) as book:
        own.bind(ADDRESS)
        while True:
            number, client = own.recvfrom(32)
            book.write(number + b"\n")
            os.fsync(book.fileno())
            own.sendto(number, client)


class Client(threading.Thread):
    """Sends each number until it is acknowledged."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.times: list[float] = []

    def run(self) -> None:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as own:
            own.settimeout(0.1)
            while True:
                number = str(len(self.times)).encode()
                try:
                    own.sendto(number, ADDRESS)
                    while own.recv(32) != number:
                        pass
                    self.times.append(time.monotonic())
                except OSError:
                    # This stands for the `arping -U` of a real `--start`.
                    sh("ip neighbour flush dev switch")
                time.sleep(WRITE_EVERY_S)

    def wait_for(self, more: int) -> None:
        count = len(self.times) + more
        until("the client writes", lambda: len(self.times) >= count)

    def longest_stop(self, first: int) -> float:
        self.wait_for(5)
        times = self.times[first - 1 :]
        return max(b - a for a, b in pairwise(times))


def sh(line: str) -> None:
    subprocess.run(["sh", "-ec", line], check=True)


def until(what: str, holds: Callable[[], bool]) -> None:
    end = time.monotonic() + 300
    while not holds():
        if time.monotonic() > end:
            sys.exit(f"never: {what}")
        time.sleep(0.1)


class Device:
    def __init__(self, program: Path, work: Path, number: int) -> None:
        self.program, self.name, self.number = program, NAMES[number], number
        self.top = work / self.name
        self.folder = self.top / "cloud"
        self.top.mkdir()
        self.daemon: subprocess.Popen[bytes] | None = None
        sh(
            f"ip netns add {self.name}; ip link add {self.name} type veth peer name eth0 netns {self.name}; "
            f"ip link set {self.name} master switch up; ip -n {self.name} link set lo up; "
            f"ip -n {self.name} address add 10.77.0.{number + 1}/24 dev eth0; ip -n {self.name} link set eth0 up"
        )

    def line(self, *words: str | Path) -> list[str]:
        return ["ip", "netns", "exec", self.name, *map(str, (self.program, "--home", self.top / "home", *words))]

    def tries(self, *words: str | Path) -> subprocess.CompletedProcess[str]:
        return subprocess.run(self.line(*words), capture_output=True, text=True, check=False)

    def types(self, *words: str | Path) -> str:
        done = self.tries(*words)
        if done.returncode:
            sys.exit(f"{words} on {self.name}: {done.stderr}")
        return done.stdout

    def start(self) -> None:
        sh(f"ip link set {self.name} up")
        with (self.top / "log").open("ab") as log:
            line = self.line("--json", "up", "--listen", f"10.77.0.{self.number + 1}:7441", "--api", "off")
            self.daemon = subprocess.Popen(line, stdout=subprocess.PIPE, stderr=log)
        if self.daemon.stdout is None or b"zoneward.up" not in self.daemon.stdout.readline():
            sys.exit(f"{self.name} does not start: {(self.top / 'log').read_text()}")

    def die(self) -> None:
        sh(f"ip link set {self.name} down; ip -n {self.name} address flush to {ADDRESS[0]}/32")
        for pid in subprocess.check_output(["ip", "netns", "pids", self.name]).split():
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(pid), signal.SIGKILL)
        if self.daemon:
            self.daemon.wait()
        (self.top / "pid").unlink(missing_ok=True)

    def commands(self) -> list[str]:
        pid, service = self.top / "pid", f"{sys.executable} -S {Path(__file__).resolve()} --serve {self.folder}"
        # The lock is free once the service has ended.
        service = f"flock -F {self.top}/lock {service}"
        start = f"ip address replace {ADDRESS[0]}/32 dev eth0; {service} >/dev/null 2>&1 & echo $! >{pid}"
        end = f"test ! -e {pid} || {{ kill $(cat {pid}); rm {pid}; }}; flock {self.top}/lock true"
        return ["--start", start, "--stop", f"ip address flush to {ADDRESS[0]}/32; {end}"]

    def state(self) -> str:
        rows = json.loads(self.types("--json", "mirror", "ls"))["mirrors"]
        return str(next(row["state"] for row in rows if row["device"] == self.name))


def numbers(*files: Path) -> set[int]:
    return {int(line) for file in files for line in file.read_bytes().split()}


def found(devices: list[Device], work: Path) -> None:
    nas, attic, _ = devices
    nas.types("init", "--target", work / "target", "--sector-min", "1MiB")
    nas.types("node", "rename", json.loads(nas.types("--json", "node", "ls"))["nodes"][0]["id"], "nas")
    nas.start()
    for device in devices[1:]:
        line = nas.line("--quiet", "node", "invite", "--name", device.name)
        with subprocess.Popen(line, stdout=subprocess.PIPE, text=True) as invite:
            device.types("join", invite.stdout.readline().strip() if invite.stdout else "")
        device.start()
    until("three votes", lambda: nas.types("node", "ls").count(" voter ") == 2)
    nas.folder.mkdir()
    (nas.folder / "numbers").write_text("")
    nas.types("backup", nas.folder)
    until("attic knows the source", lambda: str(nas.folder) in attic.types("source", "ls"))
    attic.types("mirror", "add", nas.folder, "--to", attic.folder, *attic.commands())
    nas.types("mirror", "set", nas.folder, *nas.commands())
    subprocess.run(["ip", "netns", "exec", "nas", "sh", "-c", nas.commands()[1]], check=True)


def rounds(nas: Device, attic: Device, count: int) -> None:
    client = Client()
    client.start()
    client.wait_for(1)
    moves: dict[str, list[tuple[float, int]]] = {"switch": [], "takeover": []}
    gone: set[int] = set()

    def judge(kind: str, first: int, live: Device) -> set[int]:
        stop = client.longest_stop(first)
        lost = set(range(len(client.times))) - numbers(live.folder / "numbers") - gone
        moves[kind].append((stop, len(lost)))
        return lost

    for _ in range(count):
        first = len(client.times)
        nas.types("mirror", "switch", nas.folder, "--to", "attic")
        if lost := judge("switch", first, attic):
            sys.exit(f"a switch lost {sorted(lost)}")
        first = len(client.times)
        attic.types("backup", attic.folder)
        client.wait_for(UNSAVED)
        attic.die()
        until("a takeover", lambda: nas.tries("mirror", "takeover", nas.folder, "--apply").returncode == 0)
        lost = judge("takeover", first, nas)
        attic.start()
        until("attic is apart", lambda: attic.state() == "apart")
        attic.types("mirror", "rejoin", attic.folder, "--apply")
        if not lost or min(lost) < first or lost - numbers(*attic.top.glob("cloud.zoneward/aside-*/numbers")):
            sys.exit(f"after a backup of all before {first}, these are lost or not put aside: {sorted(lost)}")
        gone |= lost
    print(f"{len(client.times)} writes in {count} rounds")
    for kind, all_of_it in moves.items():
        stops, losses = zip(*all_of_it, strict=True)
        print(
            f"{kind}: longest stop {max(stops):.1f} s, median {statistics.median(stops):.1f} s; "
            f"at most {max(losses)} writes not in the live folder"
        )


def main() -> None:
    if sys.argv[1:2] == ["--serve"]:
        serve(Path(sys.argv[2]))
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("--rounds", type=int, default=20)
    args = parser.parse_args()
    if os.getpid() != 1:
        # All devices, cables and processes end with these namespaces.
        os.execvp("unshare", ["unshare", "--net", "--pid", "--kill-child", "--mount-proc", sys.executable, *sys.argv])
    sh("mkdir -p /run/netns; mount -t tmpfs none /run/netns")
    sh("ip link add switch up type bridge; ip address add 10.77.0.50/24 dev switch")
    with tempfile.TemporaryDirectory() as name:
        work = Path(name)
        os.environ.update(ZONEWARD_PASSPHRASE="numbers", ZONEWARD_NO_DISCOVERY="1", XDG_STATE_HOME=str(work / "user"))
        devices = [Device(args.program.resolve(), work, number) for number in range(3)]
        try:
            found(devices, work)
            rounds(devices[0], devices[1], args.rounds)
        finally:
            for device in devices:
                device.die()


if __name__ == "__main__":
    main()
