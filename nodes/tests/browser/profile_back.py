#!/usr/bin/env python3
"""A made-up Windows profile is fetched from Samba, and comes back through Chromium as the parts of a ZIP.

Python's zipfile opens each part alone, and compares each file with its time in steps of 100 ns. bsdtar unpacks all parts
in another time zone than the daemon's, and each file is compared again. It needs root, and room for the profile four
times in TMPDIR.
"""

import argparse
import filecmp
import importlib
import os
import re
import signal
import struct
import subprocess
import sys
import time
import unicodedata
import zipfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from urllib.parse import quote

from browser import Browser
from servers import free_port
from waiting import wait
from zone import Device, Zone

ROOT = Path(__file__).resolve().parents[3]
SOURCE = "smb://ann"
#: Seconds from 1601 to 1970.
NTFS_EPOCH = 11_644_473_600
#: The longest wait for a backup or a download, in seconds.
LONG = 3600


def serve(zone: Zone) -> int:
    """Shares the folder `live`, and returns Samba's port."""
    port = free_port()
    script = '. "$0/chaos-tests/system/guests/common.sh"; . "$0/nodes/tests/workloads/reach/servers.sh"; serve_smb "$1"'
    environment = os.environ | {"PASSWORD": "a long password"}
    subprocess.run(["bash", "-c", script, ROOT, str(port)], cwd=zone.folder, env=environment, check=True)
    zone.stack.callback(os.killpg, int((zone.folder / "smb.pid").read_text()), signal.SIGTERM)
    return port


def saved(browser: Browser, name: str) -> Path:
    wait(f"the download of {name}", (browser.downloads / name).exists, LONG)
    return browser.downloads / name


def download(nas: Device, browser: Browser, part_mib: int | None) -> list[Path]:
    nas.sign_in(browser, f"files?at={quote(SOURCE)}")
    if part_mib:
        browser.open(f"{nas.url}files/parts?of={quote(SOURCE)}&part_size={part_mib << 20}")
    else:
        browser.press("Download folder as ZIP")
    wait("a download or the parts", lambda: any(browser.downloads.iterdir()) or "Part 1" in browser.text(), LONG)
    if any(browser.downloads.iterdir()):
        return [saved(browser, "ann.zip")]
    parts: list[Path] = []
    while True:
        for label in browser.texts(".parts a"):
            browser.press(label, ".parts")
            parts.append(saved(browser, f"ann-part-{len(parts) + 1}.zip"))
        if not browser.texts("[rel=next]"):
            return parts
        browser.press("Next page")
        browser.see(f"Part {len(parts) + 1}\n", ".parts")


def take_again(nas: Device, browser: Browser, part: Path, number: int) -> None:
    """As after a broken download: the daemon has started anew, and the part must have the same bytes."""
    first = part.rename(part.with_suffix(".first"))
    page = browser.url().removeprefix(nas.url)
    nas.stop()
    nas.up()
    nas.sign_in(browser, page)
    browser.press(f"Part {number}", ".parts")
    assert filecmp.cmp(first, saved(browser, part.name), shallow=False), f"{part.name} has changed"
    first.unlink()


def modified_ns(info: zipfile.ZipInfo) -> int:
    extra = info.extra
    while extra:
        kind, length = struct.unpack_from("<HH", extra)
        if kind == 0x000A:
            return int(struct.unpack_from("<Q", extra, 12)[0]) * 100 - NTFS_EPOCH * 10**9
        extra = extra[4 + length :]
    raise AssertionError(f"{info.filename} has no time in UTC")


def compare_parts(parts: list[Path], profile: Path) -> set[str]:
    """Returns the paths of all files."""
    found: set[str] = set()
    for part in parts:
        with zipfile.ZipFile(part) as archive:
            folders = {""}
            for info in archive.infolist():
                if info.filename.endswith("-left-out.txt"):
                    print(f"{info.filename}:", *archive.read(info).decode().splitlines()[:4], sep="\n  ")
                    continue
                assert info.filename.rstrip("/").rpartition("/")[0] in folders, f"{part.name} lacks a folder of {info.filename}"
                path = info.filename.removeprefix("ann/")
                # The top folder has the time of the backup.
                wanted = (profile / path).stat().st_mtime_ns
                assert modified_ns(info) == wanted or (not path and modified_ns(info) > wanted), f"the time of {path}"
                if info.is_dir():
                    folders.add(info.filename.rstrip("/"))
                    continue
                assert path not in found, f"{path} comes twice"
                found.add(path)
                with archive.open(info) as got, (profile / path).open("rb") as original:
                    while piece := original.read(1 << 20):
                        assert got.read(len(piece)) == piece, f"the content of {path}"
                    assert not got.read(1), f"the length of {path}"
    return found


def compare_unpacked(parts: list[Path], profile: Path, found: set[str], folder: Path) -> None:
    folder.mkdir()
    for part in parts:
        environment = os.environ | {"TZ": "America/New_York", "LC_ALL": "C.UTF-8"}
        subprocess.run(["bsdtar", "-xf", part, "-C", folder], env=environment, check=True)
    for path in found:
        # bsdtar composes accents.
        copy = folder / "ann" / unicodedata.normalize("NFC", path)
        assert filecmp.cmp(profile / path, copy, shallow=False), f"the unpacked content of {path}"
        assert int(copy.stat().st_mtime) == int((profile / path).stat().st_mtime), f"the unpacked time of {path}"


def peak_mib(nas: Device) -> int:
    assert nas.daemon
    return int(re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{nas.daemon.process.pid}/status").read_text())[0]) >> 10


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("--files", type=int, default=150_000)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--part-mib", type=int, help="the size of parts, in place of the console's")
    a = parser.parse_args()
    sys.path.append(str(ROOT / "chaos-tests/bench"))
    profile_files: Any = importlib.import_module("profile_files")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with ExitStack() as stack:
        zone = Zone(a.program.resolve(), stack)
        zone.folder.chmod(0o755)
        profile = zone.folder / "live/Ann"
        files = profile_files.write(profile, a.files, a.seed)
        nas = zone.first
        nas.environment["TZ"] = "Asia/Shanghai"
        nas.run("init", "--target", zone.target)
        address = f"127.0.0.1:{serve(zone)}/Users/Ann"
        nas.run("source", "add", SOURCE, "--from", address, "--credentials-file", zone.folder / "login.json")
        subprocess.run([zone.program, "-q", "backup"], env=nas.environment, check=True, timeout=LONG)

        browser = Browser(stack)
        browser.reset()
        nas.up()
        before = peak_mib(nas)
        begun = time.monotonic()
        parts = download(nas, browser, a.part_mib)
        seconds = time.monotonic() - begun
        size = sum(part.stat().st_size for part in parts) / 2**20
        print(f"{len(parts)} parts, {size:.0f} MiB in {seconds:.1f} s; the daemon's peak grows from {before} to {peak_mib(nas)} MiB")
        if len(parts) > 1:
            take_again(nas, browser, parts[-1], len(parts))

        found = compare_parts(parts, profile)
        lacking = [file.path for file in files if file.path not in found and file.kind != "cache"]
        assert not lacking, f"{len(lacking)} files are missing, such as {lacking[0]}"
        compare_unpacked(parts, profile, found, zone.folder / "unpacked")
        print(f"{len(found)} files are equal, with their times; {len(files) - len(found)} are caches that the backup leaves out")


if __name__ == "__main__":
    main()
