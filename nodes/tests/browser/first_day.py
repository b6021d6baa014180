"""A household's first day in Chromium, on the machines of `first_day.sh`. Nobody types a command."""

import base64
import re
import sys
from contextlib import ExitStack
from pathlib import Path

import looks
from browser import ENTER, SPACE, Browser
from seat import Seat
from steps_family import PASSWORD, photo
from waiting import wait
from zone import PASSPHRASE

#: Words of Zoneward's own that a newcomer would have to learn, and the most that the day may bring.
CONCEPTS = {
    "passphrase": "passphrase",
    "recovery kit": "recovery kit|24 words|recovery words",
    "invitation": "invit",
    "assistant": "assistant",
    "source": r"\bsources?\b",
    "target": r"\btargets?\b",
    "role": r"\b(member|viewer|owner)s?\b",
    "fingerprint": "fingerprint|certificate",
    "copy": r"\bcopies\b",
    "zone": r"\bzones?\b",
    "node": r"\bnodes?\b",
    "checkpoint": "checkpoint",
    "sector": "sector",
    "vote": r"\bvot(e|ing)|majority|leader|witness|quorum",
    "head": r"\bheads?\b",
    "daemon": "daemon",
    "token": "token",
    "prune": "prune|retention|forget",
    "level": r"\b(level|rating)\b",
    "priority": "priority",
}
CONCEPTS_MAX = 8


class Day:
    """Counts what people do, and which concepts the pages show them. Each control is reached by keyboard."""

    def __init__(self, shots: Path | None) -> None:
        self.shots, self.steps = shots, 0
        self.met: dict[str, str] = {}

    def see(self, browser: Browser, heading: str, shot: str = "") -> None:
        browser.see(heading, "h1")
        text = browser.run(
            "const page = document.body.cloneNode(true);"
            "page.querySelectorAll('.unseen, .name, code, details > :not(summary)').forEach((e) => e.remove());"
            "page.querySelectorAll('*').forEach((e) => e.append(' '));"
            "return page.textContent"
        ).lower()
        for concept, pattern in CONCEPTS.items():
            if found := re.search(rf".{{0,30}}({pattern}).{{0,30}}", text):
                self.met.setdefault(concept, f"{heading}: {' '.join(found[0].split())}")
        assert not (faults := looks.axe(browser) + looks.overflow(browser)), (heading, faults)
        if shot and self.shots:
            browser.screenshot(self.shots / f"{shot}.png")

    def menu(self, seat: Seat, entry: str = "zoneward") -> Browser:
        # The click, and the administrator's password.
        self.steps += 2
        seat.browser.open(seat.launch(entry))
        return seat.browser

    def use(self, browser: Browser, words: str, keys: str = ENTER) -> None:
        self.steps += 1
        wait(f"{words!r}", lambda: browser.find("a, button, input, textarea, select, summary", words, "html"))
        browser.tab_to(words)
        browser.keys(keys)

    def told(self, what: str) -> None:
        print(f"{self.steps:3} steps: {what}", flush=True)
        self.steps = 0


def first_computer(day: Day, seat: Seat, disk: str) -> str:
    """Returns the 24 words."""
    browser = day.menu(seat)
    day.see(browser, "Welcome", "welcome")
    day.use(browser, "This is my first computer")
    browser.see("plugged in, but not mounted", "#disks")
    assert "the disk Elements" in seat.root(
        "! ZONEWARD_PASSPHRASE=a zoneward --home /tmp/try init --target /media/ann/Elements/b 2>&1 && test ! -e /media/ann"
    )
    day.steps += 1
    seat.root(f"mkdir -p /media/ann/Elements; mount {disk} /media/ann/Elements")
    browser.see("Use Elements", "#disks")
    day.see(browser, "Choose a disk", "disk")
    day.use(browser, "Use Elements")
    day.see(browser, "Choose a passphrase")
    day.use(browser, "Passphrase", PASSPHRASE)
    day.use(browser, "Enter it again", PASSPHRASE)
    day.use(browser, "Continue")
    day.see(browser, "Print the recovery kit", "kit")
    own = browser.tab()
    day.use(browser, "Open the kit")
    browser.switch(wait("the kit", lambda: [tab for tab in browser.call("/window/handles") if tab != own])[0])
    browser.see("Recovery kit")
    assert "/media/ann/Elements/zoneward" in browser.text()
    day.steps += 1
    assert base64.b64decode(browser.call("/print", {})).startswith(b"%PDF")
    words = re.findall(r"<li><span>\d+</span>([a-z]+)</li>", browser.run("return document.body.innerHTML"))
    browser.switch(own)
    for label in browser.texts("form label"):
        day.use(browser, label, words[int(label.split()[1]) - 1])
    day.use(browser, "I have a paper copy")
    choose_folders(day, seat)
    day.told("the first computer has its disk, its kit and its first backup")
    return " ".join(words)


