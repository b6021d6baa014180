#!/usr/bin/env python3
"""Times the first screen of a folder of photos in Chromium: from a local target, and from a server behind a long line.

Each photo has 12 megapixels and 3 MiB. Each round has a new daemon, and a target that is not in the page cache. It needs root,
and room for all photos twice in TMPDIR.
"""

import argparse
import json
import os
import random
import re
import statistics
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from browser import Browser
from photos import encoded, landscape, with_thumbnail
from PIL import Image
from servers import free_port
from waiting import wait
from zone import Device, Zone

LINE = Path(__file__).resolve().parents[3] / "chaos-tests/system/guests/line.py"
PHOTO_LEN = 3 << 20
#: Photos of each folder that are whole. The others have random bytes after their thumbnail, and no screen reaches them.
WHOLE = 100
#: Waits for all tiles on the screen. Returns their number, and the time of the last since the page was asked for.
FULL = """
const seen = () => [...document.querySelectorAll('.tiles img')].filter((e) => e.getBoundingClientRect().top < innerHeight);
return new Promise((done) => setInterval(() => seen().length && seen().every((e) => e.naturalWidth) && done(
    [seen().length, Math.max(...seen().map((e) => performance.getEntriesByName(e.src)[0].responseEnd)) / 1000]), 100));
"""


def fill(zone: Zone, count: int) -> None:
    grain = Image.effect_noise((4000, 3000), 60).convert("RGB")
    for number in range(count):
        if number < WHOLE:
            photo = encoded(Image.blend(landscape(number, 4000), grain, 0.1), quality=90)
            thumbnail = encoded(landscape(number, 160))
            zone.write(f"Photos/edited/IMG_{number:04}.JPG", photo)
            assert abs(len(photo) / PHOTO_LEN - 1) < 0.15, len(photo)
        else:
            photo = photo[:1000] + random.randbytes(PHOTO_LEN)
        zone.write(f"Photos/camera/IMG_{number:04}.JPG", with_thumbnail(photo, thumbnail))


def figure(pid: int, file: str, name: str) -> int:
    return int(re.findall(rf"^{name}:\s+(\d+)", Path(f"/proc/{pid}/{file}").read_text(), re.MULTILINE)[0])


def forget_pages(folder: Path) -> None:
    for file in filter(Path.is_file, folder.rglob("*")):
        with file.open("rb") as opened:
            os.posix_fadvise(opened.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def one_round(nas: Device, browser: Browser, folder: str, server: int | None) -> list[float]:
    nas.up()
    assert nas.daemon
    daemon = nas.daemon.process.pid
    nas.sign_in(browser, "files")
    forget_pages(nas.zone.target)
    counter = (server, "io", "rchar") if server else (daemon, "io", "read_bytes")
    before = figure(*counter)
    memory = figure(daemon, "status", "VmRSS")
    browser.cdp("Page.navigate", url=f"{nas.url}files?at={nas.zone.files}/Photos/{folder}")
    tiles, seconds = wait("the photos", lambda: browser.run(FULL))
    fetched = figure(*counter) - before
    peak = figure(daemon, "status", "VmHWM")
    browser.open("about:blank")
    nas.stop()
    return [tiles, seconds, fetched / 2**20, memory / 1024, peak / 1024]


def report(place: str, nas: Device, browser: Browser, rounds: int, server: int | None = None) -> None:
    for folder in ("camera", "edited"):
        for width in (360, 1280):
            browser.resize(width)
            columns = zip(*(one_round(nas, browser, folder, server) for _ in range(rounds)), strict=True)
            text = "{:.0f} tiles in {:.2f} s, {:.0f} MiB fetched; the daemon grows from {:.0f} to {:.0f} MiB"
            print(f"{place}, {folder}, {width} px: {text.format(*map(statistics.median, columns))}", flush=True)


def back_up(nas: Device) -> None:
    subprocess.run([nas.zone.program, "-q", "backup", nas.zone.files / "Photos"], env=nas.environment, check=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("--photos", type=int, default=5000)
    parser.add_argument("--rounds", type=int, default=3)
    a = parser.parse_args()
    with ExitStack() as stack:
        zone = Zone(a.program.resolve(), stack)
        fill(zone, a.photos)
        browser = Browser(stack)
        zone.first.run("init", "--target", zone.target)
        back_up(zone.first)
        report("local", zone.first, browser, a.rounds)
        subprocess.run(["rm", "-r", zone.target], check=True)

        far = Device(zone, "far")
        token = far.run("target", "token", "add", "--data", zone.target, "--account", "a")["token"]
        port = free_port()
        serve = ("target", "serve", "--data", zone.target, "--host", "127.0.0.1", "--listen")
        server = far.begin(*serve, f"127.0.0.1:{port}")
        login = zone.write("login", json.dumps({"token": token}))
        login.chmod(0o600)
        far.run("init", "--credentials-file", login, "--target", server.first()["url"])
        back_up(far)
        # The line takes the server's port only now, so the backup has not waited for it.
        server.kill()
        behind = free_port()
        server = far.begin(*serve, f"127.0.0.1:{behind}")
        line = stack.enter_context(subprocess.Popen([sys.executable, LINE, str(port), str(behind), "30"]))
        stack.callback(line.kill)
        server.first()
        report("30 ms, 500 Mbit/s", far, browser, a.rounds, server.process.pid)


if __name__ == "__main__":
    main()
