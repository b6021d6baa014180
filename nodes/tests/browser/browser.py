"""Debian's Chromium, driven over WebDriver.

Live parts are exchanged at any moment, so nothing here keeps an element: each action finds its own, and begins again if
that goes stale.
"""

import base64
import http.client
import json
import os
import re
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import stopwatch
from waiting import PATIENCE, Failed, NotYet, wait

TAB, ENTER, SPACE = "\ue004", "\ue007", "\ue00d"
ELEMENT = "element-6066-11e4-a52e-4f735466cecf"
#: Errors that mean that the page changed under a call.
PASSING = re.compile(
    "stale element|no such element|not interactable|click intercepted|does not belong to the document|"
    "context|aborted by navigation|document unloaded|target navigated|No node with given id"
)
ARGUMENTS = [
    "--headless=new",
    "--no-sandbox",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--hide-scrollbars",
    "--disable-component-update",
    # The browser reaches this machine and nothing else. Names under .test are for the steps.
    "--host-resolver-rules=MAP *.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost",
]
#: Finds a visible control by its words. An exact match goes before a part.
BY_WORDS = """
const [selector, words, within] = arguments;
const name = (e) => (e.ariaLabel || e.labels?.[0]?.innerText || e.innerText || e.placeholder || '').trim();
const all = [...document.querySelectorAll(`:is(${within}) :is(${selector})`)].filter((e) => e.checkVisibility());
return all.find((e) => name(e) === words) ?? all.find((e) => name(e).includes(words))
    ?? all.find((e) => e.name === words) ?? null;
"""