def choose_folders(day: Day, seat: Seat) -> None:
    day.see(seat.browser, "What should be backed up?")
    day.use(seat.browser, "Start the backup")
    day.see(seat.browser, "is set up", "tasks")
    is_stored = f"zoneward cat latest /home/{seat.user}/Pictures/lake.png | cmp - /home/{seat.user}/Pictures/lake.png"
    wait("the first backup", lambda: seat.root(f"if {is_stored} >/dev/null 2>&1; then echo yes; fi"), 300)


def further_computer(day: Day, first: Seat, new: Seat, name: str) -> None:
    day.use(first.browser, "Add a computer")
    day.see(first.browser, "Add a computer")
    day.use(first.browser, "Name of the new computer", name)
    day.use(first.browser, "Passphrase", PASSPHRASE)
    let_in(day, first, new, name)
    day.use(new.browser, "Choose folders")
    choose_folders(day, new)
    day.told(f"{name} has joined, and has its first backup")


def let_in(day: Day, first: Seat, new: Seat, name: str) -> None:
    day.use(first.browser, "Show the invitation")
    day.see(first.browser, "Copy this invitation")
    day.steps += 1
    code = first.browser.text(".command code")
    browser = day.menu(new)
    day.use(browser, "Another computer already has Zoneward")
    day.see(browser, "Add this computer")
    day.use(browser, "Invitation from the other computer", code)
    day.use(browser, "Continue")
    day.see(browser, "go to the other computer")
    day.see(first.browser, "show these words", "words")
    assert first.browser.text(".words") == browser.text(".words")
    day.use(first.browser, "Yes, let it join")
    day.see(first.browser, f"{name} has joined")
    day.use(first.browser, "Done")
    day.see(browser, "This computer has joined")


def phone_of_a_member(day: Day, seat: Seat, phone: Browser) -> None:
    browser, home = seat.browser, seat.browser.url()
    day.use(browser, "Add a person")
    day.see(browser, "Sign in")
    day.use(browser, "Sign in")
    day.see(browser, "Add a person")
    day.use(browser, "Name", "Bo")
    day.use(browser, "/home/bo", SPACE)
    day.use(browser, "New password", PASSWORD)
    day.use(browser, "Enter it again", PASSWORD + ENTER)
    browser.see("Saved")
    day.steps += 1
    browser.open(home)
    day.use(browser, "Connect a phone")
    day.see(browser, "Connect a phone")
    day.use(browser, "Show the code")
    day.see(browser, "Scan this", "phone")
    day.steps += 2
    phone.resize(320)
    phone.open(browser.text(".command code"))
    day.see(phone, "Sign in")
    day.use(phone, "Sign in")
    phone.see("bo on laptop", "#sources")
    assert "ann" not in phone.text("#sources")
    day.told("a member has a sign-in, and their phone is in")


def photo_comes_back(day: Day, seat: Seat, phone: Browser) -> None:
    seat.root("mv /home/bo/Pictures/lake.png /tmp")
    day.see(phone, "")
    day.steps += 1
    phone.fill("q", "lake" + ENTER)
    day.see(phone, "1 name matches")
    day.steps += 1
    phone.press("lake.png")
    day.see(phone, "lake.png")
    day.use(phone, "Restore in place")
    day.see(phone, "Your files were restored")
    assert seat.root("cmp /tmp/lake.png /home/bo/Pictures/lake.png; stat -c %U /home/bo/Pictures/lake.png") == "bo"
    day.told("the deleted photo is back")


