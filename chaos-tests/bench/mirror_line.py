#!/usr/bin/env python3
"""Measures a mirror beside `rsync -a --delete`, over a line with a delay.

The live device has the source, the target server and rsync's daemon. Each round changes the source, and brings both copies
forward. Prints the seconds from the change to the copy, all bytes of IP on the line, and the bytes written to the copy's disk.
Fails if the mirror differs from the source. Needs root.
"""

import argparse
import fcntl
import json
import os
import random
import select
import signal
import struct
import subprocess
import sys
import tempfile
import threading
import time
from collections import deque
from pathlib import Path

from measuring import parser_for, run

LIVE, FAR = "10.78.0.1", "10.78.0.2"
THERE = ["ip", "netns", "exec", "far"]
TUNSETIFF, TUN_WITHOUT_HEADER = 0x400454CA, 0x1001
MIB = 1 << 20


def start(*words: str | Path) -> tuple[subprocess.Popen[str], str]:
    """Starts a program that stays, and returns its first line."""
    child = subprocess.Popen(list(map(str, words)), stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
    return child, child.stdout.readline().strip() if child.stdout else ""


class Line(threading.Thread):
    """Joins this network namespace with `far`, and counts the bytes of both directions."""

    def __init__(self, rtt_ms: float) -> None:
        super().__init__(daemon=True)
        self.delay, self.bytes = rtt_ms / 2000, 0
        self.ends = [os.open("/dev/net/tun", os.O_RDWR) for _ in range(2)]
        for end, name in zip(self.ends, [b"near", b"far"], strict=True):
            fcntl.ioctl(end, TUNSETIFF, struct.pack("16sH22x", name, TUN_WITHOUT_HEADER))
        run("sh", "-ec", "mkdir -p /run/netns; mount -t tmpfs none /run/netns; ip netns add far; ip link set far netns far")
        for ip, device, address in [("ip", "near", LIVE), ("ip -n far", "far", FAR)]:
            run("sh", "-ec", f"{ip} address add {address}/24 dev {device}; {ip} link set {device} up txqueuelen 20000")
            run("sh", "-ec", f"{ip} link set lo up")

    def run(self) -> None:
        under_way: deque[tuple[float, int, bytes]] = deque()
        while True:
            wait = max(under_way[0][0] - time.monotonic(), 0) if under_way else None
            for end in select.select(self.ends, [], [], wait)[0]:
                packet = os.read(end, 1 << 16)
                self.bytes += len(packet)
                under_way.append((time.monotonic() + self.delay, sum(self.ends) - end, packet))
            while under_way and under_way[0][0] <= time.monotonic():
                os.write(*under_way.popleft()[1:])


class Disk:
    def __init__(self, at: Path, kind: str) -> None:
        self.at, image = at, at.with_suffix(".image")
        at.mkdir()
        run("truncate", "-s", "16G", image)
        run(f"mkfs.{kind}", "-q", image)
        run("mount", "-o", "loop,noatime" + (",noinit_itable" if kind == "ext4" else ""), image, at)

    def written(self) -> int:
        run("sync", "-f", self.at)
        number = self.at.stat().st_dev
        return int(Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}/stat").read_text().split()[6]) * 512


def write_files(source: Path, numbers: list[int], dice: random.Random) -> None:
    for number in numbers:
        path = source / f"{number // 200:04}" / f"letter-{number}.txt"
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(dice.randbytes(dice.randint(100, 4000)))


def change_image(image: Path, dice: random.Random) -> None:
    """Overwrites 1 %, in writes of 4 to 64 KiB."""
    size = image.stat().st_size
    left = size // 100
    with image.open("r+b") as file:
        while left > 0:
            file.seek(dice.randrange(0, size - 65536, 4096))
            left -= file.write(dice.randbytes(dice.randint(1, 16) * 4096))


def found(nas: list[str], attic: list[str], work: Path) -> list[subprocess.Popen[str]]:
    """Makes the zone. Returns its daemons."""
    token = json.loads(run(*nas, "--json", "target", "token", "add", "--data", work / "server", "--account", "a"))["token"]
    (work / "token").write_text(json.dumps({"token": token}))
    (work / "token").chmod(0o600)
    _, ready = start(*nas, "--json", "target", "serve", "--data", work / "server", "--listen", f"{LIVE}:7443", "--host", LIVE)
    run(*nas, "init", "--target", json.loads(ready)["url"], "--credentials-file", work / "token")
    run(*nas, "zone", "upgrade")
    first, _ = start(*nas, "--json", "up", "--listen", f"{LIVE}:7441", "--api", "off")
    invite, code = start(*nas, "node", "invite", "--name", "attic")
    run(*attic, "join", code)
    invite.wait()
    return [first, start(*attic, "--json", "up", "--listen", f"{FAR}:7441", "--api", "off")[0]]


def measure(args: argparse.Namespace, work: Path) -> None:
    line, dice, source = Line(args.rtt), random.Random(1), work / "source"
    line.start()
    ours, theirs = Disk(work / "ours", args.file_system), Disk(work / "theirs", args.file_system)
    source.mkdir()
    if args.kind == "files":
        write_files(source, list(range(args.files)), dice)
    else:
        with (source / "a.img").open("wb") as file:
            file.writelines(dice.randbytes(MIB) for _ in range(args.mib))
    nas = [str(args.program), "--quiet", "--home", str(work / "nas")]
    attic = [*THERE, *nas[:-1], str(work / "attic")]
    (work / "rsyncd").write_text(f"uid = 0\nreverse lookup = no\n[source]\npath = {source}\n")
    subprocess.run(["rsync", "--daemon", f"--config={work}/rsyncd", f"--address={LIVE}"], stdin=subprocess.DEVNULL, check=True)
    daemons = found(nas, attic, work)
    run(*nas, "backup", source)
    # Both copies begin as a disk that was carried over.
    for disk in ours, theirs:
        run("cp", "-a", source, disk.at / "copy")
    run(*attic, "mirror", "add", source, "--to", ours.at / "copy", "--adopt", "--keep", "1")
    run(*attic, "mirror", "update")

    def timed(name: str, disk: Disk, *commands: list[str]) -> None:
        written, sent, begun = disk.written(), line.bytes, time.monotonic()
        for command in commands:
            run(*command)
        written = disk.written() - written
        seconds, sent = time.monotonic() - begun, line.bytes - sent
        print(f"  {name:8} {seconds:6.1f} s  {sent / MIB:8.2f} MiB on the line  {written / MIB:8.1f} MiB written", flush=True)

    for number in range(args.rounds):
        print(f"round {number + 1}")
        if args.kind == "files":
            write_files(source, dice.sample(range(args.files), 100), dice)
        else:
            change_image(source / "a.img", dice)
        timed("mirror", ours, [*nas, "backup"], [*attic, "mirror", "update"])
        # The daemons' heartbeats must not count for rsync.
        for daemon in daemons:
            daemon.send_signal(signal.SIGSTOP)
        timed("rsync", theirs, [*THERE, "rsync", "-a", "--delete", f"{LIVE}::source/", str(theirs.at / "copy")])
        for daemon in daemons:
            daemon.send_signal(signal.SIGCONT)
    run("diff", "-rq", source, ours.at / "copy")


def main() -> None:
    parser = parser_for(__doc__)
    parser.add_argument("kind", choices=["files", "image"])
    parser.add_argument("--files", type=int, default=200_000)
    parser.add_argument("--mib", type=int, default=512, help="size of the image")
    parser.add_argument("--file-system", default="ext4", help="of both copies; xfs and btrfs have clones")
    parser.add_argument("--rtt", type=float, default=30, help="milliseconds there and back")
    parser.add_argument("--rounds", type=int, default=4)
    args = parser.parse_args()
    if os.getpid() == 1:
        work = Path(os.environ["XDG_STATE_HOME"])
        os.environ.update(ZONEWARD_PASSPHRASE="a long line", ZONEWARD_NO_DISCOVERY="1")
        measure(args, work)
        return
    # All mounts, cables and processes end with these namespaces.
    with tempfile.TemporaryDirectory() as name:
        inside = ["unshare", "--net", "--pid", "--kill-child", "--mount-proc", sys.executable, *sys.argv]
        sys.exit(subprocess.call(inside, env={**os.environ, "XDG_STATE_HOME": name}))


if __name__ == "__main__":
    main()
