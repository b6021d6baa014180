"""The tasks of a week, by keyboard alone on a narrow screen."""

import subprocess

import looks
from browser import ENTER, SPACE, Browser
from servers import free_port
from waiting import wait
from zone import Zone


def enter(browser: Browser, words: str) -> None:
    browser.tab_to(words)
    browser.keys(ENTER)


def test_rules_are_previewed_and_saved_by_keyboard(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    for number in range(3):
        zone.write("letters/scan", 1 << 20)
        nas.run("backup", zone.write(f"letters/{number}", 1 << 20).parent)
    nas.run("check", "--read-data")
    browser.resize(320)
    nas.sign_in(browser, "setup")
    enter(browser, "Retention policy")
    browser.see("All checkpoints are kept", "h1")
    browser.tab_to("Keep")
    browser.keys("The numbers")
    browser.tab_to("Most recent")
    browser.keys("1")
    browser.tab_to("Prune automatically")
    browser.keys(SPACE)
    enter(browser, "Preview deletions")
    browser.see("Would delete 2 checkpoints and keep 1 checkpoint.")
    browser.see("/letters", "#effect table")
    browser.see("this frees about 2.", "#freed")
    assert nas.run("retention", "show")["rules"] is None and not looks.overflow(browser)
    enter(browser, "Save this policy")
    browser.see("Only some older checkpoints are kept", "h1")
    assert nas.run("retention", "show")["prune"] == "auto"


def test_a_check_a_limit_and_a_further_time_by_keyboard(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    nas.run("backup", zone.write("letters/a.txt", 1 << 20).parent)
    browser.resize(320)
    nas.sign_in(browser, "activity")
    enter(browser, "Check the backups")
    browser.see("Verify your backups", "h1")
    enter(browser, "Read all data")
    browser.see("The check found no damage", "h1")
    browser.open(nas.url + "speed")
    browser.tab_to("Upload limit")
    browser.keys("5" + ENTER)
    browser.see("Upload: at most 5 Mbit/s")
    browser.open(nas.url + "setup")
    enter(browser, "Add a schedule")
    browser.see("When should backups run?", "h1")
    browser.tab_to("How often")
    browser.keys("Every Fri")
    enter(browser, "Save")
    browser.see("Every Friday at 01:00", "#schedules")
    browser.see("Every day at 01:00", "#schedules")


def test_a_database_is_drilled_and_gets_a_time_for_that(zone: Zone, browser: Browser) -> None:
    port, nas = str(free_port()), zone.start()
    serve = ["redis-server", "--bind", "127.0.0.1", "--port", port, "--repl-diskless-sync-delay", "0"]
    redis = subprocess.Popen(serve, cwd=zone.files, stdout=subprocess.DEVNULL)
    zone.stack.callback(redis.wait)
    zone.stack.callback(redis.kill)
    put = ["redis-cli", "-e", "-p", port, "set", "a", "b"]
    wait("Redis", lambda: subprocess.run(put, capture_output=True, check=False).returncode == 0)
    nas.run("source", "add", "redis://cache", "--from", f"127.0.0.1:{port}", "--auto-drill=no")
    nas.run("backup")
    nas.sign_in(browser, "checks")
    browser.see("Stored, not yet verified", "#drills")
    browser.press("Run a drill now")
    browser.see("redis://cache passed its drill", "h1")
    browser.open(nas.url + "checks")
    browser.see("Passed today", "#drills")
    browser.press("Schedule drills")
    browser.press("Save")
    browser.see("Drills only", "#schedules")


def test_a_provider_makes_the_address(zone: Zone, browser: Browser) -> None:
    zone.start().sign_in(browser, "targets/new")
    enter(browser, "Nextcloud")
    browser.fill("Server", "ann@cloud.test")
    browser.fill("User", "ann")
    browser.fill("Folder", "My backups" + ENTER)
    browser.see("Enter only the server name and port")
    browser.fill("Server", "https://127.0.0.1:1/" + ENTER)
    browser.see("webdav://127.0.0.1:1/remote.php/dav/files/ann/My%20backups")
    assert browser.value("Name") == "nextcloud"


def test_a_double_click_sends_a_form_once(zone: Zone, browser: Browser) -> None:
    zone.start().sign_in(browser, "schedule?new")
    twice = """
        const form = document.querySelector('main form.card'), stopped = [];
        addEventListener('submit', (event) => stopped.push(event.defaultPrevented));
        form.requestSubmit();
        form.requestSubmit();
        return stopped;
    """
    assert browser.run(twice) == [False, True]
    browser.arrive("setup#schedules")
