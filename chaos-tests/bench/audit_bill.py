#!/usr/bin/env python3
"""Counts the bytes and requests that audits cost in a month at a bucket and at a friend's server, scaled to 1 TiB.

    chaos-tests/bench/audit_bill.py target/release/zoneward

One real sector of almost 2 GiB stands for the 512 of a TiB. A daemon's wall clock steps a day at a time, and a relay counts
the requests for that sector and the bytes of their answers. Only whole cycles are counted, so that each has its full reading:

- A program with budgets gets a twelfth of the sector, as a TiB would by default. It runs 93 days, from the age of 180 days.
- An older one runs from the upload to the end of the first full reading.

It needs libfaketime, rclone, and 4 GiB in TMPDIR.
"""

import json
import os
import platform
import re
import socket
import ssl
import subprocess
import tempfile
import threading
import time
from contextlib import ExitStack, suppress
from io import BufferedReader
from pathlib import Path
from typing import Any

from measuring import Zone, free_port, parser_for, running, until

MIB = 1 << 20
FAKETIME = f"/usr/lib/{platform.machine()}-linux-gnu/faketime/libfaketimeMT.so.1"
MONTH_DAYS = 365.25 / 12
# A day ends when the line has been quiet for so long. An audit that misses its day is made on the next.
QUIET_S = 1.5


def copy_bytes(source: BufferedReader, sink: socket.socket, count: int) -> int:
    for left in range(count, 0, -MIB):
        sink.sendall(source.read(min(left, MIB)))
    return count


def copy_message(source: BufferedReader, sink: socket.socket, has_body: bool) -> tuple[bytes, int]:
    """Passes on one message of HTTP/1.1. Returns its head and its length."""
    head = b""
    while not head.endswith(b"\r\n\r\n"):
        if not (line := source.readline()):
            raise ConnectionError
        head += line
    # The bucket's clock does not step with the daemon's.
    sink.sendall(re.sub(rb"(?im)^x-amz-date:.*\n", b"", head))
    length = len(head)
    if has_body and (stated := re.search(rb"(?im)^content-length: *(\d+)", head)):
        length += copy_bytes(source, sink, int(stated[1]))
    elif has_body and re.search(rb"(?im)^transfer-encoding: *chunked", head):
        while line := source.readline():
            sink.sendall(line)
            length += len(line) + copy_bytes(source, sink, int(line, 16) + 2)
            if not int(line, 16):
                break
    return head, length


class Relay:
    """Stands before one of this script's servers. With the folder of that server's certificate it speaks TLS to both sides."""

    def __init__(self, port: int, identity: Path | None = None) -> None:
        self.to = port
        self.identity = identity
        self.answers: list[tuple[bytes, int]] = []
        self.busy_at = 0.0
        self.socket = socket.create_server(("127.0.0.1", 0))
        self.port = self.socket.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            threading.Thread(target=self.carry, args=[self.socket.accept()[0]], daemon=True).start()

    def carry(self, client: socket.socket) -> None:
        with suppress(OSError):
            server = socket.create_connection(("127.0.0.1", self.to))
            for end in client, server:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if self.identity:
                front = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
                front.load_cert_chain(self.identity / "certificate.pem", self.identity / "key.pem")
                back = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
                back.load_verify_locations(self.identity / "certificate.pem")
                back.check_hostname = False
                client = front.wrap_socket(client, server_side=True)
                server = back.wrap_socket(server)
            with client, server, client.makefile("rb") as requests, server.makefile("rb") as answers:
                while True:
                    head, _ = copy_message(requests, server, True)
                    self.answers.append((head, copy_message(answers, client, not head.startswith(b"HEAD"))[1]))
                    self.busy_at = time.monotonic()


