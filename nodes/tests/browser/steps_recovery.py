"""The page that `zoneward recover` serves while it works."""

import math
import re
import shutil
import socket
import subprocess

from browser import Browser
from servers import fetch
from steps_files import with_server
from waiting import Failed, wait
from zone import Device, OnTerminal, Zone


def test_31_the_important_source_is_readable_before_the_other_ends(zone: Zone, browser: Browser) -> None:
    nas, line = with_server(zone)
    will, film = zone.write("papers/will.pdf", 200_000), zone.write("films/summer.mkv", 64 << 20)
    stored = {file: file.read_bytes() for file in (will, film)}
    for file, priority in ((film, "5"), (will, "17")):
        nas.run("source", "add", file.parent, "--priority", priority)
    nas.run("backup")
    url = nas.run("target", "ls")["targets"][0]["url"]
    nas.stop()
    shutil.rmtree(zone.files)

    words = re.findall(r"<li><span>\d+</span>(\w+)</li>", (nas.home / "recovery-kit.html").read_text())[:24]
    new, other, line.quick = Device(zone, "new"), Device(zone, "other"), 8 << 20
    for device in (new, other):
        device.environment["ZONEWARD_PASSPHRASE"] = " ".join(words)
    taken = zone.stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1]
    place = ("--target", url, "--credentials-file", zone.folder / "credentials")
    recover = OnTerminal(new, "recover", *place, "--in-place", "--api", f"127.0.0.1:{taken}")

    def links() -> list[str]:
        if recover.process.poll() is not None:
            raise Failed(recover.end())
        return re.findall(r"http://\S+/login\?code=\S+", recover.text())

    [link] = wait("the link", links)
    base = link.split("login")[0]
    rows = subprocess.check_output(["ss", "-Hltnp"], text=True).splitlines()
    [listens] = [row.split()[3] for row in rows if f"pid={recover.process.pid}," in row]
    assert base == f"http://{listens}/" and listens.startswith("127.0.0.1:") and listens != f"127.0.0.1:{taken}"
    assert fetch(base + "recovery").headers["location"] == "./login"
    assert fetch(link, {"Host": "other.test"}).status == 421
    assert fetch(base + "login", {}, "POST", f"secret={link.split('=')[1]}".encode()).status == 403

    browser.open(link)
    browser.press("Sign in", "main")
    browser.see(re.compile(r"papers\s+Priority 17.*\s+Ready to use\s+.*films\s+Priority 5.*\s+Being restored"), "table")
    assert will.read_bytes() == stored[will] and recover.process.poll() is None
    browser.see("1 of 2 sources restored", "h1")

    browser.forget_cookies()
    browser.open(link)
    browser.see("already used")
    browser.open(wait("a second link", lambda: links()[1:])[0])
    browser.press("Sign in", "main")
    browser.arrive("recovery")
    # Every address leads to the progress.
    browser.open(base + "setup")
    browser.see("read-only until the recovery is finished")
    figures = browser.see(re.compile(r".* of 64\.0 MiB.*"), ".running")
    browser.see_no(figures, ".running")

    line.quick = math.inf
    browser.see("Your files were restored", "h1")
    assert "the zone is working normally again" in recover.end()
    assert film.read_bytes() == stored[film]

    # An address that cannot be served costs only the page.
    again = ("recover", *place, "--to", zone.folder / "back", "--only", will, "--api", "nowhere")
    assert "continues without its progress page" in OnTerminal(other, *again).end()