def after_a_fire(day: Day, lost: list[Seat], seat: Seat, second: Seat, disk: str, words: str) -> None:
    # The member was added a moment ago, and settings may take five minutes.
    wait("a target has the member", lambda: "not stored on any target yet" not in lost[1].root("zoneward status"), 300)
    for old in lost:
        old.root("systemctl stop zoneward; umount /media/ann/Elements 2>/dev/null || true")
    seat.root(f"rm -r /home/ann/Pictures; mkdir -p /media/ann/Elements; mount {disk} /media/ann/Elements")
    browser = day.menu(seat)
    day.use(browser, "I have lost all")
    day.use(browser, "Search Elements")
    day.see(browser, "Enter the 24 recovery words")
    day.use(browser, "The 24 recovery words", words)
    day.use(browser, "Find my backups")
    day.see(browser, "Found your backups", "found")
    day.steps += 1
    browser.tick("desktop")
    day.use(browser, "Restore the files")
    day.see(browser, "Your files were restored")
    assert seat.root("base64 -w0 /home/ann/Pictures/lake.png") == base64.b64encode(photo()).decode()
    day.use(browser, "Continue")
    day.see(browser, "Items not yet restored", "not-back")
    day.told("after a fire, a new computer has the files of the first")

    second.root("rm -r /home/bo/Pictures")
    day.use(browser, "Replace it with a new computer")
    day.see(browser, "Add a computer")
    day.use(browser, "The 24 recovery words", words)
    let_in(day, seat, second, "laptop")
    day.use(second.browser, "See what is missing")
    day.see(second.browser, "Items not yet restored")
    day.use(second.browser, "The 24 recovery words", words)
    day.use(second.browser, "Show these settings")
    second.browser.see("member Bo")
    day.see(second.browser, "Items not yet restored", "question")
    day.use(second.browser, "Restore all of this")
    day.see(second.browser, "This step is finished")
    day.use(second.browser, "Continue")
    day.see(second.browser, "Items not yet restored")
    assert second.root("base64 -w0 /home/bo/Pictures/lake.png") == base64.b64encode(photo()).decode()
    assert "Bo" in second.root("cat /var/lib/zoneward/secrets/console.json")
    day.use(second.browser, "Do not restore")
    day.use(second.browser, "Remove from the list")
    day.see(second.browser, "Everything is restored", "all-back")
    assert not second.browser.texts(".callout"), second.browser.text()
    wait("the same list on the first one", lambda: '"not_back":[]' in seat.root("zoneward --json status"))
    day.told("the second computer has its files and its people, and the third is given up")


def main(run: str, disk: str, shots: str = "") -> None:
    day = Day(Path(shots) if shots else None)
    with ExitStack() as stack:
        people = (("desktop", "ann"), ("laptop", "bo"), ("study", "cy"), ("new", "ann"), ("newer", "bo"))
        seats = [Seat(stack, f"{run}-{machine}", user) for machine, user in people]
        for seat in seats:
            lake = f"/home/{seat.user}/Pictures/lake.png"
            seat.root(f"mkdir {Path(lake).parent}; echo {base64.b64encode(photo()).decode()} | base64 -d >{lake}")
            seat.root(f"chown -R {seat.user}: /home/{seat.user}")
        desktop, laptop, study, new, newer = seats
        guest = Seat(stack, desktop.container, "guest")
        assert "ot authorized" in guest.launch("zoneward") or "authentication agent" in guest.root("cat /tmp/complaint")
        guest.browser.open(desktop.launch("zoneward"))
        guest.browser.see("You do not have access to this page")
        try:
            words = first_computer(day, desktop, disk)
            further_computer(day, desktop, laptop, "laptop")
            further_computer(day, desktop, study, "study")
            phone_of_a_member(day, laptop, guest.browser)
            photo_comes_back(day, laptop, guest.browser)
            assert desktop.launch("zoneward") == "http://127.0.0.1:7440/"
            print(f"{len(day.met)} concepts:", *(f"  {name} ({where})" for name, where in day.met.items()), sep="\n")
            assert len(day.met) <= CONCEPTS_MAX
            after_a_fire(day, seats[:3], new, newer, disk, words)
        except Exception:
            for seat in (*seats, guest):
                print(f"-- {seat.container}, {seat.user}: {seat.browser.url()}\n{seat.browser.text()[:1500]}")
            raise


if __name__ == "__main__":
    main(*sys.argv[1:])