def serve(kind: str, zone: Zone, stack: ExitStack) -> tuple[str, Relay]:
    """Starts a server, and writes the file of its credentials. Returns its own URL, and a relay to it."""
    data = zone.work / "data"
    port = free_port()
    if kind == "bucket":
        (data / "bucket").mkdir(parents=True)
        options = [f"--addr=127.0.0.1:{port}", "--etag-hash="]
        stack.enter_context(running("rclone", "--config=", "serve", "s3", *options, data, log=subprocess.DEVNULL))
        until("rclone listens", lambda: not socket.socket().connect_ex(("127.0.0.1", port)))
        login = {"access_key_id": "bill", "secret_access_key": "bill"}
        served = f"s3+http://127.0.0.1:{port}/bucket/zone", Relay(port)
    else:
        login = {"token": json.loads(zone.run("--json", "target", "token", "add", "--data", data, "--account", "ann"))["token"]}
        options = [f"--data={data}", f"--listen=127.0.0.1:{port}", "--host=127.0.0.1"]
        server = stack.enter_context(running(*zone.command, "--json", "target", "serve", *options, log=subprocess.DEVNULL))
        assert server.stdout
        served = json.loads(server.stdout.readline())["url"], Relay(port, data / "server")
    (zone.work / "login").touch(0o600)
    (zone.work / "login").write_text(json.dumps(login))
    return served


def largest_sector(zone: Zone) -> dict[str, Any]:
    sectors: list[dict[str, Any]] = json.loads(zone.run("--json", "sector", "ls"))["sectors"]
    largest = max(sectors, key=lambda sector: sector["raw_bytes"])
    if trouble := largest["copies"][0]["trouble"]:
        raise SystemExit(f"an audit failed: {trouble}")
    return largest


def set_day(clock: Path, day: int) -> None:
    clock.with_suffix(".new").write_text(f"+{day}d")
    clock.with_suffix(".new").replace(clock)


def measure(kind: str, zone: Zone, source: Path, stack: ExitStack) -> None:
    url, relay = serve(kind, zone, stack)
    zone.run("--quiet", "init", "--target", url, "--credentials-file", zone.work / "login")
    zone.run("--quiet", "backup", source)
    zone.run("--quiet", "target", "set", "first", "--url", url.replace(f":{relay.to}/", f":{relay.port}/"))
    zone.run("--quiet", "schedule", "set", "daily", "--pause")
    zone.run("--quiet", "schedule", "conditions", "--battery", "run", "--metered", "run")
    sector = largest_sector(zone)
    has_budget = "--audit-budget" in zone.run("target", "set", "--help")
    if has_budget:
        zone.run("--quiet", "target", "set", "first", "--audit-budget", str(sector["raw_bytes"] // 12))
    clock = zone.work / "clock"
    set_day(clock, 0)
    faked = [f"FAKETIME_TIMESTAMP_FILE={clock}", "FAKETIME_CACHE_DURATION=1", "FAKETIME_DONT_FAKE_MONOTONIC=1", "NO_FAKE_STAT=1"]
    zone.command = ["env", f"LD_PRELOAD={FAKETIME}", *faked, *zone.command]
    stack.enter_context(zone.daemon("--json", "up", "--api", "off", log=subprocess.DEVNULL))
    relay.answers.clear()
    days = 0
    # The question also wakes a daemon that dozes.
    while not largest_sector(zone)["copies"][0]["read"] and days < (93 if has_budget else 365):
        days += 1
        set_day(clock, days + 180 if has_budget else days)
        relay.busy_at = time.monotonic()
        until("the line is quiet", lambda: time.monotonic() - relay.busy_at > QUIET_S)
    lengths = [length for head, length in relay.answers if sector["copies"][0]["id"].encode() in head]
    scale = (1 << 40) / sector["raw_bytes"] * MONTH_DAYS / days
    print(f"{kind}: {sum(lengths) * scale / 1e9:.1f} GB and {len(lengths) * scale:.0f} requests a month for 1 TiB")
    print(f"  counted: {sum(lengths)} bytes and {len(lengths)} requests in {days} days", flush=True)


def main() -> None:
    parser = parser_for(__doc__)
    parser.add_argument("--mib", type=int, default=1984, help="length of the sector, at least 768")
    parser.add_argument("--only", choices=["bucket", "friend"])
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as top:
        os.environ.update(ZONEWARD_NO_DISCOVERY="1", XDG_STATE_HOME=f"{top}/state")
        source = Path(top, "source")
        source.mkdir()
        for number in range(args.mib // 16):
            (source / str(number)).write_bytes(os.urandom(16 * MIB))
        for kind in [args.only] if args.only else ["bucket", "friend"]:
            with tempfile.TemporaryDirectory(dir=top) as work, ExitStack() as stack:
                measure(kind, Zone(args.program, Path(work)), source, stack)


if __name__ == "__main__":
    main()
