"""A real zone for one step: its own folder, homes and ports, and daemons that end with the step."""

import json
import os
import pty
import random
import socket
import subprocess
import tempfile
import threading
from contextlib import ExitStack, suppress
from functools import cached_property
from pathlib import Path
from typing import Any

from browser import Browser
from servers import fetch, free_port
from waiting import PATIENCE, Failed, wait

PASSPHRASE = "walnut ferry cobalt meadow trumpet glacier"


class Running:
    """A command in the background."""

    def __init__(self, device: "Device", words: tuple[str | Path, ...]) -> None:
        folder = Path(tempfile.mkdtemp(prefix=f"{device.name}-{words[0]}.", dir=device.zone.logs))
        self.out, self.err = folder / "out", folder / "err"
        with self.out.open("w") as out, self.err.open("w") as err:
            line = [*device.launcher, device.zone.program, "--json", *words]
            self.process = subprocess.Popen(
                line, stdin=subprocess.DEVNULL, stdout=out, stderr=err, env=device.environment
            )
        device.zone.stack.callback(self.kill)

    def lines(self) -> list[Any]:
        """The whole lines of JSON that it has printed."""
        return [json.loads(line) for line in self.out.read_text().split("\n")[:-1]]

    def first(self) -> Any:
        """Waits for its first line."""

        def printed() -> list[Any]:
            ended, lines = self.process.poll() is not None, self.lines()
            if (ended and not lines) or (lines and lines[0].get("type") == "error"):
                raise Failed(f"{self.process.args!r} failed: {self.err.read_text()}")
            return lines

        return wait(f"the first line of {self.process.args!r}", printed)[0]

    def end(self, *codes: int) -> Any:
        """Waits for its end with one of these exit codes, or else 0. Returns its last line."""
        if self.process.wait(PATIENCE * 2) not in (codes or (0,)):
            raise Failed(f"{self.process.args!r} ended with {self.process.returncode}: {self.err.read_text()}")
        return next(reversed(self.lines()), None)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


class OnTerminal:
    """A command in the background whose output is a terminal."""

    def __init__(self, device: "Device", *words: str | Path) -> None:
        self.screen, own = pty.openpty()
        self.output = b""
        line = [device.zone.program, *words]
        self.process = subprocess.Popen(line, stdin=subprocess.DEVNULL, stdout=own, stderr=own, env=device.environment)
        os.close(own)
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()
        device.zone.stack.callback(self.process.wait)
        device.zone.stack.callback(self.process.kill)

    def read(self) -> None:
        with suppress(OSError):
            while data := os.read(self.screen, 1 << 16):
                self.output += data
        os.close(self.screen)

    def text(self) -> str:
        return self.output.decode(errors="replace").replace("\r\n", "\n")

    def end(self) -> str:
        """Waits for its end with the exit code 0. Returns all that it printed."""
        code = self.process.wait(PATIENCE * 2)
        self.reader.join()
        if code:
            raise Failed(f"{self.process.args!r} ended with {code}: {self.text()}")
        return self.text()


