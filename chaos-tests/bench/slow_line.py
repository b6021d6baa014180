#!/usr/bin/env python3
"""Backs up to one kind of target at 0.25 Mbit/s, restores, and compares.

The real server runs in a network namespace of its own. With `line`, the kernel slows the way there and drops what does
not fit its queue. With `limit`, the way is quick and Zoneward's limits hold. A run takes ten minutes and little CPU, so
many can run side by side. It needs root, iproute2, and the server: garage, nginx, sshd, rclone or sshfs.
"""

import argparse
import json
import os
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

NEAR = "10.77.0.1"
FAR = "10.77.0.2"
PORT = 7000
Word = str | Path
Login = dict[str, str]


def run(*words: Word) -> str:
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"{words}: exit {done.returncode}: {done.stderr}")
    return done.stdout


def until(is_done: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while not is_done():
        if time.monotonic() > deadline:
            raise TimeoutError
        time.sleep(0.3)


def is_listening() -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((FAR, PORT)) == 0


def start(name: str, *words: Word) -> Path:
    """Starts a server, which ends with this script's namespace of processes. Returns its log."""
    log = Path(f"{name}.log")
    with log.open("w") as out:
        subprocess.Popen(words, stdout=out, stderr=subprocess.STDOUT)
    return log


def line_with(word: str, log: Path) -> str:
    until(lambda: word in log.read_text())
    return next(line for line in log.read_text().splitlines() if word in line)


def counted(column: int) -> int:
    row = next(
        row for row in Path("/proc/net/dev").read_text().splitlines() if "near:" in row
    )
    return int(row.split(":")[1].split()[column])


class House:
    def __init__(self, program: Path) -> None:
        self.program = program
        self.top = Path.cwd()
        holder = subprocess.Popen(["unshare", "-n", "sleep", "infinity"]).pid
        until(
            lambda: (
                Path(f"/proc/{holder}/ns/net").readlink()
                != Path("/proc/self/ns/net").readlink()
            )
        )
        self.far = ["nsenter", "-n", "-t", str(holder)]
        self.ends: list[tuple[list[str], str, str]] = [
            ([], "near", NEAR),
            (self.far, "far", FAR),
        ]
        run(*f"ip link add name near type veth peer name far netns {holder}".split())
        for side, device, address in self.ends:
            run(*side, "ip", "address", "add", f"{address}/24", "dev", device)
            run(*side, "ip", "link", "set", "dev", device, "up")
            run(*side, "ip", "link", "set", "dev", "lo", "up")
        Path("store").mkdir()

    def slow_down(self, kbit: int, queue_ms: int) -> None:
        for side, device, _ in self.ends:
            run(
                *side,
                *f"tc qdisc add dev {device} root tbf rate {kbit}kbit burst 4k latency {queue_ms}ms".split(),
            )

    def server(self) -> tuple[str, Login]:
        token = json.loads(
            run(
                self.program,
                "--json",
                "target",
                "token",
                "add",
                "--data",
                "store",
                "--account",
                "a",
            )
        )
        log = start(
            "server",
            *self.far,
            self.program,
            *f"--json target serve --data store --listen {FAR}:{PORT} --host {FAR}".split(),
        )
        return json.loads(line_with('"url"', log))["url"], {"token": token["token"]}

    def s3(self) -> tuple[str, Login]:
        Path("conf").write_text(
            f'metadata_dir = "{self.top}/meta"\ndata_dir = "{self.top}/store"\ndb_engine = "sqlite"\nreplication_factor = 1\n'
            f'rpc_bind_addr = "127.0.0.1:3901"\nrpc_secret = "{os.urandom(32).hex()}"\n'
            f'[s3_api]\ns3_region = "us-east-1"\napi_bind_addr = "{FAR}:{PORT}"\n'
        )
        garage = [*self.far, "garage", "-c", "conf"]
        start("garage", *garage, "server")
        until(is_listening)
        key = "GK" + os.urandom(12).hex()
        secret = os.urandom(32).hex()
        run(
            *garage,
            "layout",
            "assign",
            "-z",
            "z",
            "-c",
            "1G",
            run(*garage, "node", "id", "-q")[:16],
        )
        run(*garage, "layout", "apply", "--version", "1")
        run(*garage, "bucket", "create", "backups")
        run(*garage, "key", "import", "--yes", key, secret)
        run(*garage, "bucket", "allow", "--read", "--write", "--key", key, "backups")
        return f"s3+http://{FAR}:{PORT}/backups", {
            "access_key_id": key,
            "secret_access_key": secret,
        }

    def webdav(self) -> tuple[str, Login]:
        Path("conf").write_text(
            f"load_module /usr/lib/nginx/modules/ngx_http_dav_ext_module.so; daemon off; user root; pid {self.top}/pid; events {{}}"
            f"http {{ access_log off; client_body_temp_path {self.top}/tmp; server {{ listen {FAR}:{PORT}; root {self.top}/store;"
            "dav_methods PUT DELETE MKCOL MOVE; dav_ext_methods PROPFIND; client_max_body_size 16m; } }"
        )
        start("nginx", *self.far, "nginx", "-e", "stderr", "-c", self.top / "conf")
        until(is_listening)
        return f"webdav+http://{FAR}:{PORT}/z", {"user": "any", "password": "any"}

    def rclone(self) -> tuple[str, Login]:
        self.webdav()
        Path("rclone.conf").write_text(
            f"[drive]\ntype = webdav\nurl = http://{FAR}:{PORT}/\n"
        )
        os.environ["RCLONE_CONFIG"] = str(self.top / "rclone.conf")
        return "rclone://drive/z", {}

    def sftp(self) -> tuple[str, Login]:
        Path("/run/sshd").mkdir(exist_ok=True)
        for key in ("host", "user"):
            run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
        Path("conf").write_text(
            f"ListenAddress {FAR}:{PORT}\nHostKey {self.top}/host\nAuthorizedKeysFile {self.top}/user.pub\n"
            "StrictModes no\nUsePAM no\nPidFile none\nSubsystem sftp internal-sftp\n"
        )
        start("sshd", *self.far, "/usr/sbin/sshd", "-D", "-f", self.top / "conf")
        until(is_listening)
        login = {
            "user": "root",
            "host_key": Path("host.pub").read_text(),
            "private_key": Path("user").read_text(),
        }
        return f"sftp://{FAR}:{PORT}{self.top}/store", login

    def folder(self) -> tuple[str, Login]:
        self.sftp()
        Path("share").mkdir()
        options = f"port={PORT},IdentityFile={self.top}/user,UserKnownHostsFile={self.top}/known,StrictHostKeyChecking=accept-new"
        start(
            "sshfs",
            "sshfs",
            "-f",
            "-F",
            "none",
            "-o",
            options,
            f"root@{FAR}:{self.top}/store",
            "share",
        )
        until(Path("share").is_mount)
        return f"{self.top}/share/z", {}

    def borrow(self) -> None:
        """A NAS at the far end lends its disk. Each device looks for that in its own folder."""
        nas: list[Word] = [
            *self.far,
            "env",
            "-C",
            "store",
            self.program,
            "--json",
            "--home",
            self.top / "nas",
        ]
        run(*nas, "init", "--target", "/proc/self/cwd/usb")
        line_with(
            "zoneward.up/1",
            start("nas", *nas, "up", "--api", "off", "--listen", f"{FAR}:{PORT}"),
        )
        invite = line_with(
            "zw1-", start("invite", *nas, "node", "invite", "--name", "laptop")
        )
        code = next(word for word in invite.split('"') if word.startswith("zw1-"))
        subprocess.run(
            [self.program, "-q", "join"],
            input=code,
            text=True,
            check=True,
            capture_output=True,
        )
        line_with(
            "zoneward.up/1",
            start(
                "laptop",
                self.program,
                "--json",
                "up",
                "--api",
                "off",
                "--listen",
                f"{NEAR}:{PORT}",
            ),
        )
        until(
            lambda: json.loads(run(self.program, "--json", "target", "ls"))["targets"][
                0
            ].get("through")
        )

    def init(self, kind: str) -> None:
        if kind == "lent":
            self.borrow()
            return
        url, login = getattr(self, kind)()
        Path("login").write_text(json.dumps(login))
        run(
            self.program,
            "init",
            "--target",
            url,
            *(["--credentials-file", "login"] if login else []),
        )

    def measure(self, column: int, *words: Word) -> None:
        """Prints the time of a command, its bytes on the line, and the most of them in two seconds."""
        counts = [(time.monotonic(), counted(column))]
        with subprocess.Popen([self.program, "-q", *words]) as command:
            while command.poll() is None:
                time.sleep(0.2)
                counts.append((time.monotonic(), counted(column)))
        peak = max(
            late - early
            for i, (begin, early) in enumerate(counts)
            for end, late in counts[i : i + 12]
            if end - begin < 2.1
        )
        seconds = counts[-1][0] - counts[0][0]
        mib = (counts[-1][1] - counts[0][1]) / 2**20
        print(
            f"{words[0]}: exit {command.returncode}, {seconds:.0f} s, {mib:.1f} MiB, at most {peak >> 10} KiB in 2 s",
            flush=True,
        )
        if command.returncode:
            sys.exit(1)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=lambda text: Path(text).resolve())
    parser.add_argument(
        "kind", choices=["folder", "server", "s3", "webdav", "sftp", "rclone", "lent"]
    )
    parser.add_argument("by", choices=["line", "limit"])
    parser.add_argument("--mib", type=int, default=9)
    parser.add_argument("--kbit", type=int, default=250)
    parser.add_argument("--queue-ms", type=int, default=1000)
    args = parser.parse_args()
    if os.getpid() != 1:
        with tempfile.TemporaryDirectory() as top:
            apart = [
                "unshare",
                "--net",
                "--pid",
                "--mount-proc",
                "--kill-child",
                sys.executable,
                *sys.argv,
            ]
            sys.exit(subprocess.call(apart, env={**os.environ, "TMPDIR": top}))
    os.umask(0o077)
    os.chdir(tempfile.gettempdir())
    house = House(args.program)
    os.environ.update(
        ZONEWARD_HOME=f"{house.top}/home",
        XDG_STATE_HOME=f"{house.top}/state",
        ZONEWARD_NO_DISCOVERY="true",
    )
    os.environ["ZONEWARD_PASSPHRASE"] = "a passphrase for the line"
    house.init(args.kind)
    film = os.urandom(args.mib << 20)
    Path("films").mkdir()
    Path("films/film").write_bytes(film)
    if args.by == "line":
        house.slow_down(args.kbit, args.queue_ms)
    else:
        rate = str(args.kbit * 125)
        run(
            args.program,
            "schedule",
            "limit",
            "--window",
            "00:00-24:00",
            "--upload",
            rate,
            "--download",
            rate,
        )
    house.measure(8, "backup", house.top / "films")
    house.measure(0, "restore", "latest", "--to", "out")
    if next(Path("out").rglob("film")).read_bytes() != film:
        sys.exit("the restored file differs")


if __name__ == "__main__":
    main()
