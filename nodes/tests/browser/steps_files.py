"""Finding files, getting them back, and watching a zone repair itself."""

import json
import math
import os
import re
import shlex
import shutil
import socket
import threading
import time
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote

from browser import ENTER, SPACE, Browser
from servers import free_port
from stopwatch import within
from waiting import wait
from zone import Device, Zone


class Line:
    """The way to a target server. Once the `quick` bytes are used up, it carries half a MiB a second."""

    def __init__(self, zone: Zone, port: int) -> None:
        self.quick = math.inf
        listener = zone.stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.port = listener.getsockname()[1]
        threading.Thread(target=self.accept, args=(listener, port), daemon=True).start()

    def accept(self, listener: socket.socket, port: int) -> None:
        turn = threading.Lock()
        with suppress(OSError):
            while True:
                ends = listener.accept()[0], socket.create_connection(("127.0.0.1", port))
                for way in (ends, ends[::-1]):
                    threading.Thread(target=self.carry, args=(*way, turn), daemon=True).start()

    def carry(self, source: socket.socket, sink: socket.socket, turn: threading.Lock) -> None:
        with suppress(OSError), source:
            while data := source.recv(1 << 16):
                with turn:
                    self.quick -= len(data)
                    time.sleep(len(data) / (1 << 19) if self.quick < 0 else 0)
                sink.sendall(data)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)


def with_server(zone: Zone) -> tuple[Device, Line]:
    """A running zone whose only target is a server behind a line."""
    nas, data, port = zone.first, zone.folder / "server", free_port()
    credentials = zone.folder / "credentials"
    credentials.touch(0o600)
    token = nas.run("target", "token", "add", "--data", data, "--account", "ann")["token"]
    credentials.write_text(json.dumps({"token": token}))
    url = nas.begin("target", "serve", "--data", data, "--listen", f"127.0.0.1:{port}", "--host", "127.0.0.1").first()
    line = Line(zone, port)
    nas.run("init", "--target", url["url"].replace(f":{port}", f":{line.port}"), "--credentials-file", credentials)
    nas.up()
    return nas, line


def folder_page(folder: Path) -> str:
    return f"files?at={quote(str(folder))}"


def test_22_23_24_a_search_leads_to_folders_and_to_each_version(zone: Zone, browser: Browser) -> None:
    nas, documents = zone.start(), zone.files / "Documents"
    nas.sign_in(browser, "files")
    browser.see("Nothing is backed up yet")
    draft = zone.write("Documents/Draft of a letter.txt", "Dear Bo")
    zone.write("Documents/study/2026/spring/notes.txt", "notes")
    thesis = zone.write("Documents/study/2026/spring/Thesis.odt", "one")
    nas.run("backup", documents)
    browser.see(str(documents), "table")
    draft.unlink()
    for content in ("and two", "and now three"):
        thesis.write_text(content)
        nas.run("backup")

    # Folders need no target.
    zone.target.rename(zone.folder / "drawer")
    browser.press(str(documents))
    browser.press("study/2026/spring")
    browser.see(re.compile(r"Thesis\.odt\s+13 B\s+Today, \d\d:\d\d\s+3\s"), "table")
    within(23, 0.3, "a folder opens, in a small backup")
    browser.press("Earlier")
    browser.see(re.compile(r"Thesis\.odt\s+7 B"), "table")
    browser.press("Documents", "nav.crumbs")
    browser.press("Show deleted files")
    browser.see("Draft of a letter.txt", "tr.gone")
    browser.fill("q", "THÈSIS" + ENTER)
    browser.see("1 name matches")
    within(22, 2, "a search, in a small backup")
    browser.see(str(thesis.parent), "table")
    browser.press("Thesis.odt")
    browser.see("Thesis.odt has 3 versions")
    within(24, 1, "the versions of a file")
    browser.see("This version is unavailable: first is offline")
    (zone.folder / "drawer").rename(zone.target)

    command = nas.begin("versions", thesis)
    command.end()
    assert browser.texts("tbody td:nth-child(3)") == [f"{line['size']} B" for line in reversed(command.lines()[:-1])]
    assert [line["kept"] for line in command.lines()[:-1]] == ["no_end"] * 3
    assert browser.text("table").count("Kept indefinitely") == 3
    browser.press("Download", "tbody tr:last-child")
    assert browser.downloaded("Thesis.odt") == b"one"
    browser.open(nas.url + "files?q=letter")
    browser.press("Download", "tr.gone")
    assert browser.downloaded("Draft of a letter.txt") == b"Dear Bo"


