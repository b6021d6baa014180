#!/usr/bin/env python3
"""Follows the README, the tutorial and the install page as a reader does, in containers with systemd.

Each block marked `sh` is typed into a terminal as it stands, and must end with 0. The answers that a page shows must be on
the screen. Cargo builds nothing here: PROGRAM stands for what it would build. Needs root, Docker and
mmdebstrap.
"""

import argparse
import os
import re
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from house import House, Terminal, disk, run
from pages import TOP, Block, Failed, blocks, check_same_commands

MAIL_HOST = "smtp.home.example"
TRANSLATED = [
    "README",
    "docs/getting-started/tutorial",
    "docs/recovery/disaster",
    "docs/recovery/ransomware",
    "docs/getting-started/home-server",
    "docs/getting-started/install",
    "docs/everyday/backup",
    "docs/everyday/restore",
    "docs/everyday/nodes",
    "docs/targets/targets",
    "docs/targets/cloud",
    "docs/everyday/retention",
    "docs/everyday/notifications",
    "docs/sources/other-computers",
    "docs/targets/drives",
    "docs/getting-started/questions",
]


class Reader:
    """Somebody who goes through the blocks of a page, from the first to the last."""

    def __init__(self, page: str, house: House) -> None:
        self.left = blocks(page)
        self.page, self.house, self.work = page, house, house.work
        self.seen: list[str] = []
        self.begun = time.monotonic()

    def next(self, holds: str) -> Block:
        """The next block. It must hold these words, so that a changed page is not followed blindly."""
        if not self.left or holds not in self.left[0].script:
            place = self.left[0].place if self.left else f"the end of {self.page}"
            raise Failed(f"{place}: {__file__} expects a block with `{holds}` here")
        return self.left.pop(0)

    def end(self, block: Block, computer: str, terminal: Terminal, check: bool = True) -> str:
        code = terminal.end()
        self.seen.append(
            f"--- {block.place} on {computer}, {time.monotonic() - self.begun:.0f} s\n{block.script}---\n{terminal.screen()}"
        )
        if code:
            raise Failed(f"{block.place} ended with {code} on {computer}")
        if check:
            block.check_answer(terminal.screen())
        return terminal.screen()

    def type(self, holds: str, *computers: str) -> str:
        """Types the next block on these computers. The page shows the answer of the first one."""
        block = self.next(holds)
        ends = [self.end(block, c, self.house.terminal(c, block.script), c == computers[0]) for c in computers]
        return ends[0]

    def let_in(self, invite: Block, join: Block, computer: str, first: bool) -> None:
        """Carries the code from the terminal of the NAS to that of another computer."""
        script = invite.script if first else invite.commands()[-1].replace("laptop", computer)
        inviting = self.house.terminal("nas", script)
        self.house.answers["code"] = inviting.wait_for(r"(?m)^zw1-\S+(?=\n)")
        joining = self.house.terminal(computer, join.script)
        joining.wait_for("zw1-")
        self.end(invite, "nas", inviting, first)
        self.end(join, computer, joining, first)

    def expect(self, computer: str, what: str, script: str) -> None:
        try:
            self.house.root(computer, script)
        except Failed as e:
            raise Failed(f"{self.page}: it is not so that {what}: {e}") from None

    def three_computers(self, package: Path) -> None:
        """The NAS has a disk. The mail server shares its address, and all computers trust its certificate."""
        work = self.work
        self.house.add("nas", [package], *disk("/mnt/usb"), "--network-alias", MAIL_HOST)
        self.house.add("laptop", [package])
        self.house.add("desktop", [package])
        self.house.root("laptop", "runuser -u ann -- sh -c 'echo Chapter 1 >/home/ann/thesis.txt'")

        request = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={MAIL_HOST}"
        request += f" -addext subjectAltName=DNS:{MAIL_HOST} -addext basicConstraints=CA:FALSE"
        run(*request.split(), "-keyout", work / "key.pem", "-out", work / "cert.pem")
        for computer in ("nas", "laptop", "desktop"):
            self.house.call("put", computer, work / "cert.pem", "/root/")
            self.house.root(computer, "cat /root/cert.pem >>/etc/ssl/certs/ca-certificates.crt")
        server = [sys.executable, str(TOP / "nodes/tests/cluster/notices/mail_server.py"), str(work), "0.0.0.0"]
        command = ["nsenter", "--net", "--target", self.house.pid("nas"), *server]
        process = self.house.stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
        self.house.stack.callback(process.kill)
        if not process.stdout or not process.stdout.readline():
            raise Failed("the mail server does not start")

    def expect_mail(self) -> None:
        mails = self.work / "mails"
        if not mails.exists() or "ann@home.example" not in mails.read_text():
            raise Failed(f"{self.page}: no mail came for Ann")