class Device:
    """One home, and its daemon while that runs. It keeps its ports from one start to the next."""

    def __init__(self, zone: "Zone", name: str) -> None:
        self.zone, self.name, self.home = zone, name, zone.folder / "homes" / name
        self.listen, self.port = f"127.0.0.1:{free_port(socket.SOCK_DGRAM)}", free_port()
        #: The console's address, with a slash at its end.
        self.url = f"http://127.0.0.1:{self.port}/"
        self.daemon: Running | None = None
        #: A command that starts the program, as with fewer rights.
        self.launcher: tuple[str, ...] = ()
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(zone.files),
            "XDG_STATE_HOME": str(zone.folder / "state"),
            "TZ": "UTC",
            "ZONEWARD_NO_DISCOVERY": "1",
            "ZONEWARD_HOME": str(self.home),
            "ZONEWARD_PASSPHRASE": PASSPHRASE,
        }

    def begin(self, *words: str | Path) -> Running:
        """Starts a command with `--json`."""
        return Running(self, words)

    def run(self, *words: str | Path, codes: tuple[int, ...] = ()) -> Any:
        """Runs a command with `--json`, and returns its last line."""
        return self.begin(*words).end(*codes)

    def up(self, *options: str | Path) -> Any:
        """Starts the daemon, and returns what `up` printed."""
        places = ("--listen", self.listen, "--address", self.listen, "--api", f"127.0.0.1:{self.port}")
        self.daemon = self.begin("up", *places, *options)
        return self.daemon.first()

    def stop(self) -> None:
        assert self.daemon
        self.daemon.process.terminate()
        self.daemon.end()

    def kill(self) -> None:
        assert self.daemon
        self.daemon.kill()

    @cached_property
    def token(self) -> str:
        return str(self.run("token", "create", "--label", f"steps-{self.name}", "--scope", "admin")["token"])

    def api(self, path: str, body: object = None, method: str | None = None) -> Any:
        """Asks REST below /api/v1/: POST with a body, GET without."""
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        sent = None if body is None else json.dumps(body).encode()
        answer = fetch(f"{self.url}api/v1/{path}", headers, method or ("POST" if sent else "GET"), sent)
        if answer.status >= 300:
            raise Failed(f"{path} answered {answer.status}: {answer.body!r}")
        return answer.json() if answer.body else None

    def sign_in(self, browser: Browser, page: str = "") -> None:
        """Follows the link of `zoneward ui`, and opens a page."""
        browser.open(self.run("ui")["link"])
        if browser.url() != self.url:
            browser.click("main form button")
            browser.arrive(self.url)
        if page:
            browser.open(self.url + page)


class Zone:
    """Nothing exists until `start` or `init` is called."""

    def __init__(self, program: Path, stack: ExitStack) -> None:
        self.program, self.stack = program, stack
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="zoneward-console."))).resolve()
        #: The user's own folder, for sources and restores.
        self.files = self.folder / "ann"
        #: The folder of the first target.
        self.target = self.folder / "usb"
        self.logs = self.folder / "logs"
        for folder in (self.files, self.logs, self.folder / "homes"):
            folder.mkdir()
        self.first = Device(self, "nas")

    def init(self, target: bool = True) -> Device:
        """Makes the zone `home` on the device `nas`. No daemon runs yet."""
        self.first.run("init", "--name", "home", "--sector-min", "1MiB", *(("--target", self.target) if target else ()))
        self.first.run("node", "rename", socket.gethostname(), self.first.name)
        return self.first

    def start(self, *options: str | Path, target: bool = True) -> Device:
        """Makes the zone, and starts its daemon with these options."""
        self.init(target).up(*options)
        return self.first

    def add(self, name: str) -> Device:
        """Lets a further device join, and starts it."""
        device, invite = Device(self, name), self.first.begin("node", "invite", "--name", name)
        device.run("join", invite.first()["code"])
        device.up()
        invite.end()
        return device

    def other_disk(self) -> Path:
        """A folder on another file system than the zone's own."""
        return Path(self.stack.enter_context(tempfile.TemporaryDirectory(prefix="zoneward-console.", dir="/dev/shm")))

    def write(self, path: str, content: str | bytes | int) -> Path:
        """Writes a file below `files`. A number gives so many bytes that do not compress."""
        file = self.files / path
        file.parent.mkdir(parents=True, exist_ok=True)
        content = random.randbytes(content) if isinstance(content, int) else content
        file.write_bytes(content.encode() if isinstance(content, str) else content)
        return file

    def slow(self, rate: str | None) -> None:
        """Limits what is sent to targets in a second, as in `256KiB`. `None` lifts the limit."""
        self.first.run("schedule", "limit", *(("--window", "00:00-24:00", "--upload", rate) if rate else ("--clear",)))