class Browser:
    """One browser. `within` is always a CSS selector."""

    def __init__(self, stack: ExitStack, socks: int | None = None) -> None:
        """It ends when `stack` closes. With the port of a SOCKS server, all its connections go through that."""
        folder = Path(
            stack.enter_context(tempfile.TemporaryDirectory(prefix="zoneward-browser.", ignore_cleanup_errors=True))
        )
        self.downloads = folder / "downloads"
        self.downloads.mkdir()
        said = folder / "driver.log"
        with said.open("w") as log:
            environment = os.environ | {"TMPDIR": str(folder), "XDG_CONFIG_HOME": str(folder), "LC_ALL": "C.UTF-8"}
            driver = subprocess.Popen(
                ["chromedriver", "--port=0"], stdout=log, stderr=log, env=environment, process_group=0
            )
        stack.callback(driver.wait)
        stack.callback(os.killpg, driver.pid, signal.SIGKILL)
        self.port = int(wait("chromedriver", lambda: re.search(r"successfully on port (\d+)", said.read_text()))[1])
        self.session = ""
        through = [f"--proxy-server=socks5://127.0.0.1:{socks}", "--proxy-bypass-list=<-loopback>"]
        arguments = [*ARGUMENTS, *(through if socks else ["--no-proxy-server"])]
        wanted = {
            "acceptInsecureCerts": True,
            "goog:chromeOptions": {"args": arguments, "prefs": {"credentials_enable_service": False}},
            "goog:loggingPrefs": {"browser": "SEVERE"},
            "timeouts": {"script": PATIENCE * 1000, "pageLoad": PATIENCE * 1000},
        }
        self.session = "/" + self.call("", {"capabilities": {"alwaysMatch": wanted}})["sessionId"]
        self.resize(1280)

    def call(self, path: str, body: object = None, method: str | None = None) -> Any:
        """One call of WebDriver: POST with a body, GET without."""
        if body is not None and path.endswith(("/click", "/value", "/actions", "/url")):
            stopwatch.start()
        line = http.client.HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE * 2)
        try:
            sent = None if body is None else json.dumps(body)
            line.request(method or ("POST" if sent else "GET"), f"/session{self.session}{path}", sent)
            answer = line.getresponse()
            value = json.load(answer)["value"]
        finally:
            line.close()
        if answer.status != 200:
            why = f"{value['error']}: {value['message'].splitlines()[0]}"
            raise NotYet(why) if PASSING.search(why) else Failed(why)
        return value

    def cdp(self, command: str, **parameters: object) -> Any:
        return self.call("/goog/cdp/execute", {"cmd": command, "params": parameters})

    def run(self, script: str, *arguments: object) -> Any:
        """Runs the body of a function in the page. A promise is awaited."""
        return self.call("/execute/sync", {"script": script, "args": arguments})

    def reset(self) -> None:
        """Leaves one empty tab, without cookies, downloads or emulation."""
        old, fresh = self.call("/window/handles"), self.call("/window/new", {"type": "tab"})["handle"]
        for tab in old:
            self.switch(tab)
            self.call("/window", method="DELETE")
        self.switch(fresh)
        self.forget_cookies()
        self.resize(1280)
        self.complaints()
        # This setting ends with the tab through which it was made.
        self.cdp("Browser.setDownloadBehavior", behavior="allow", downloadPath=str(self.downloads))
        for file in self.downloads.iterdir():
            file.unlink()

    def forget_cookies(self) -> None:
        self.cdp("Network.clearBrowserCookies")

    def cookies(self) -> list[dict[str, Any]]:
        return list(self.cdp("Storage.getCookies")["cookies"])

    def tab(self) -> str:
        return str(self.call("/window"))

    def new_tab(self) -> str:
        """Opens a tab and goes there. Emulation belongs to each tab."""
        self.switch(self.call("/window/new", {"type": "tab"})["handle"])
        return self.tab()

    def switch(self, tab: str) -> None:
        self.call("/window", {"handle": tab})

    def resize(self, width: int) -> None:
        self.cdp("Emulation.setDeviceMetricsOverride", width=width, height=800, deviceScaleFactor=1, mobile=False)

    def theme(self, name: str) -> None:
        self.cdp("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": name}])

    def prefer(self, language: str) -> None:
        """Sets `Accept-Language`."""
        agent = self.cdp("Browser.getVersion")["userAgent"]
        self.cdp("Emulation.setUserAgentOverride", userAgent=agent, acceptLanguage=language)

    @contextmanager
    def without_script(self) -> Iterator[None]:
        """Pages that are opened meanwhile run no script of their own."""
        self.cdp("Emulation.setScriptExecutionDisabled", value=True)
        try:
            yield
        finally:
            self.cdp("Emulation.setScriptExecutionDisabled", value=False)

    def open(self, url: str) -> None:
        self.call("/url", {"url": url})

    def url(self) -> str:
        return str(self.call("/url"))

    def texts(self, within: str) -> list[str]:
        """The visible text of each element that fits, now."""
        script = "return [...document.querySelectorAll(arguments[0])].filter((e) => e.checkVisibility()).map((e) => e.innerText)"
        return list(wait("a page", lambda: [self.run(script, within)])[0])

    def text(self, within: str = "body") -> str:
        return "\n".join(self.texts(within))

    def see(self, words: str | re.Pattern[str], within: str = "body") -> str:
        """Waits until the words are shown, and returns them."""
        pattern = re.compile(re.escape(words)) if isinstance(words, str) else words
        return wait(f"{words!r} in {within}", lambda: pattern.search(self.text(within)))[0]

    def see_no(self, words: str, within: str = "body") -> None:
        """Waits until the words are gone."""
        wait(f"the end of {words!r} in {within}", lambda: words not in self.text(within))

    def arrive(self, ending: str) -> None:
        """Waits for a loaded page whose address ends so."""
        script = "return document.readyState === 'complete' && location.href.endsWith(arguments[0])"
        wait(f"an address that ends with {ending!r}", lambda: self.run(script, ending))

    def find(self, selector: str, words: str, within: str) -> str:
        """The path of an element in WebDriver. Use it at once, inside `wait`."""
        found = self.run(BY_WORDS, selector, words, within)
        if not found:
            raise NotYet("it is not there")
        return f"/element/{found[ELEMENT]}"

    def click(self, selector: str, words: str = "", within: str = "html") -> None:
        wait(f"{selector} {words!r}", lambda: [self.call(self.find(selector, words, within) + "/click", {})])

    def press(self, words: str, within: str = "html") -> None:
        """Clicks the button, link or summary with these words. Follow it with `see` or `arrive`."""
        self.click("a, button:enabled, summary", words, within)

    def tick(self, label: str, within: str = "html") -> None:
        self.click("[type=checkbox], [type=radio]", label, within)

    def fill(self, label: str, value: str, within: str = "html") -> None:
        """Types into the field with this label or name. A field for a file takes its path."""

        def typed() -> bool:
            field = self.find("input, textarea", label, within)
            self.call(field + "/clear", {})
            self.call(field + "/value", {"text": value})
            return True

        wait(f"the field {label!r}", typed)

    def choose(self, label: str, option: str, within: str = "html") -> None:
        """Chooses the option with these words in a `select`."""

        def chosen() -> bool:
            path = {"using": "xpath", "value": f'.//option[contains(., "{option}")]'}
            found = self.call(self.find("select", label, within) + "/element", path)
            self.call(f"/element/{found[ELEMENT]}/click", {})
            return True

        wait(f"{option!r} in {label!r}", chosen)

    def value(self, label: str, within: str = "html") -> str:
        field = "input, textarea, select"
        return str(
            wait(f"the field {label!r}", lambda: [self.call(self.find(field, label, within) + "/property/value")])[0]
        )

    def keys(self, text: str) -> None:
        """Types wherever the focus is."""
        strokes = [{"type": kind, "value": key} for key in text for kind in ("keyDown", "keyUp")]
        self.call("/actions", {"actions": [{"type": "key", "id": "keyboard", "actions": strokes}]})

    def focused(self) -> str:
        """The words of the control that has the focus."""
        script = "const e = document.activeElement; return e === document.body ? '' : e.ariaLabel || e.labels?.[0]?.innerText || e.innerText"
        return str(wait("a page", lambda: [self.run(script)])[0]).strip()

    def tab_to(self, words: str) -> None:
        """Presses Tab until the control with these words has the focus. Each stop on the way must show a ring."""
        for _ in range(120):
            if words in self.focused():
                return
            self.keys(TAB)
            if self.focused() and self.run("return getComputedStyle(document.activeElement).outlineStyle") == "none":
                raise Failed(f"{self.focused()!r} has the focus and does not show it")
        raise Failed(f"Tab does not reach {words!r}")

    def downloaded(self, name: str) -> bytes:
        """Waits for a download to end."""
        wait(f"the download of {name}", (self.downloads / name).exists)
        return (self.downloads / name).read_bytes()

    def screenshot(self, file: Path) -> None:
        """Saves the whole page."""
        width, height = self.run("return [innerWidth, document.documentElement.scrollHeight]")
        clip = {"x": 0, "y": 0, "width": width, "height": height, "scale": 1}
        shot = self.cdp("Page.captureScreenshot", captureBeyondViewport=True, clip=clip)
        file.write_bytes(base64.b64decode(shot["data"]))

    def complaints(self) -> list[str]:
        """Errors of scripts and breaches of the security policy since the last call. A page that asks another server is one."""
        return [
            entry["message"] for entry in self.call("/se/log", {"type": "browser"}) if entry.get("source") != "network"
        ]
