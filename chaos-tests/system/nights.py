#!/usr/bin/env python3
"""A house in small: a NAS with a disk, a laptop, and a bucket behind a slow line that is cut each night.

The films of the NAS take about twenty nights. Each night the laptop backs up a letter, which `status` must call safe
before the line is cut. After every fifth night the house burns: `recover` and `rescue.py` must bring back from the bucket
all that `status` called safe. Then the house goes on as if it had only lost its power.

Needs root, garage, rclone, the rescue script's packages, and a program with the switches for tests.
"""

import argparse
import contextlib
import filecmp
import json
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path
from random import Random

from moves import sh, until

RESCUE = Path(__file__).resolve().parents[2] / "docs/rescue/rescue.py"
MIB = 1 << 20
NIGHT_BYTES = 12 * MIB
FILMS = 200
FILM_BYTES = MIB
NIGHTS_MAX = 30
FIRE_EVERY = 5

# The run has a network of its own, so these ports are free.
SERVER = ("127.0.0.1", 3900)
LINE = ("127.0.0.1", 3902)
BUCKET = f"s3+http://127.0.0.1:{LINE[1]}/cloud/house"
KEY_ID = "GK" + "1" * 24
SECRET = "5" * 64
GARAGE = f"""metadata_dir = 'meta'
data_dir = 'data'
db_engine = 'sqlite'
replication_factor = 1
compression_level = 'none'
rpc_bind_addr = '127.0.0.1:3901'
rpc_public_addr = '127.0.0.1:3901'
rpc_secret = '{SECRET}'
[s3_api]
s3_region = 'us-east-1'
api_bind_addr = '127.0.0.1:{SERVER[1]}'
"""
SETTINGS = {
    "LC_ALL": "C",
    "ZONEWARD_PASSPHRASE": "a passphrase for tests",
    "ZONEWARD_TEST_CHEAP_KEYS": "1",
    # Sectors and parts shrink with the nights.
    "ZONEWARD_TEST_SECTOR_MS": "1",
    "ZONEWARD_TEST_PART_BYTES": str(NIGHT_BYTES // 2),
    "RCLONE_S3_PROVIDER": "Other",
    "RCLONE_S3_ENDPOINT": f"http://127.0.0.1:{SERVER[1]}",
    "RCLONE_S3_ACCESS_KEY_ID": KEY_ID,
    "RCLONE_S3_SECRET_ACCESS_KEY": SECRET,
}


def run(*line: str | Path, cwd: Path | None = None, codes: tuple[int, ...] = (0,)) -> str:
    done = subprocess.run(line, cwd=cwd, input="", capture_output=True, text=True, check=False)
    if done.returncode not in codes:
        sys.exit(f"`{' '.join(map(str, line))}` ended with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def start_bucket(folder: Path) -> None:
    folder.mkdir()
    (folder / "garage.toml").write_text(GARAGE)
    garage = ["garage", "-c", "garage.toml"]
    subprocess.Popen([*garage, "server"], cwd=folder, stderr=subprocess.DEVNULL)
    until("garage answers", lambda: "HEALTHY" in run(*garage, "status", cwd=folder, codes=(0, 1)))
    node = run(*garage, "node", "id", "-q", cwd=folder)[:16]
    for words in [
        f"layout assign {node} -z here -c 1G",
        "layout apply --version 1",
        "bucket create cloud",
        f"key import --yes {KEY_ID} {SECRET}",
        f"bucket allow --read --write cloud --key {KEY_ID}",
    ]:
        run(*garage, *words.split(), cwd=folder)


class Line(threading.Thread):
    """Carries `left` more bytes to the bucket, which all connections share. Then it breaks each one that sends.

    While `lingers` is set, it gets slower as the bytes run out. So a busy machine is short of bytes, but not of time.
    """

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.left = sys.maxsize
        self.lingers = False
        self.free_at = 0.0
        self.lock = threading.Lock()
        self.listener = socket.create_server(LINE)
        self.listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)

    def run(self) -> None:
        while True:
            threading.Thread(target=self.connect, args=[self.listener.accept()[0]], daemon=True).start()

    def connect(self, near: socket.socket) -> None:
        with near, socket.create_connection(SERVER) as far:
            answers = threading.Thread(target=self.carry, args=[far, near, False], daemon=True)
            answers.start()
            self.carry(near, far, True)
            answers.join()

    def carry(self, source: socket.socket, sink: socket.socket, is_upload: bool) -> None:
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while piece := source.recv(1 << 14 if self.lingers else 1 << 17):
                if is_upload:
                    self.spend(len(piece))
                sink.sendall(piece)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def spend(self, count: int) -> None:
        with self.lock:
            if self.left <= 0:
                raise ConnectionResetError
            self.left -= count
            bytes_per_second = max(self.left / 20, 1 << 14) if self.lingers else 8 * MIB
            now = time.monotonic()
            self.free_at = max(self.free_at, now) + count / bytes_per_second
            wait = self.free_at - now
        time.sleep(wait)


class Device:
    def __init__(self, program: Path, top: Path) -> None:
        self.top = top
        self.line: list[str | Path] = [program, "--home", top / "home"]
        self.processes: list[subprocess.Popen[str]] = []
        top.mkdir(parents=True)

    def types(self, *words: str | Path, codes: tuple[int, ...] = (0,)) -> str:
        return run(*self.line, *words, cwd=self.top, codes=codes)

    def begins(self, *words: str | Path) -> subprocess.Popen[str]:
        with (self.top / "log").open("a") as log:
            process = subprocess.Popen([*self.line, *words], cwd=self.top, stdout=subprocess.PIPE, stderr=log, text=True)
        self.processes.append(process)
        return process

    def first_line(self, *words: str) -> str:
        output = self.begins(*words).stdout
        if output is None or not (line := output.readline().strip()):
            sys.exit(f"{words} on {self.top.name}: {(self.top / 'log').read_text()}")
        return line

    def die(self) -> None:
        for process in self.processes:
            process.kill()
            process.communicate()
        self.processes.clear()

    def promises(self) -> dict[str, int]:
        """The backup of each source that the bucket alone restores, according to `status`."""
        status = json.loads(self.types("--json", "status", codes=(0, 3)).splitlines()[-1])
        (cloud,) = (target for target in status["restores"] if target["target"] == "cloud")
        return {Path(s["source"]).name: s["checkpoint"] for s in cloud["sources"] if s["checkpoint"] is not None}


class House:
    def __init__(self, program: Path, work: Path) -> None:
        self.program = program
        self.work = work
        self.nas = Device(program, work / "house/nas")
        self.laptop = Device(program, work / "house/laptop")
        self.films = self.nas.top / "films"
        self.letters = self.laptop.top / "letters"
        self.keys = work / "keys.json"
        self.listings: dict[tuple[str, int], set[Path]] = {}
        self.line = Line()

    def move_in(self) -> None:
        start_bucket(self.work / "garage")
        self.line.start()
        self.keys.touch(0o600)
        self.keys.write_text(json.dumps({"access_key_id": KEY_ID, "secret_access_key": SECRET}))
        # Each device has its own working folder, so only the NAS finds this disk.
        self.nas.types("init", "--target", "file:///proc/self/cwd/disk", "--sector-min", "8MiB")
        kit = (self.nas.top / "home/recovery-kit.html").read_text()
        (self.work / "words").touch(0o600)
        (self.work / "words").write_text(" ".join(re.findall(r"<li><span>.*?</span>(\w+)</li>", kit)[:24]))
        self.nas.types("schedule", "set", "daily", "--pause")
        self.nas.types("schedule", "conditions", "--battery", "run", "--metered", "run")
        self.nas.types("target", "add", BUCKET, "--name", "cloud", "--domain", "cloud", "--credentials-file", self.keys)
        self.start(self.nas)
        self.laptop.types("join", self.nas.first_line("--quiet", "node", "invite", "--name", "laptop"))
        self.start(self.laptop)
        self.letters.mkdir()
        self.films.mkdir()
        for number in range(FILMS):
            (self.films / f"{number:03}.film").write_bytes(Random(number).randbytes(FILM_BYTES))
        self.laptop.types("source", "add", self.letters, "--copies", "2")
        self.nas.types("source", "add", self.films, "--copies", "2")

    def start(self, device: Device) -> None:
        port = 7441 if device is self.nas else 7442
        device.first_line("--json", "up", "--listen", f"127.0.0.1:{port}", "--api", "off")

    def called_safe(self, device: Device) -> set[Path]:
        safe: set[Path] = set()
        for name, backup in device.promises().items():
            if (name, backup) not in self.listings:
                folder = self.films if name == self.films.name else self.letters
                listed = device.types("ls", str(backup), folder)
                self.listings[name, backup] = {file for file in folder.iterdir() if file.name in listed}
            safe |= self.listings[name, backup]
        return safe

    def night(self, number: int) -> int:
        """Returns the bytes that the line carried from the letter's writing until it was safe."""
        self.line.lingers = True
        self.line.left = NIGHT_BYTES
        if number == 1:
            self.nas.begins("--quiet", "backup", self.films)
            until("the films are on their way", lambda: self.line.left < NIGHT_BYTES - MIB)
        letter = self.letters / f"{number:03}.letter"
        letter.write_bytes(Random(letter.name).randbytes(5000))
        before = self.line.left
        self.laptop.begins("--quiet", "backup", self.letters)

        def is_safe() -> bool:
            is_cut = self.line.left <= 0
            if letter in self.called_safe(self.laptop):
                return True
            if is_cut:
                sys.exit(f"night {number} is over, and status does not call its letter safe")
            time.sleep(0.5)
            return False

        def is_over() -> bool:
            left = self.line.left
            time.sleep(0.5)
            return self.line.left <= 0 or (self.line.left == left and count(self.called_safe(self.nas))[1] == FILMS)

        until(f"the letter of night {number} is safe", is_safe)
        waited = before - self.line.left
        self.line.lingers = False
        until(f"the films use night {number}", is_over)
        self.line.left = 0
        return waited

    def burn(self, safe: set[Path]) -> list[set[Path]]:
        """Returns the files that `recover` and `rescue.py` bring back."""
        self.nas.die()
        self.laptop.die()
        ashes = (self.work / "house").rename(self.work / "ashes")
        new = Device(self.program, self.work / "new")
        words = self.work / "words"
        download = self.work / "download"
        run("rclone", "sync", "--checksum", ":s3:cloud/house", download)
        run(sys.executable, RESCUE, "--target", download, "--words-file", words, "--to", new.top / "rescue.py")
        self.line.left = sys.maxsize
        secrets: list[str | Path] = ["--credentials-file", self.keys, "--passphrase-file", words]
        new.types("recover", "--target", BUCKET, *secrets, "--to", new.top / "recover", "--api", "off")
        ashes.rename(self.work / "house")
        back = [compare(new.top / tool, safe) for tool in ["recover", "rescue.py"]]
        shutil.rmtree(new.top)
        return back


def compare(restored: Path, safe: set[Path]) -> set[Path]:
    """Fails if a restored file is wrong, or a safe one is missing. Returns the originals of the restored files."""
    back = set()
    for file in filter(Path.is_file, restored.rglob("*")):
        original = "/" / file.relative_to(restored)
        if not filecmp.cmp(file, original, shallow=False):
            sys.exit(f"{restored.name} brought {original.name} back with other content")
        back.add(original)
    if lost := sorted(file.name for file in safe - back):
        sys.exit(f"status called these safe, and {restored.name} did not bring them back: {lost}")
    return back


def count(files: set[Path]) -> tuple[int, int]:
    letters = sum(file.suffix == ".letter" for file in files)
    return letters, len(files) - letters


def live(house: House) -> None:
    print("Letters + films, and the most MiB that went up while a letter waited:")
    print(f"{'night':>5}{'called safe':>14}{'recover':>14}{'rescue.py':>14}{'MiB':>7}", flush=True)
    safe: set[Path] = set()
    films_before = 0
    waited = 0
    for night in range(1, NIGHTS_MAX + 1):
        waited = max(waited, house.night(night))
        yesterday = safe
        safe = house.called_safe(house.nas) | house.called_safe(house.laptop)
        if not yesterday <= safe:
            sys.exit(f"after night {night}, status no longer calls {len(yesterday - safe)} files safe")
        films = count(safe)[1]
        if night % FIRE_EVERY and films < FILMS:
            continue
        cells = ["{} + {:3}".format(*count(files)) for files in [safe, *house.burn(safe)]]
        print(f"{night:5}{''.join(f'{cell:>14}' for cell in cells)}{waited / MIB:7.1f}", flush=True)
        if films == FILMS:
            return
        if films == films_before:
            sys.exit("no film has become safe since the last fire")
        films_before = films
        waited = 0
        house.line.lingers = True
        house.line.left = MIB
        house.start(house.nas)
        house.start(house.laptop)
    sys.exit(f"the films are not safe after {NIGHTS_MAX} nights")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("--work", type=Path, help="an empty folder, which keeps the homes and their logs")
    args = parser.parse_args()
    if os.getpid() != 1:
        # All processes end with the first one of their namespace.
        apart = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child", sys.executable, "-B", __file__]
        with tempfile.TemporaryDirectory() as temporary:
            sys.exit(subprocess.call([*apart, args.program, "--work", args.work or temporary], stdin=subprocess.DEVNULL))
    sh("ip link set lo up")
    work = args.work.resolve()
    os.environ.update(SETTINGS, HOME=str(work), XDG_STATE_HOME=str(work / "state"))
    house = House(args.program.resolve(), work)
    house.move_in()
    live(house)


if __name__ == "__main__":
    main()
