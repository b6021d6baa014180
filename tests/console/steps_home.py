"""Home, Safety and Activity follow the zone."""

import os
import re
import subprocess

from browser import Browser
from waiting import Failed, wait
from zone import Zone


def percent(browser: Browser) -> int:
    return int(browser.run("return document.querySelector('progress')?.value ?? 0"))


def test_first_backup_from_home(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    nas.sign_in(browser)
    browser.see("Nothing is backed up yet", "h1")
    browser.see("Choose a folder", "#heading")
    nas.run("source", "add", zone.write("photos/a.jpg", 1000).parent)
    browser.press("Back up now", "#heading")
    headline = browser.see("One broken disk would lose important files", "h1")
    browser.see("photos", "#sources")
    browser.see("Today", "#figures")
    status = subprocess.run([zone.program, "status"], env=nas.environment, capture_output=True, text=True, check=True)
    if status.stdout.splitlines()[0] != headline:
        raise Failed(f"status does not begin with {headline!r}: {status.stdout}")
    browser.press("Level", "#heading")
    browser.see("now", "[aria-current=step]")


def test_a_thing_to_do_is_put_off(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    nas.sign_in(browser)
    browser.see("recovery kit", "#to-do")
    browser.click("button[value^=kit-in-home]")
    browser.see("1 more thing", "#to-do")
    browser.see_no("recovery kit", "#to-do")
    browser.press("1 more thing")
    browser.see("recovery kit", "#alarms")


def test_figures_move_and_a_backup_is_stopped(zone: Zone, browser: Browser) -> None:
    """Check 20."""
    nas = zone.start()
    nas.run("source", "add", zone.write("films/a.mkv", 128 << 20).parent)
    zone.slow("2MiB")
    nas.sign_in(browser, "activity")
    browser.press("Back up now")
    browser.see("Backing up films", "#running")
    browser.press("Details", "#running")
    for words in ("Being read", "iB/s", "left", "Temporary room"):
        browser.see(words, "#now")
    seen: set[str] = set()

    def has_moved() -> bool:
        seen.add(browser.text(".running .hush"))
        return len(seen) > 3

    wait("four sets of figures", has_moved)
    browser.press("Stop")
    browser.see("Stopped", "#past")
    browser.see("Nothing is running", "h1")


def test_a_killed_backup_goes_on(zone: Zone, browser: Browser) -> None:
    """Check 16."""
    nas = zone.start()
    for n in range(64):
        folder = zone.write(f"films/{n}.mkv", 1 << 20).parent
    nas.run("source", "add", folder)
    zone.slow("3MiB")
    begun = nas.api("checkpoints", {})["id"]
    nas.sign_in(browser, f"activity/{begun}")
    wait("half of the backup", lambda: percent(browser) >= 50)
    nas.kill()
    browser.see("No answer from this device")
    nas.up()
    zone.slow(None)
    browser.see("This backup took everything", "h1")
    browser.see_no("No answer from this device")
    if [c["id"] for c in nas.api("checkpoints")["items"]] != [begun]:
        raise Failed("another checkpoint was begun")


def test_a_file_that_cannot_be_read(zone: Zone, browser: Browser) -> None:
    """Check 17."""
    zone.write("papers/open.txt", "open")
    closed = zone.write("papers/closed.txt", "closed")
    closed.chmod(0)
    if os.geteuid() == 0:
        zone.first.launcher = ("setpriv", "--bounding-set=-dac_override,-dac_read_search")
    nas = zone.start()
    nas.run("backup", closed.parent, codes=(3,))
    nas.sign_in(browser)
    wait("a bar for the day", lambda: browser.run("return document.querySelectorAll('rect.partial').length"))
    browser.press("All backups")
    browser.see("1 file could not be read", "#past")
    browser.press("Backup of papers")
    browser.see("This backup left something out", "h1")
    browser.see("closed.txt", "#left-out")


def test_a_device_stops_and_returns(zone: Zone, browser: Browser) -> None:
    """Check 12."""
    nas = zone.start()
    desk, laptop = zone.add("desk"), zone.add("laptop")
    laptop.run("backup", zone.write("papers/a.txt", "a").parent)
    wait("three voters", lambda: sum(n["voter"] for n in desk.api("nodes")["items"]) == 3)
    nas.sign_in(browser, "safety")
    browser.see_no("is not heard", "main")
    laptop.kill()
    browser.see("papers waits: node laptop is not heard", "main")
    browser.see("A3", "[aria-current=step]")
    laptop.up()
    browser.see_no("is not heard", "main")


def test_a_zone_without_a_target_is_asked_for_one(zone: Zone, browser: Browser) -> None:
    """Check 9."""
    nas = zone.start(target=False)
    nas.run("source", "add", zone.write("letters/a.txt", 1024).parent)
    nas.sign_in(browser)
    browser.see("Nothing is backed up yet", "h1")
    browser.see(re.compile("Level [345] of 7"), "#heading")
    browser.see_no("existing backups can be restored")
    browser.press("Add a target", "#heading")
    browser.arrive("targets/new")


def test_a_deleted_file_is_found_beside_a_present_one(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    gone = zone.write("birds/star.txt", "a")
    zone.write("birds/starling.txt", "b")
    nas.run("backup", gone.parent)
    gone.unlink()
    nas.run("backup")
    nas.sign_in(browser)
    browser.fill("Find a file in all backups", "star")
    browser.press("Find", "#find")
    browser.see("starling.txt", "main table")
    browser.see("star.txt", "tr.gone")


def test_a_removed_source_has_no_link_in_its_old_backup(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    kept, emptied = zone.write("music/a.ogg", "a"), zone.write("papers/a.txt", "a")
    nas.run("backup", kept.parent, emptied.parent)
    emptied.unlink()
    nas.run("backup", codes=(3, 4))
    nas.sign_in(browser, "activity/2")
    browser.see("papers", "#left-out a")
    nas.run("source", "remove", emptied.parent)
    browser.see_no("papers", "#left-out a")
    browser.see("papers", "#left-out")
