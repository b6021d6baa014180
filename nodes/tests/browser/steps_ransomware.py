"""The day after ransomware, from the notice to the good files. The steps ruin only files that they made."""

import io
import random
import re
import shutil
import subprocess
import zipfile
from pathlib import Path

from browser import Browser
from first_day import Day
from photos import encoded, landscape
from servers import free_port
from steps_photos import see_photo
from waiting import wait
from zone import Device, Zone


def content(folder: Path) -> dict[str, bytes]:
    return {str(file.relative_to(folder)): file.read_bytes() for file in folder.rglob("*") if file.is_file()}


class Papers:
    """A folder of photos and letters. `good` is what it should hold."""

    def __init__(self, zone: Zone) -> None:
        self.zone = zone
        self.folder = zone.files / "Papers"
        self.good: dict[str, bytes] = {}
        for n in range(12):
            self.save(f"holiday/{n}.jpg", encoded(landscape(n)))
            self.save(f"letters/{n}.txt", f"Dear number {n}, all is well.\n".encode() * 90)

    def save(self, name: str, data: bytes) -> None:
        self.good[name] = data
        self.zone.write(f"Papers/{name}", data)

    def ruin(self, name: str, ending: str = "") -> None:
        file = self.folder / name
        file.write_bytes(random.randbytes(file.stat().st_size))
        file.rename(f"{file}{ending}")

    def bad_night(self) -> None:
        """Ten files are ruined, while good work goes on."""
        for n in range(5):
            self.ruin(f"holiday/{n}.jpg", ".locked")
            self.ruin(f"letters/{n}.txt")
        self.save("letters/11.txt", b"Dear number 11, this was written afterwards.\n" * 90)


def until_the_notice(zone: Zone) -> Papers:
    """A daemon would send it only two minutes after its start, so it is started afterwards."""
    nas = zone.init()
    inbox = zone.write("inbox", "")
    nas.run("notify", "add", "command", "/usr/bin/tee", "--", "-a", inbox)
    papers = Papers(zone)
    nas.run("backup", papers.folder)
    papers.bad_night()
    nas.run("backup")
    wait("the notice", lambda: "look encrypted or damaged" in inbox.read_text())
    nas.up()
    return papers


def test_on_the_living_device_two_buttons_undo_it(zone: Zone, browser: Browser) -> None:
    papers = until_the_notice(zone)
    nas = zone.first
    # No backup has these changes.
    papers.ruin("holiday/5.jpg", ".locked")
    papers.save("holiday/new.jpg", encoded(landscape(99)))
    papers.save("holiday/unknown.jpg", random.randbytes(9000))
    day = Day(None)
    day.steps += 1
    browser.open(nas.run("ui")["link"])
    day.use(browser, "Sign in")
    browser.see("look encrypted or damaged", "#to-do")
    day.use(browser, "View affected files")
    day.see(browser, "11 files in Papers look encrypted or damaged")
    browser.see("The last known good state is", "#heading")
    browser.see(re.compile(r"1 file could not be checked.*unknown\.jpg", re.DOTALL))
    see_photo(browser, ".ruined img", landscape(0))
    # While it is there, the undo is incomplete and the alarm stays.
    (papers.folder / "holiday/unknown.jpg").unlink()
    del papers.good["holiday/unknown.jpg"]
    day.use(browser, "Undo the damage")
    day.see(browser, "11 good files were restored")
    assert content(papers.folder) == papers.good
    day.told("from the notice to the good files, on the living device")

    browser.see("The alarm was cleared")
    kept = Path(browser.text("#job .name"))
    assert not kept.is_relative_to(papers.folder) and len(list(kept.rglob("*.locked"))) == 6
    browser.press("Back up now")
    wait("the next backup", lambda: nas.api("files")["on"]["seq"] == 3)
    assert nas.api("alarms")["items"] == nas.api("files")["alarms"] == []
    browser.open(f"{nas.url}files?at={papers.folder}&on=2")
    browser.see("had encrypted or damaged files at this time")


def test_after_a_wipe_the_assistant_asks_and_undoes_it(zone: Zone, browser: Browser) -> None:
    papers = until_the_notice(zone)
    nas = zone.first
    words = re.findall(r"<li><span>\d+</span>(\w+)</li>", (nas.home / "recovery-kit.html").read_text())[:24]
    nas.kill()
    shutil.rmtree(nas.home)
    shutil.rmtree(papers.folder)
    new = Device(zone, "new")
    del new.environment["ZONEWARD_PASSPHRASE"]
    day = Day(None)
    day.steps += 1
    browser.open(new.begin("assistant").first()["link"])
    day.use(browser, "I have lost all")
    day.use(browser, "They are in another folder")
    day.see(browser, "Enter the 24 recovery words")
    day.use(browser, "Folder or credentials code", str(zone.target))
    day.use(browser, "The 24 recovery words", " ".join(words))
    day.use(browser, "Find my backups")
    day.see(browser, "Found your backups")
    browser.see("look encrypted or damaged")
    day.use(browser, "Restore the files")
    day.see(browser, "but some are encrypted or damaged")
    day.use(browser, "Continue")
    day.see(browser, "Items not yet restored")
    day.use(browser, "Undo the damage")
    day.see(browser, "This step is finished")
    assert content(papers.folder) == papers.good
    day.told("from the notice to the good files, after a wipe")

    browser.press("Continue")
    browser.see("10 good files were restored")
    assert "Undo the damage" not in browser.text()
    new.up()
    assert new.api("alarms")["items"] == []


