#!/usr/bin/env python3
"""Measures what daily changes in one large file cost, and whether a restore gets slower with the days.

    chaos-tests/bench/days.py target/release/zoneward /dev/shm image --days 200
    chaos-tests/bench/days.py target/release/zoneward /dev/shm database --days 200 --bucket

Each day an image gets 1 % of new bytes in writes of 4 to 64 KiB, or an SQLite database 0.05 % of new rows. At the end,
all but three backups are forgotten and pruned. With --bucket the target is `rclone serve s3`, and restores pass a relay
that counts requests and acts as a line of 30 ms and 500 Mbit/s. The mount needs /dev/fuse.
"""

import argparse
import asyncio
import filecmp
import random
import shutil
import socket
import sqlite3
import statistics
import subprocess
import tempfile
import threading
import time
from contextlib import ExitStack, closing, suppress
from pathlib import Path

from measuring import Zone, free_port, parser_for, running

MIB, BLOCK = 1 << 20, 4096
ONE_WAY_S, BYTES_PER_S = 0.015, 500e6 / 8


class Relay:
    """Passes connections on to a port. All of them share one line in each direction while `is_long` is set."""

    def __init__(self, port: int) -> None:
        self.to, self.is_long, self.requests, self.free_at = port, False, 0, [0.0, 0.0]
        self.socket = socket.create_server(("127.0.0.1", 0))
        threading.Thread(target=lambda: asyncio.run(self.serve()), daemon=True).start()

    async def serve(self) -> None:
        await (await asyncio.start_server(self.connect, sock=self.socket, limit=MIB)).serve_forever()

    async def connect(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        answers, requests = await asyncio.open_connection("127.0.0.1", self.to, limit=MIB)
        await asyncio.gather(self.carry(reader, requests, 0), self.carry(answers, writer, 1))

    async def carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, way: int) -> None:
        loop = asyncio.get_running_loop()
        arrival = 0.0

        def deliver(data: bytes) -> None:
            if not writer.is_closing():
                writer.write(data)

        with suppress(ConnectionError):
            while data := await reader.read(MIB):
                self.requests += data.count(b" HTTP/1.1\r\n") if way == 0 else 0
                if self.is_long:
                    self.free_at[way] = max(self.free_at[way], loop.time()) + len(data) / BYTES_PER_S
                    arrival = self.free_at[way] + ONE_WAY_S
                    loop.call_at(arrival, deliver, data)
                    await asyncio.sleep(self.free_at[way] - loop.time() - ONE_WAY_S)
                else:
                    writer.write(data)
                    await writer.drain()
        await asyncio.sleep(arrival - loop.time() + 0.001)
        writer.close()


