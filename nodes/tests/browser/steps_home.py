"""Home, Safety and Activity follow the zone."""

import json
import os
import re
import shutil
import subprocess

import looks
from browser import Browser
from stopwatch import start, within
from waiting import Failed, NotYet, wait
from zone import OnTerminal, Zone


def percent(browser: Browser) -> int:
    return int(browser.run("return document.querySelector('progress')?.value ?? 0"))


def test_first_backup_from_home(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    nas.sign_in(browser)
    browser.see("Nothing is backed up yet", "h1")
    browser.see("Choose a folder", "#heading")
    nas.run("source", "add", zone.write("photos/a.jpg", 1000).parent)
    browser.press("Back up now", "#heading")
    browser.see("If one disk fails, important files will be lost", "h1")
    browser.see("photos", "#sources")
    browser.see("Today", "#figures")
    browser.press("Safety rating", "#heading")
    browser.see("current", "[aria-current=step]")


def test_home_top_and_status_begin_with_the_same_sentences(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    emptied = zone.write("papers/a.txt", "a")
    nas.run("backup", emptied.parent, zone.write("music/a.ogg", "a").parent)
    emptied.unlink()
    nas.run("backup", codes=(3, 4))
    nas.run("target", "set", "first", "--paid-until", "2020-01-01", "--quota", "1")
    nas.sign_in(browser)

    def plain(text: str) -> str:
        return re.sub(r"\W", "", text).lower()

    def first_lines(text: str) -> list[str]:
        """The headline, and what is wrong. The advice differs: a browser has no commands."""
        head = text.replace("\x1b[H", "").replace("\x1b[K", "").replace("\r", "").split("\n\n")[0].splitlines()
        wrong = [re.split("; |, then ", line)[0] for line in head if line.startswith("  - ")]
        return [plain(line) for line in head[:1] + wrong]

    def pipe() -> str:
        return subprocess.check_output([zone.program, "status"], env=nas.environment, text=True)

    top = OnTerminal(nas, "top")

    def agree() -> bool:
        told = first_lines(pipe())
        # On a bad day the cause stands below the headline, with its button beside it.
        cause = "#reason, " if browser.texts("#heading .action .stack") else ""
        home = [plain(text) for text in browser.texts(f"h1, {cause}#to-do .callout > div > p")]
        screens = [screen for screen in top.text().split("\x1b[H") if "details:" in screen]
        shown = [*screens[-1:], OnTerminal(nas, "status", "--all").end(), OnTerminal(nas, "status").end()]
        if len(home) != len(told) or not all(map(str.startswith, home, told)):
            raise NotYet(f"Home has {home}, status has {pipe()}")
        if [first_lines(text) for text in shown] != [told] * 3:
            raise NotYet(f"a terminal has {shown}, a pipe has {pipe()}")
        return len(told) == 4

    wait("the same sentences", agree)
    assert pipe().index("more below") < pipe().index("\ndetails:\n") < pipe().index("to review:")

    for page in ("?lang=zh-CN", "safety", f"sources/{nas.api('sources')['items'][0]['id']}", "activity/2"):
        browser.open(nas.url + page)
        assert looks.english(browser) == [], page
    browser.see("现在却是空的")


def test_a_thing_to_do_is_put_off(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    nas.sign_in(browser)
    browser.see("recovery kit", "#to-do")
    browser.click("button[value^=kit-in-home]")
    browser.see("1 more issue", "#to-do")
    browser.see_no("recovery kit", "#to-do")
    browser.press("1 more issue")
    browser.see("recovery kit", "#alarms")


def test_figures_move_and_a_backup_is_stopped(zone: Zone, browser: Browser) -> None:
    """Check 20."""
    nas = zone.start()
    nas.run("source", "add", zone.write("films/a.mkv", 128 << 20).parent)
    nas.run("source", "add", zone.write("music/a.ogg", 1 << 20).parent, "--priority", "-20")
    zone.slow("2MiB")
    nas.sign_in(browser, "activity")
    browser.press("Back up now")
    browser.see(re.compile("Backing up .*films"), "#running")
    browser.press("Details", "#running")
    browser.see(re.compile(r"films on nas\s+.* of 128 MiB · .*iB/s · .* left\s+Being read"), "#now table")
    browser.see(re.compile(r"music on nas\s+Waiting"), "#now table")
    browser.see(re.compile(r"Temporary space in use: [\d.]+ \w*B of at most [\d.]+ \w*B"), "#now")
    [running] = nas.api("activity")["running"]
    used, limit = running["temporary_bytes"], running["temporary_limit_bytes"]
    assert used <= limit and 0 < limit <= shutil.disk_usage(nas.home).total, running
    start()
    seen: set[str] = set()

    def has_moved() -> bool:
        seen.add(browser.text(".running .hush"))
        return len(seen) > 3

    wait("four sets of figures", has_moved)
    within(20, 5, "the figures change three times")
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
    browser.see("This computer is not responding")
    start()
    nas.up()
    browser.see_no("This computer is not responding")
    browser.see("Backing up films")
    within(16, 20, "a killed backup goes on")
    zone.slow(None)
    browser.see("This backup is complete", "h1")
    browser.see_no("This computer is not responding")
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
    backup = nas.begin("backup", closed.parent)
    backup.end(3)
    [source] = backup.lines()[-1]["sources"]
    assert source["unread"] == 1 and source["warnings"][0].startswith("closed.txt: ")
    nas.sign_in(browser)
    wait("a bar for the day", lambda: browser.run("return document.querySelectorAll('rect.partial').length"))
    browser.press("All backups")
    browser.see("1 file could not be read", "#past")
    browser.press("Backup of papers")
    browser.see("This backup skipped some data", "h1")
    browser.see("closed.txt", "#left-out")


def test_a_device_stops_and_returns(zone: Zone, browser: Browser) -> None:
    """Check 12."""
    nas = zone.start()
    desk, laptop = zone.add("desk"), zone.add("laptop")
    laptop.run("backup", zone.write("papers/a.txt", "a").parent)
    wait("three voters", lambda: sum(n["voter"] for n in desk.api("nodes")["items"]) == 3)
    nas.sign_in(browser, "safety")
    browser.see_no("is unreachable", "main")
    browser.see(re.compile("A[12]"), "[aria-current=step]")
    start()
    laptop.kill()
    browser.see("papers is waiting: node laptop is unreachable", "main")
    browser.see("A3", "[aria-current=step]")
    within(12, 15, "a device that stops is named")
    start()
    laptop.up()
    browser.see_no("is unreachable", "main")
    browser.see(re.compile("A[12]"), "[aria-current=step]")
    within(12, 15, "its return is shown")


def test_a_zone_without_a_target_is_asked_for_one(zone: Zone, browser: Browser) -> None:
    """Check 9."""
    nas = zone.start(target=False)
    nas.run("source", "add", zone.write("letters/a.txt", 1024).parent)
    nas.sign_in(browser)
    browser.see("Nothing is backed up yet", "h1")
    within(9, 1, "Home opens without a target")
    browser.see(re.compile("Safety rating [345] of 7"), "#heading")
    browser.see_no("existing checkpoints can be restored")
    browser.press("Add a target", "#heading")
    browser.arrive("targets/new")

    browser.open(nas.url)
    browser.press("Remind me in 7 days", "#heading")
    browser.see("more issues to review", "#to-do")
    browser.see_no("Add a target", "main")
    browser.see("Nothing is backed up yet", "h1")
    # The same page, a week later.
    file = nas.home / "trouble-notes.json"
    notes = json.loads(file.read_text())
    notes["put_off"]["no-targets"] -= 7 * 86_400_000
    file.write_text(json.dumps(notes))
    browser.open(nas.url)
    browser.see("Add a target", "#heading")


def test_removing_the_only_source_is_no_good_news(zone: Zone, browser: Browser) -> None:
    nas, letters = zone.start(), zone.write("letters/a.txt", 1024).parent
    nas.run("backup", letters)
    nas.sign_in(browser)
    nas.run("source", "remove", letters)
    browser.see("Nothing is being backed up any more", "h1")
    browser.see("Choose a folder", "#heading")
    browser.press("Safety rating", "#heading")
    browser.arrive("safety")
    browser.see("Nothing is being backed up any more", "h1")


def test_a_backup_waits_for_its_disk(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    nas.run("source", "add", zone.write("letters/a.txt", 1024).parent)
    nas.sign_in(browser)
    browser.see("Back up now", "#heading")
    unplugged = zone.target.rename(zone.folder / "unplugged")
    browser.see("View the target", "#heading")
    nas.api("checkpoints", {})
    browser.open(nas.url + "activity")
    browser.see("A backup is waiting", "h1")
    browser.see(re.compile(r"first has not responded for \d+ seconds?; retrying in [1-3] seconds?"), "#now")
    unplugged.rename(zone.target)
    browser.see("Backup of letters", "#past")


def test_a_failed_command_is_named(zone: Zone, browser: Browser) -> None:
    nas, letters = zone.start(), zone.write("letters/a.txt", 1024).parent
    nas.run("backup", letters, zone.write("music/a.ogg", "a").parent)
    nas.run("source", "set", letters, "--before", "exit 5")
    nas.run("backup", codes=(3, 8))
    nas.sign_in(browser, "safety")
    browser.see(f"the command before {letters} failed", "#alarms")
    browser.see_no("cannot be read", "main")
    browser.see_no("cannot read", "main")
    browser.see_no("Restore files", "main")
    browser.press("View the source")
    browser.see("A backup command for letters failed", "h1")


def test_damage_that_was_healed_has_a_row(zone: Zone, browser: Browser) -> None:
    nas, office = zone.start(), zone.folder / "office"
    nas.run("target", "add", office, "--name", "office")
    nas.run("backup", zone.write("photos/lake.jpg", 2 << 20).parent, "--copies", "2")
    wait("both copies", lambda: nas.api("sources")["items"][0]["copies_present"] == 2)
    max(office.rglob("*.zws"), key=lambda file: file.stat().st_size).unlink()
    nas.run("check", codes=(5,))
    nas.sign_in(browser, "activity")
    browser.see(re.compile(r"Damage on office\s+1 copy recreated\s+Repaired"), "#past")


def test_a_deleted_file_is_found_beside_a_present_one(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    gone = zone.write("birds/star.txt", "a")
    zone.write("birds/starling.txt", "b")
    nas.run("backup", gone.parent)
    gone.unlink()
    nas.run("backup")
    nas.sign_in(browser)
    browser.fill("Search all", "star")
    browser.press("Search", "#find")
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


def test_one_button_pauses_a_backup(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    nas.run("source", "add", zone.write("films/a.mkv", 16 << 20).parent)
    nas.run("schedule", "limit", "--window", "00:00-24:00", "--upload", "100KiB")
    nas.sign_in(browser)
    browser.press("Back up now", "#heading")
    browser.press("Pause transfers for 3 hours", "#running")
    browser.see("resume automatically", "#running")
    browser.see("Waiting to back up", "#running")
    assert not (faults := list(looks.faults(browser, short=True))), faults
    nas.run("schedule", "limit", "--clear")
    browser.press("Activity")
    browser.see("A backup is waiting", "h1")
    browser.press("Resume now", "#now")
    browser.see("Done", "#past")
    browser.see("Pause transfers for 3 hours", "#now")


def test_a_backup_names_no_removed_source_by_its_id(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    gone = zone.write("gone/a.txt", "a")
    nas.run("source", "add", zone.write("letters/a.txt", "a").parent)
    nas.run("source", "add", gone.parent)
    gone.unlink()
    gone.parent.rmdir()
    nas.run("backup", codes=(3, 4))
    nas.run("source", "remove", gone.parent)
    nas.sign_in(browser, "activity/1")
    browser.see("A removed source was skipped")
    assert not re.search(r"\b[0-9a-f]{8,}\b", browser.text().replace(zone.folder.name, ""))
