"""Pages that follow the zone by themselves."""

import re

from browser import ENTER, Browser
from servers import fetch, serve
from steps_auth import sign_in_elsewhere
from stopwatch import within
from waiting import wait
from zone import Device, Zone

#: Counts the streams that a page holds, in storage that all its tabs share.
COUNT_STREAMS = """
window.EventSource = class extends EventSource {
  key = `stream ${Math.random()}`;
  constructor(url) { super(url); localStorage[this.key] = 1; }
  close() { super.close(); localStorage.removeItem(this.key); }
};
"""


def test_21_eight_tabs_load_and_hold_one_stream(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    nas.sign_in(browser)
    tabs = []
    for _ in range(8):
        tabs.append(browser.new_tab())
        browser.cdp("Page.addScriptToEvaluateOnNewDocument", source=COUNT_STREAMS)
        browser.open(nas.url + "browsers")
        browser.see("Only this browser is signed in")
        within(21, 2, "each of eight tabs loads")
    wait("one stream", lambda: browser.run("return localStorage.length") == 1)
    sign_in_elsewhere(nas)
    for tab in reversed(tabs):
        browser.switch(tab)
        browser.see("2 browsers are signed in")


def test_eight_windows_that_are_all_shown_follow_too(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    nas.sign_in(browser)
    windows = [browser.call("/window/new", {"type": "window"})["handle"] for _ in range(8)]
    for window in windows:
        browser.switch(window)
        browser.open(nas.url + "browsers")
    sign_in_elsewhere(nas)
    for window in windows:
        browser.switch(window)
        browser.see("2 browsers are signed in")


def test_a_page_says_when_its_device_is_silent_and_goes_on_afterwards(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    nas.sign_in(browser, "browsers")
    browser.fill("New password", "half typed")
    nas.kill()
    browser.see("This computer is not responding")
    nas.up()
    sign_in_elsewhere(nas)
    browser.see("2 browsers are signed in")
    browser.see_no("This computer is not responding")
    assert browser.value("New password") == "half typed"


def test_a_page_that_is_signed_out_elsewhere_hides_its_content(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    nas.sign_in(browser, "browsers")
    nas.api(f"browsers/{nas.api('browsers')['items'][0]['id']}", method="DELETE")
    browser.arrive("login?next=browsers")


class Scripted:
    """A page whose live part the step writes, with the program's own script. It is busy, and has no stream."""

    def __init__(self, zone: Zone, device: Device) -> None:
        named = re.search(r'assets/[^"]*\.js', fetch(device.url + "login").body.decode())
        assert named
        self.script, self.rows, self.looks = fetch(device.url + named[0]).body, ["b"], 0
        self.url = serve(zone.stack, self.answer)

    def answer(self, path: str) -> tuple[dict[str, str], bytes] | None:
        if path != "/":
            others = {"/app.js": ("text/javascript", self.script), "/stop": ("text/plain", b"stopped")}
            return ({"content-type": others[path][0]}, others[path][1]) if path in others else None
        self.looks += 1
        rows = "".join(
            f"<li><details><summary>{self.looks} left out of {row}</summary>inside {row}</details>"
            f'<form action="/stop"><input type="hidden" name="id" value="{row}"><button>Stop {self.looks}</button></form></li>'
            for row in self.rows
        )
        body = f'<body data-stream="live" data-follow data-busy><ul id="part" data-live>{rows}</ul>'
        return {"content-type": "text/html"}, f'<!doctype html><script defer src="app.js"></script>{body}'.encode()


def test_open_details_the_focus_and_a_pressed_button_survive(zone: Zone, browser: Browser) -> None:
    page = Scripted(zone, zone.start())
    browser.open(page.url)
    browser.press("left out of b")
    browser.tab_to("Stop")
    for rows in (["a", "b"], ["b", "c"]):
        page.rows = rows
        wait("the new rows", lambda: [text[-1] for text in browser.texts("summary")] == page.rows)
        assert re.findall("inside .", browser.text()) == ["inside b"]
    browser.keys(ENTER)
    browser.arrive("stop?id=b")

    browser.open(page.url)
    x, y = browser.run("const r = document.querySelector('button').getBoundingClientRect(); return [r.x + 9, r.y + 9]")
    browser.cdp("Input.dispatchMouseEvent", type="mousePressed", x=x, y=y, button="left", clickCount=1)
    page.rows, before = ["a", "b"], page.looks
    wait("two looks", lambda: page.looks >= before + 2)
    browser.cdp("Input.dispatchMouseEvent", type="mouseReleased", x=x, y=y, button="left", clickCount=1)
    browser.arrive("stop?id=b")