def test_another_computers_files_come_as_a_zip(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    laptop = zone.add("laptop")
    papers = Papers(zone)
    laptop.run("backup", papers.folder)
    papers.bad_night()
    laptop.run("backup")
    nas.sign_in(browser, "safety")
    browser.press("View affected files")
    browser.see("In the console of laptop")
    see_photo(browser, ".ruined img", landscape(0))
    browser.press("Download as ZIP")
    archive = zipfile.ZipFile(io.BytesIO(browser.downloaded("Papers.zip")))
    files = {it.filename.removeprefix("Papers/"): archive.read(it) for it in archive.infolist() if not it.is_dir()}
    assert len(files) == 10 and files.items() <= papers.good.items()
    folder = Path(browser.value("New folder"))
    browser.press("Save to this folder")
    browser.see("10 good files were saved to", "h1")
    assert content(folder) == files

    archive.extractall(zone.files)
    for remains in papers.folder.rglob("*.locked"):
        remains.unlink()
    laptop.run("backup")
    wait("the news", lambda: nas.api("files")["on"]["seq"] == 3)
    browser.press("Scan again")
    browser.press("Clear the alarm")
    browser.see("The alarm was cleared")


def test_a_sudden_change_leads_to_the_last_good_backup_and_is_answered(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    for year in (2025, 2026):
        for n in range(30):
            zone.write(f"Lists/{n}.txt", f"list {n} of {year}\n" * (year - 2000))
        nas.run("backup", zone.files / "Lists")
    nas.sign_in(browser, f"files/versions?of={zone.files}/Lists/0.txt")
    browser.see("Newer than the last known good state", "tbody tr:first-child")
    browser.press("Preview")
    browser.see("list 0 of 2026")
    browser.open(f"{nas.url}restores/new?path={zone.files}/Lists")
    browser.see("changed at once")
    browser.press("Start the restore")
    browser.see("Your files were restored", "h1")
    browser.press("See what happened")
    browser.see("Most of Lists changed at once", "h1")
    browser.press("Restore the whole folder")
    browser.press("Restore in place")
    browser.see("They are in their original location")
    assert "2025" in (zone.files / "Lists/0.txt").read_text() and "changed at once" not in browser.text()
    browser.open(nas.url)
    browser.press("See what happened")
    browser.press("That was me")
    browser.arrive(nas.url)
    assert "at once" not in browser.text()


def test_a_shrunk_database_leads_to_its_last_good_backup(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    port = str(free_port())
    serve = ["redis-server", "--bind", "127.0.0.1", "--port", port, "--repl-diskless-sync-delay", "0"]
    server = zone.stack.enter_context(subprocess.Popen(serve, cwd=zone.files, stdout=subprocess.DEVNULL))
    zone.stack.callback(server.kill)

    def redis(*words: str) -> bytes:
        return subprocess.run(["redis-cli", "-p", port, *words], capture_output=True, check=False).stdout

    wait("Redis", lambda: b"PONG" in redis("ping"))
    redis("eval", "for n = 1, 20000 do redis.call('set', n, n) end", "0")
    nas.run("source", "add", "redis://shop", "--from", f"127.0.0.1:{port}", "--auto-drill=no")
    nas.run("backup")
    redis("eval", "for n = 1, 19000 do redis.call('del', n) end", "0")
    nas.run("backup")
    nas.sign_in(browser, f"sources/{nas.api('alarms')['items'][0]['source']}/load?on=2")
    browser.see("redis://shop changed at once")
    browser.press("Start a test instance")
    browser.see("A test instance of", "h1")
    browser.press("Stop and remove the instance")
    browser.see("was removed", "h1")
    browser.press("See what happened")
    browser.press("Open the last good checkpoint")
    browser.press("Restore the data")
    browser.see("Restored the data", "h1")
    assert int(redis("-n", "15", "dbsize")) == 20000 and "at once" not in browser.text()


def test_ruin_in_the_last_moments_is_told_and_undone(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    papers = Papers(zone)
    nas.run("source", "add", papers.folder, "--continuous")
    nas.run("backup")
    papers.save("holiday/0.jpg", encoded(landscape(50)))
    versions = f"files/versions?of={papers.folder}/holiday/0.jpg&moments=true"
    wait("the moment", lambda: nas.api(versions)["versions"] == 2)
    papers.bad_night()
    wait("the warning", lambda: nas.api(f"files?at={papers.folder}&on=latest")["alarms"])
    nas.sign_in(browser, f"restores/new?path={papers.folder}&on=latest")
    browser.press("View affected files")
    see_photo(browser, ".ruined img", landscape(50))
    browser.press("Undo the damage")
    browser.see("10 good files were restored", "h1")
    assert content(papers.folder) == papers.good


def test_a_takeover_offers_both_versions(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    attic = zone.add("attic")
    zone.add("desk")
    wait("three votes", lambda: all(node["voter"] for node in nas.api("nodes")["items"]))
    papers = Papers(zone)
    before = content(papers.folder)
    mirror = zone.files / "mirror"
    attic.run("backup", papers.folder)
    source = wait("the source", lambda: nas.api("sources")["items"])[0]["id"]
    nas.sign_in(browser, f"sources/{source}/mirrors")
    browser.fill("A new or empty folder", str(mirror))
    browser.press("Add this mirror")
    browser.press("Show the mirrors")
    browser.see("Up to date")
    papers.bad_night()
    attic.run("backup")
    wait("the mirror", (mirror / "holiday/0.jpg.locked").exists)
    attic.kill()
    wait("the loss", lambda: not all(node["up"] for node in nas.api("nodes")["items"]))
    browser.press("Prepare the takeover")
    browser.see("Take over with the newest files")
    browser.press("Take over with the last good files")
    browser.see("is live on this node", "h1")
    assert content(mirror) == before