def readme(reader: Reader, program: Path, _packages: Path) -> None:
    # The first two blocks are typed in the checkout, on the computer that builds.
    home, checkout = reader.work / "home", reader.work / "checkout"
    (home / ".cargo/bin").mkdir(parents=True)
    (home / ".cargo/bin/zoneward").symlink_to(program)
    checkout.mkdir()
    for entry in TOP.glob("*"):
        if entry.suffix != ".deb" and entry.name != "SHA256SUMS":
            (checkout / entry.name).symlink_to(entry)
    settings = [f"HOME={home}", f"TMPDIR={reader.work}", f"PATH={home}/.cargo/bin:{os.environ['PATH']}", "LC_ALL=C"]
    for block in (reader.next("cargo run"), reader.next("cargo install")):
        lines = (re.sub(r"^cargo run .* -- ", "zoneward ", line) for line in block.commands())
        script = "\n".join(line for line in lines if not line.startswith("cargo "))
        screen = run("env", f"--chdir={checkout}", *settings, "bash", "-ec", script)
        # Chance decides which device of the trial does what.
        block.answer, screen = (re.sub(r"nas|desktop|laptop", "device", text) for text in (block.answer, screen))
        block.check_answer(screen)

    reader.three_computers(next(checkout.glob("*.deb")))
    invite, join = reader.next("init"), reader.next("join")
    reader.let_in(invite, join, "laptop", first=True)
    reader.let_in(invite, join, "desktop", first=False)
    reader.expect_mail()
    reader.house.root("laptop", "rm /home/ann/thesis.txt")
    reader.type("restore", "laptop")
    reader.expect("laptop", "Ann has the thesis back", "runuser -u ann grep Chapter /home/ann/thesis.txt")


def tutorial(reader: Reader, _program: Path, packages: Path) -> None:
    house = reader.house
    reader.three_computers(next(packages.glob("*.deb")))
    reader.type("apt install", "nas", "laptop", "desktop")
    house.prints_kit_of = "nas"
    reader.type("init", "nas")
    reader.type("recovery-kit", "nas")
    reader.expect("nas", "the kit is deleted", "test ! -e /var/lib/zoneward/recovery-kit.html")
    reader.type("backup", "nas")
    invite, join = reader.next("invite"), reader.next("join")
    reader.let_in(invite, join, "laptop", first=True)
    reader.let_in(invite, join, "desktop", first=False)
    reader.type("notify add", "nas")
    reader.expect_mail()
    reader.type("status", "nas")
    reader.type("backup", "laptop")
    reader.type("restore", "laptop")

    # The drill has nothing but the disk and the words: the zone's other computers are off.
    for computer in ("laptop", "desktop"):
        house.root(computer, "systemctl stop zoneward")
    stored = "cd /mnt/usb; find . -type f -print0 | sort -z | xargs -0 sha256sum"
    house.root("nas", "systemctl stop zoneward")
    before = house.root("nas", stored)
    reader.type("recover", "nas")
    if house.root("nas", stored) != before:
        raise Failed(f"{reader.page}: the drill changed the disk")
    files = "find . -type f -print0 | sort -z | xargs -0 sha256sum"
    if house.root("nas", f"cd /root/drill/files/home/ann; {files}") != house.root("laptop", f"cd /home/ann; {files}"):
        raise Failed(f"{reader.page}: the drill did not bring the laptop's files back")
    for computer in ("nas", "laptop", "desktop"):
        house.root(computer, "systemctl start zoneward")
    reader.type("check", "nas")


def install(reader: Reader, _program: Path, packages: Path) -> None:
    reader.house.add("nas", sorted(packages.iterdir()))
    reader.type("apt install", "nas")
    reader.type("init", "nas")
    # The zone of the user runs, and then the system's.
    reader.type("mv", "nas")
    reader.expect("nas", "the service has the zone", "systemctl is-active zoneward; zoneward status")
    reader.type("zoneward-target", "nas")
    reader.type("apt install", "nas")
    reader.type("purge", "nas")
    reader.expect("nas", "the zone stays", "test ! -e /usr/bin/zoneward -a -e /var/lib/zoneward/zone.redb")
    reader.type("install.sh", "nas")
    reader.expect("nas", "the tarball goes on with the zone", "systemctl is-active zoneward; zoneward status")
    reader.type("--uninstall", "nas")
    reader.expect("nas", "the program is gone", "test ! -e /usr/local/bin/zoneward")


STORIES = {"README.md": readme, "docs/getting-started/tutorial.md": tutorial, "docs/getting-started/tutorial.zh.md": tutorial, "docs/getting-started/install.md": install}


def follow(page: str, program: Path, packages: Path, show: bool) -> bool:
    with ExitStack() as stack:
        reader = Reader(page, House(Path(page).stem.lower(), "zh_CN.UTF-8" if ".zh." in page else "C.UTF-8", stack))
        try:
            STORIES[page](reader, program, packages)
            if reader.left:
                raise Failed(f"{reader.left[0].place}: {__file__} does not type this block yet")
        except Failed as e:
            print(*reader.seen, f"FAILED: {e}", sep="\n", flush=True)
            return False
    took = time.monotonic() - reader.begun
    print(*(reader.seen if show else []), f"{page}: {len(blocks(page))} blocks, {took:.0f} s", sep="\n", flush=True)
    return True


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, metavar="PROGRAM")
    parser.add_argument("--page", action="append", choices=STORIES, help="only this page")
    parser.add_argument("--show", action="store_true", help="print every screen")
    given = parser.parse_args()
    program = given.program.resolve(strict=True)
    # The default, xz, takes half a minute for each package.
    os.environ["DPKG_DEB_COMPRESSOR_TYPE"] = "zstd"
    os.environ["DPKG_DEB_COMPRESSOR_LEVEL"] = "1"
    for page in TRANSLATED:
        check_same_commands(f"{page}.md", f"{page}.zh.md")
    with tempfile.TemporaryDirectory() as packages, ThreadPoolExecutor() as pool:
        run(TOP / "deploy/package/deb.sh", program, packages)
        run(TOP / "deploy/package/tarball.sh", program, packages)
        well = list(pool.map(lambda page: follow(page, program, Path(packages), given.show), given.page or STORIES))
    print(f"pages: {well.count(True)} passed, {well.count(False)} failed")
    return 0 if all(well) else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Failed as failure:
        sys.exit(f"FAILED: {failure}")