def change_image(path: Path, mib: int, dice: random.Random) -> int:
    """Returns the changed bytes. The first call makes the file."""
    if not path.exists():
        with path.open("wb") as file:
            file.writelines(dice.randbytes(MIB) for _ in range(mib))
        return 0
    changed = 0
    with path.open("r+b") as file:
        while changed * 100 < mib * MIB:
            blocks = dice.choice((1, 1, 1, 2, 4, 8, 16))
            file.seek(dice.randrange(mib * MIB // BLOCK - blocks) * BLOCK)
            changed += file.write(dice.randbytes(blocks * BLOCK))
    return changed


def change_database(path: Path, mib: int, dice: random.Random) -> int:
    """Returns the bytes of the changed pages. The first call makes the file, of about half the size."""
    rows, old = mib * MIB // 840, path.read_bytes() if path.exists() else b""
    with closing(sqlite3.connect(path)) as database, database:
        database.execute("create table if not exists notes(id integer primary key, body blob)")
        ids = dice.sample(range(rows), rows // 2000) if old else range(rows)
        database.executemany("replace into notes values (?, ?)", ((n, dice.randbytes(400)) for n in ids))
    new = path.read_bytes()
    return BLOCK * sum(old[at : at + BLOCK] != new[at : at + BLOCK] for at in range(0, len(old), BLOCK))


def size(folder: Path) -> int:
    return sum(file.stat().st_size for file in folder.rglob("*") if file.is_file())


def start_bucket(work: Path, stack: ExitStack) -> Relay:
    (work / "target/bucket").mkdir(parents=True)
    port = free_port()
    serve = ["rclone", "--config=", "serve", "s3", "--auth-key=days-key,days-secret"]
    serve += [f"--addr=127.0.0.1:{port}", str(work / "target")]
    stack.enter_context(running(*serve, log=subprocess.DEVNULL))
    for _ in range(300):
        with suppress(ConnectionError), socket.create_connection(("127.0.0.1", port)):
            return Relay(port)
        time.sleep(0.1)
    raise SystemExit("rclone does not listen")


def measure(args: argparse.Namespace, work: Path, relay: Relay | None) -> None:
    source, dice = work / "source", random.Random(1)
    file, change = (source / "disk.img", change_image) if args.set == "image" else (source / "app.db", change_database)
    zone = Zone(args.program, work)

    def run(*words: str | Path) -> float:
        begun = time.monotonic()
        subprocess.run([*zone.command, "--quiet", *words], check=True, stdout=subprocess.DEVNULL)
        return time.monotonic() - begun

    def read_mounted() -> float:
        (work / "mount").mkdir(exist_ok=True)
        with running(*zone.command, "--json", "mount", work / "mount") as mount:
            if not mount.stdout or not mount.stdout.readline():
                raise SystemExit("nothing was mounted")
            begun = time.monotonic()
            subprocess.run(["cat", work / "mount/latest" / file.relative_to("/")], check=True, stdout=subprocess.DEVNULL)
            return time.monotonic() - begun

    def read(when: str) -> None:
        restores, cats, mounts, requests = [], [], [], 0
        for _ in range(args.rounds):
            if relay:
                relay.is_long, relay.requests = True, 0
            restores.append(run("restore", "latest", "--to", work / "out"))
            requests = relay.requests if relay else 0
            if not filecmp.cmp(file, work / "out" / file.relative_to("/"), shallow=False):
                raise SystemExit("the restored file differs")
            shutil.rmtree(work / "out")
            cats.append(run("cat", "latest", file))
            mounts.append(read_mounted())
        restore, cat, mount = map(statistics.median, (restores, cats, mounts))
        said = f"{when}: restore {restore:.3f} s, cat {cat:.3f} s, mount {mount:.3f} s"
        print(said + (f", {requests} requests for a restore" if relay else ""), flush=True)
        if relay:
            relay.is_long = False

    source.mkdir()
    change(file, args.mib, dice)
    if relay:
        (work / "login").touch(mode=0o600)
        (work / "login").write_text('{"access_key_id": "days-key", "secret_access_key": "days-secret"}')
        url = f"s3+http://127.0.0.1:{relay.socket.getsockname()[1]}/bucket"
        run("init", "--target", url, "--credentials-file", work / "login")
    else:
        run("init", "--target", work / "target")
    run("backup", source)
    read("day 0")
    first, changed = size(work / "target"), 0
    for day in range(1, args.days + 1):
        changed += change(file, args.mib, dice)
        seconds = run("backup")
        if day in (30, args.days):
            cost, hashes = (size(work / "target") - first) / changed, size(work / "home/blocks") / file.stat().st_size
            print(f"day {day}: {cost:.2f} stored bytes for each changed byte, backup {seconds:.2f} s, hashes {hashes:.2%}")
            print(f"cached catalogs: {size(work / 'home/catalogs') / file.stat().st_size:.2%}")
    read(f"day {args.days}")
    run("check", "--read-data")
    run("forget", "--keep-last", "3", "--now", "--apply", "--owner")
    seconds = run("prune", "--apply", "--owner")
    print(f"prune: {seconds:.2f} s, to {size(work / 'target') / first:.2f} times the bytes of day 0")
    print(f"cached catalogs: {size(work / 'home/catalogs') / file.stat().st_size:.2%}")
    read("after the prune")


def main() -> None:
    parser = parser_for(__doc__)
    parser.add_argument("folder", help="where to work")
    parser.add_argument("set", choices=["image", "database"])
    parser.add_argument("--days", type=int, default=30)
    parser.add_argument("--mib", type=int, default=128)
    parser.add_argument("--rounds", type=int, default=5, help="restores whose median is shown")
    parser.add_argument("--bucket", action="store_true")
    args = parser.parse_args()
    with ExitStack() as stack:
        work = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=args.folder))).resolve()
        measure(args, work, start_bucket(work, stack) if args.bucket else None)


if __name__ == "__main__":
    main()
