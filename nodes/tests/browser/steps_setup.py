"""Setting up sources, targets, devices and the schedule."""

import getpass
import os
import re
import signal
import struct
import subprocess
import zlib
from pathlib import Path
from typing import Any

from browser import Browser
from servers import free_port
from stopwatch import start, within
from waiting import wait
from zone import Device, Running, Zone


def server(zone: Zone) -> tuple[Running, Any]:
    """Starts a target server. Returns it, and a token for it with its code."""
    keeper, data = Device(zone, "keeper"), zone.folder / "server"
    serving = keeper.begin("target", "serve", "--data", data, "--listen", "127.0.0.1:0", "--host", "127.0.0.1")
    serving.first()
    return serving, keeper.run("target", "token", "add", "--data", data, "--account", "ann")


def photo(rows: list[list[bool]], file: Path) -> Path:
    """Writes a picture of 1,600 by 1,200 grey pixels in which the code stands askew, lit from one side."""
    scale = 900 / len(rows)

    def grey(x: int, y: int) -> int:
        row, column = (int((y - 150 - (x - 800) * 0.08) // scale), int((x - 350 + (y - 600) * 0.08) // scale))
        is_light = not (0 <= row < len(rows) and 0 <= column < len(rows[row])) or rows[row][column]
        return (170 if is_light else 30) + x // 30

    def chunk(kind: bytes, content: bytes) -> bytes:
        return struct.pack(">I", len(content)) + kind + content + struct.pack(">I", zlib.crc32(kind + content))

    lines = b"".join(bytes([0, *(grey(x, y) for x in range(1600))]) for y in range(1200))
    head = chunk(b"IHDR", struct.pack(">IIBBBBB", 1600, 1200, 8, 0, 0, 0, 0))
    file.write_bytes(b"\x89PNG\r\n\x1a\n" + head + chunk(b"IDAT", zlib.compress(lines)) + chunk(b"IEND", b""))
    return file


def shown_code(device: Device, target: str) -> list[list[bool]]:
    """The squares of the QR code that `target qr` draws, true where they are light."""
    line = [str(device.zone.program), "target", "qr", target, "--with-credentials"]
    done = subprocess.run(line, env=device.environment, capture_output=True, text=True, check=True)
    drawn = [line for line in (done.stdout + done.stderr).splitlines() if "█" in line]
    return [[sign in half for sign in line] for line in drawn for half in ("█▀", "█▄")]


def targets(device: Device) -> dict[str, Any]:
    return {target["name"]: target for target in device.api("targets")["items"]}


def test_a_source_is_chosen_counted_added_changed_and_removed(zone: Zone, browser: Browser) -> None:
    for name in ("a.txt", "b.txt", "c.tmp"):
        zone.write(f"work & play/{name}", 1024)
    nas = zone.start()
    nas.sign_in(browser, "setup")
    browser.see("Choose what to back up", "h1")
    browser.open(f"{nas.url}sources/new?at={zone.folder}")
    browser.press("ann", "#folders ul")
    browser.press("work & play", "#folders ul")
    browser.see("has no subfolders")
    browser.press("Choose this folder")
    browser.see("It contains 3 files, 3.00 KiB")
    browser.fill("Exclude", "[")
    browser.choose("Priority", "High")
    browser.press("Add this source")
    browser.see("One of the patterns is not valid", "#excludes-about")
    browser.fill("Exclude", "*.tmp")
    browser.press("Add this source")
    browser.see("work & play is not backed up yet", "h1")
    page, [source] = browser.url(), nas.api("sources")["items"]
    assert (source["priority"], source["excludes"], source["warnings"]) == (10, ["*.tmp"], [])

    browser.press("Back up now")
    wait("the backup", lambda: nas.api(f"sources/{source['id']}")["files"] == 2)
    browser.open(page)
    browser.see("2 files", "#facts")

    nas.run("source", "set", source["path"], "--priority", "7")
    browser.choose("Copies", "1:")
    browser.press("Save")
    browser.see("Someone changed these settings in the meantime")
    assert (browser.value("Priority"), browser.value("Copies")) == ("7", "")
    browser.choose("Copies", "1:")
    browser.press("Save")
    browser.see("Saved")
    [source] = nas.api("sources")["items"]
    assert (source["priority"], source["copies"], source["excludes"]) == (7, 1, ["*.tmp"])

    nas.run("source", "disallow", source["path"])
    browser.open(page)
    browser.press("Allow on this node")
    browser.see_no("until you allow it")
    assert nas.api(f"sources/{source['id']}/allowed")["allowed"]

    browser.press("Remove this source")
    browser.see("Choose what to back up", "h1")
    assert not nas.api("sources")["items"]


def test_a_pasted_address_is_tested_line_by_line_and_its_token_is_never_shown(zone: Zone, browser: Browser) -> None:
    nas, (serving, access) = zone.init(), server(zone)
    nas.environment["ZONEWARD_LOG"] = "trace"
    nas.up()
    token = access["token"]
    pages: list[str] = []

    def note() -> None:
        pages.append(browser.url() + browser.run("return document.documentElement.outerHTML"))

    nas.sign_in(browser, "targets/new")
    browser.fill("Address or code", access["code"][:-3])
    browser.press("Continue")
    browser.see("This address cannot be used")
    note()
    browser.fill("Address or code", serving.first()["url"])
    browser.press("Continue")
    browser.fill("Token", token[:-8] + "A" * 8)
    browser.fill("Name", "mei")
    browser.press("Test and add")
    browser.see("The target denied access to this node", "#test")
    note()
    browser.press("Change the credentials")
    browser.see("The target denied access to this node", "#token-about")
    browser.fill("Token", token)
    browser.fill("Name", "first")
    browser.press("Test and add")
    browser.see("Choose a name that no other target has")
    note()
    browser.fill("Name", "mei")
    serving.process.send_signal(signal.SIGSTOP)
    browser.press("Test and add")
    browser.see("Connecting", "#test")
    serving.process.send_signal(signal.SIGCONT)
    start()
    browser.see("mei was added", "h1")
    within(6, 10, "a target is tested and added")
    note()
    browser.see("Added to the zone", "#test")
    lines = ["is reachable", "fingerprint matches", "credentials were accepted", "is new", "[Ff]ree space"]
    lines += ["can be listed", "delete", "per second", "Range reads are supported"]
    browser.see(re.compile(".*".join(lines), re.DOTALL), "#test")
    assert "mei" in targets(nas)

    assert nas.daemon
    told_anywhere = "".join(pages) + nas.daemon.err.read_text() + nas.daemon.out.read_text()
    assert token[-24:-8] not in told_anywhere
    assert access["code"][-60:-30] not in told_anywhere


def ssh_server(zone: Zone) -> tuple[int, str, str]:
    """Starts OpenSSH for this user. Returns its port, its public key, and a private key that it takes."""
    port, host, own = free_port(), zone.folder / "host-key", zone.folder / "own-key"
    for key in (host, own):
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    if os.geteuid() == 0:
        Path("/run/sshd").mkdir(exist_ok=True)
    options = [f"ListenAddress=127.0.0.1:{port}", f"HostKey={host}", f"AuthorizedKeysFile={own}.pub", "StrictModes=no"]
    options += ["PidFile=none", "UsePAM=no", "Subsystem=sftp internal-sftp"]
    log = zone.logs / "sshd"
    log.touch()
    sshd = subprocess.Popen(["/usr/sbin/sshd", "-D", "-E", str(log), "-f", "/dev/null", *(f"-o{o}" for o in options)])
    zone.stack.callback(sshd.wait)
    zone.stack.callback(sshd.kill)
    wait("sshd", lambda: "listening" in log.read_text())
    return port, Path(f"{host}.pub").read_text(), own.read_text()


def test_a_nas_is_added_with_pasted_keys_after_its_own_is_corrected(zone: Zone, browser: Browser) -> None:
    nas, (port, host_key, private_key) = zone.start(), ssh_server(zone)
    nas.sign_in(browser, "targets/new")
    browser.fill("Address or code", f"sftp://127.0.0.1:{port}{zone.folder}/remote")
    browser.press("Continue")
    browser.fill("User", getpass.getuser())
    browser.fill("Private key", private_key)
    browser.fill("Server host key", (zone.folder / "own-key.pub").read_text())
    browser.press("Test and add")
    browser.press("Change the credentials")
    browser.see("fingerprint does not match the expected one", "#host_key-about")
    printed = subprocess.check_output(["ssh-keygen", "-lf", zone.folder / "own-key.pub"], text=True)
    assert browser.text("#fingerprint code") == printed.split()[1]
    assert browser.value("Private key") == ""
    browser.fill("Server host key", host_key)
    browser.press("Test and add")
    browser.see("was added", "h1")

    browser.press("View the target")
    browser.press("Update credentials")
    browser.fill("User", getpass.getuser())
    browser.fill("Private key", (zone.folder / "host-key").read_text())
    browser.press("Test and save")
    browser.see("the old ones were kept")
    assert browser.value("Private key") == ""
    browser.fill("User", getpass.getuser())
    browser.fill("Private key", private_key)
    browser.press("Test and save")
    browser.see("per second", "#test")


def test_a_photo_of_a_code_fills_the_form_on_a_phone(zone: Zone, browser: Browser) -> None:
    nas, (serving, access) = zone.start(), server(zone)
    told = serving.first()
    friend, secret = Device(zone, "friend"), zone.folder / "token"
    secret.touch(0o600)
    secret.write_text(access["token"])
    friend.run("init", "--target", told["url"], "--credentials-file", secret)
    browser.resize(390)
    nas.sign_in(browser, "targets/new")
    browser.fill("photo of its QR code", str(photo([[True]], zone.folder / "wall.png")))
    browser.see("No QR code was found")
    browser.fill("photo of its QR code", str(photo(shown_code(friend, "first"), zone.folder / "code.png")))
    browser.see("Store backups here?", "h1")
    within(7, 2, "a photo fills the form")
    browser.see(told["listening"], "#heading")
    assert browser.text("#fingerprint code").replace(" ", "") == told["fingerprint"]
    browser.see("A value is already saved", "#token-about")
    assert browser.value("Token") == ""
    browser.press("Test and add")
    browser.see("was added", "h1")
    browser.see(re.compile(r"also contains 1 other zone.*\([0-9a-f]{8}\)"), "#test")


def test_without_script_a_disk_is_added_priced_and_replaces_the_first(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    nas.run("backup", zone.write("letters/a.txt", 1024).parent)
    nas.sign_in(browser)

    def reload_until(words: str) -> None:
        def shown() -> bool:
            browser.call("/refresh", {})
            return words in browser.text("h1")

        wait(words, shown)

    with browser.without_script():
        browser.open(nas.url + "targets/new")
        assert "photo" not in browser.text()
        browser.fill("Address or code", str(zone.folder / "disk"))
        browser.press("Continue")
        browser.fill("Name", "disk")
        browser.tick("Use this folder anyway")
        browser.press("Test and add")
        browser.see(re.compile("Testing disk|disk was added"), "h1")
        reload_until("disk was added")
        browser.press("View the target")
        for label, value in (("Price", "4,50"), ("Currency", "eur"), ("Storage limit", "1500 GiB")):
            browser.fill(label, value)
        browser.choose("Location", "Off-site")
        browser.press("Save")
        browser.see("A fire would destroy it too", "#place-about")
        browser.tick("kept in another building")
        browser.fill("Storage limit", "500")
        browser.press("Save")
        browser.see("needs a unit", "#quota-about")
        browser.fill("Storage limit", "1500 GiB")
        browser.press("Save")
        browser.see("4.50 EUR", "#facts")
        browser.see("but it was detected on-site", "#asks")
        assert browser.value("Storage limit") == "1500 GiB"
        browser.press("Pause")
        browser.see("disk is paused", "h1")
        browser.press("Resume")
        browser.see_no("paused", "h1")

        browser.open(f"{nas.url}targets/{targets(nas)['first']['id']}")
        browser.press("Evacuate")
        browser.see("Cancel evacuation")
        reload_until("first can be removed")
        browser.press("Remove the target", "#heading")
        browser.fill("name to confirm", "disk")
        browser.press("Remove this target")
        browser.see("The name does not match")
        browser.fill("name to confirm", "first")
        browser.press("Remove this target")
        browser.arrive("/setup")
    [disk] = targets(nas).values()
    assert (disk["name"], disk["quota_bytes"], disk["copies"] > 0) == ("disk", 1500 << 30, True)
    # The folder lies on the disk of the source, so the word for its place does not count.
    assert (disk["domain"], disk["place"]) == ("elsewhere/disk", "device")


def test_a_folder_on_the_wrong_disk_is_made_only_after_a_yes(zone: Zone, browser: Browser) -> None:
    nas, letters, disk = zone.start(), zone.write("letters/a.txt", 1024).parent, zone.folder / "disk"
    nas.run("backup", letters)

    def give(folder: Path) -> None:
        browser.open(nas.url + "targets/new")
        browser.fill("Address or code", str(folder))
        browser.press("Continue")

    nas.sign_in(browser)
    give(disk / "backup")
    browser.see(f"Neither the folder nor its parent {disk} exists", "#doubts")
    browser.see(f"same disk as the source {letters}", "#doubts")
    browser.fill("Name", "disk")
    browser.press("Test and add")
    browser.see("Nothing was created", "#doubts")
    assert not disk.exists()

    # A yes covers only the doubts that were shown.
    browser.tick("Use this folder anyway")
    disk.mkdir()
    browser.press("Test and add")
    browser.see("The folder does not exist", "#doubts")
    browser.tick("Use this folder anyway")
    browser.choose("Location", "Off-site")
    browser.press("Test and add")
    browser.see("A fire would destroy it too", "#place-about")
    assert list(disk.iterdir()) == []
    browser.tick("kept in another building")
    browser.press("Test and add")
    browser.see("disk was added", "h1")
    browser.see("same disk as the source", "#test")
    nas.run("backup")
    browser.press("Overview", "nav")
    browser.see("If one disk fails, important files will be lost", "h1")

    for folder in (disk, disk / "backup/zones"):
        browser.open(f"{nas.url}sources/new?path={folder}")
        browser.see("contains files of the target disk", "#estimate")

    Device(zone, "friend").run("init", "--target", zone.folder / "theirs")
    Device(zone, "friend").run("backup", letters)
    give(zone.folder / "theirs")
    browser.tick("Use this folder anyway")
    browser.press("Test and add")
    [theirs] = (zone.folder / "theirs/zones").iterdir()
    browser.see(f"It contains the zone {theirs.name[:8]}", "#test")


def test_a_new_device_appears_by_itself_and_its_absence_is_explained(zone: Zone, browser: Browser) -> None:
    folder = zone.write("letters/a.txt", 1024).parent
    nas = zone.start()
    nas.sign_in(browser, "setup")
    browser.see("This is the only node")
    browser.press("Add a node")
    browser.see("zoneward node invite")
    start()
    laptop = zone.add("laptop")
    browser.see("laptop has joined", "h1")
    browser.see("The node is online", "#heading")
    within(10, 10, "a device is invited, joins and is shown")
    assert {node["name"] for node in laptop.api("nodes")["items"]} == {"nas", "laptop"}
    browser.press("View the node")
    browser.fill("Name", "travel")
    browser.press("Save")
    browser.see("travel is online", "h1")
    browser.press("Drain the node")
    browser.see("travel is draining", "h1")
    browser.press("Reactivate the node")
    browser.see("travel is online", "h1")
    page = browser.url()

    browser.press("Add a source")
    browser.fill("Folder path", str(folder))
    browser.choose("On node", "travel")
    browser.press("Continue")
    browser.press("Add this source")
    browser.see(f"zoneward source allow {folder}")
    browser.open(page)
    laptop.kill()
    browser.see("travel is not responding", "h1")
    browser.see(f"{folder} has never been backed up", "#asks")
    browser.press("Setup", "nav")
    browser.see("Last seen", "#devices tr:first-child")


def test_the_time_of_backups_is_changed(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    nas.run("schedule", "set", "daily", "--cron", "30 2 * * *", "--time-zone", "Asia/Shanghai")
    nas.sign_in(browser, "setup")
    browser.see("Every day at 02:30", "#schedules")
    for option, words in (
        ("Manual only", "Manual only"),
        ("Every day", "at 02:30"),
        ("Every hour", "Every hour"),
    ):
        browser.press("Change", "#schedules")
        browser.choose("How often", option)
        browser.press("Save")
        browser.see(words, "#schedules")
    daily = nas.api("schedules/daily")
    assert (daily["cron"], daily["time_zone"], daily["idle_wait_minutes"]) == ("0 * * * *", "Asia/Shanghai", 360)


def test_a_zone_without_a_target_is_led_to_its_first(zone: Zone, browser: Browser) -> None:
    nas = zone.start(target=False)
    nas.run("source", "add", zone.write("letters/a.txt", 1024).parent)
    nas.sign_in(browser, "setup")
    browser.see("Add a target to store your backups", "h1")
    browser.press("Add a target")
    browser.fill("Address or code", str(zone.target))
    browser.press("Continue")
    browser.tick("Use this folder anyway")
    browser.press("Test and add")
    browser.see("was added", "h1")
    nas.run("backup")
    browser.press("Setup", "nav")
    browser.see("No one is notified", "h1")
    nas.run("notify", "add", "command", "/bin/true")
    browser.open(nas.url + "setup")
    browser.see("Everything is set up", "h1")