def test_a_large_folder_comes_in_small_pages_with_each_name_once(zone: Zone, browser: Browser) -> None:
    nas, names = zone.start(), [f"二〇二六年夏天的照片 {n:03}.jpg" for n in range(230)]
    for name in names:
        zone.write(f"Photos/{name}", "")
    nas.run("backup", zone.files / "Photos")
    nas.sign_in(browser, folder_page(zone.files / "Photos"))
    browser.press("List view")
    seen: list[str] = []
    while len(seen) < len(names):
        browser.see(names[len(seen)], "tbody tr:first-child")
        assert browser.run("return performance.getEntriesByType('navigation')[0].decodedBodySize") <= 60_000
        seen += browser.texts("tbody th")
        if "Next page" in browser.text():
            browser.press("Next page")
    assert [name.strip() for name in seen] == names


def test_a_stored_page_is_downloaded_and_never_shown(zone: Zone, browser: Browser) -> None:
    nas, page = zone.start(), "<h1>Stored</h1><script>document.title = 'it ran'</script>"
    file = zone.write("Site/<b>页面.html", page)
    nas.run("backup", file.parent)
    nas.sign_in(browser, folder_page(file.parent))
    browser.see("<b>页面.html", "table")
    here = browser.url()
    browser.press("Download")
    saved = wait("the download", lambda: list(browser.downloads.glob("*页面.html")))
    assert saved[0].read_text() == page
    assert browser.url() == here and "Stored" not in browser.text()


def test_25_a_newer_file_stays_and_the_old_one_comes_back_beside_it(zone: Zone, browser: Browser) -> None:
    nas, file = zone.start(), zone.write("Documents/budget.ods", "old")
    odd = zone.write(os.fsdecode(b"Documents/ caf\xe9\n"), "odd")
    file.chmod(0o640)
    os.utime(file, (1e9, 1e9))
    if os.geteuid() == 0:
        for path in (file, zone.files):
            os.chown(path, 1234, 1234)
    stored = file.stat()
    nas.run("backup", file.parent)
    file.write_text("newer")
    nas.sign_in(browser, folder_page(file.parent))
    browser.press("Restore selected")
    browser.see("Nothing is selected")
    browser.press("Choose files")
    browser.tick("caf")
    browser.tab_to("budget.ods")
    browser.keys(SPACE)
    browser.tab_to("Restore selected")
    browser.keys(ENTER)
    browser.see("Restore 2 files")
    suggested = Path(browser.value("New folder"))
    browser.fill("New folder", str(file.parent) + ENTER)
    browser.see("must be new", ".fault")
    browser.fill("New folder", str(suggested) + ENTER)
    browser.see("Your files were restored")
    within(25, 10, "a file is restored")
    back = suggested / file.name
    assert (file.read_text(), back.read_text(), (suggested / odd.name).read_text()) == ("newer", "old", "odd")
    assert (back.stat().st_mode, back.stat().st_uid, back.stat().st_mtime) == (stored.st_mode, stored.st_uid, 1e9)
    assert suggested.parent == zone.files and suggested.stat().st_uid == zone.files.stat().st_uid


def test_26_31_a_restore_outlives_its_page_and_a_restart_and_brings_the_important_first(
    zone: Zone, browser: Browser
) -> None:
    nas, line = with_server(zone)
    important = zone.write("papers/will.pdf", 200_000)
    films = [zone.write(f"films/{n}.mkv", 16 << 20) for n in range(6)]
    for folder, priority in ((films[0].parent, "5"), (important.parent, "17")):
        nas.run("source", "add", folder, "--priority", priority)
    nas.run("backup")
    line.quick = 24 << 20
    nas.sign_in(browser, folder_page(zone.files))
    browser.press("Restore the whole folder")
    to = Path(browser.value("New folder")) / zone.files.name
    browser.press("Start the restore")
    browser.see("You can close this page")
    browser.see(re.compile(r"left[\s\S]*of 96\.2 MiB · .*/s"), ".running")
    page = browser.url()

    def percent() -> int:
        return int(browser.run("return document.querySelector('progress')?.value ?? 0"))

    before = wait("the first percent", percent)
    assert (to / "papers/will.pdf").read_bytes() == important.read_bytes()
    browser.open(nas.url + "setup")
    browser.see("Files are being restored", "header")
    browser.open("about:blank")
    line.quick = 8 << 20
    wait("more bytes", lambda: (r := nas.api("restores")["items"][0])["done_bytes"] * 100 // r["total_bytes"] > before)
    browser.open(page)
    further = wait("the page", percent)
    within(26, 2, "the page of a restore opens again")
    assert further > before
    line.quick = 8 << 20
    nas.stop()
    nas.up()
    browser.open(page)
    assert percent() >= further

    browser.press("Stop")
    browser.see(re.compile("The restore (is stopping|was stopped)"))
    line.quick = 16 << 20
    browser.see("The restore was stopped")
    line.quick = math.inf
    browser.press("Restore the rest")
    browser.see("Your files were restored")
    assert all((to / "films" / film.name).read_bytes() == film.read_bytes() for film in films)


def test_35_a_wrong_byte_lowers_the_level_until_the_zone_has_repaired_it(zone: Zone, browser: Browser) -> None:
    office = zone.other_disk() / "office"
    nas = zone.start()
    nas.run("target", "add", office, "--name", "office", "--domain", "office")
    (nas.home / "recovery-kit.html").unlink()
    photo = zone.write("Photos/lake.jpg", 6 << 20)
    nas.run("backup", photo.parent, "--copies", "2")
    nas.sign_in(browser)
    browser.see("Your files are safe", "h1")
    browser.see("Marked as off-site by you (not verified): office", "#heading")
    browser.press("Recovery", "nav")
    browser.see("No damaged copies have been found")

    def level() -> int:
        return int(re.findall(r"rating (\d)", browser.run("return document.querySelector('#zone').textContent"))[0])

    wait("the best level", lambda: level() == 1)
    for parity in office.rglob("*.zwp"):
        parity.unlink()
    with max(office.rglob("*.zws"), key=lambda file: file.stat().st_size).open("r+b") as sector:
        wrong = os.pread(sector.fileno(), 1, 3 << 20)[0] ^ 1
        os.pwrite(sector.fileno(), bytes([wrong]), 3 << 20)
    zone.slow("32KiB")
    found = nas.run("check", "--read-data", codes=(5,))
    assert {f["target"] for f in found["findings"] if f["damage"] and f["sector"]} == {"office"}, found
    assert [file["path"] for file in found["files"]] == [str(photo)], found
    browser.see("Damaged copies are being replaced")
    browser.see("Replacing a damaged copy · office", ".running")
    wait("a worse level", lambda: level() > 1)
    zone.slow(None)
    browser.see("No damaged copies have been found")
    wait("the best level again", lambda: level() == 1)
    nas.run("check", "--read-data")


def test_the_printed_steps_recover_the_zone_and_no_page_has_the_words(zone: Zone, browser: Browser) -> None:
    nas, letter = zone.start(), zone.write("Documents/letter.txt", "Dear Bo")
    nas.run("backup", letter.parent)
    kit = nas.home / "recovery-kit.html"
    words = re.findall(r"<li><span>\d+</span>(\w+)</li>", kit.read_text())[:24]
    nas.sign_in(browser, "recovery#kit")
    browser.see("The recovery kit is still on this node")
    shown = browser.text()
    kit.unlink()
    browser.see("Make sure that your printed kit works", "#kit")
    nas.run("rollback", "1", "--apply")
    browser.see("zoneward rollback --release", "#rollback")
    browser.press("Print the steps")
    browser.see("This page contains no secrets")
    shown += browser.text() + json.dumps(nas.api("recovery"))
    assert not re.search(r"\W+".join(words[:3]), shown) and str(nas.home) not in shown

    first, _, files, _ = (shlex.split(line)[1:] for line in browser.texts(".command code"))
    head = browser.text("p.hush code").split()
    nas.stop()
    shutil.rmtree(letter.parent)
    new = Device(zone, "new")
    new.environment["ZONEWARD_PASSPHRASE"] = " ".join(words)
    new.run(*first, *head)
    new.run(*files)
    assert letter.read_text() == "Dear Bo"
