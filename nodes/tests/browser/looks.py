"""The checks that every page must pass, on the page that the browser shows."""

import importlib.metadata
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

from browser import Browser

#: Latin words that Chinese texts use too.
SHARED = re.compile(
    r"[KMGTPE]i?B|Zoneward|Linux|USB|NAS|WebDAV|SFTP|SSH|TLS|HTTPS?|URL|API|REST|UTC|ID|IP|CPU|UDP|VPN|ZIP|PDF"
    r"|Windows|Internet|Mac|ssh|ed|BEGIN|END|Docker|Compose|pdftoppm|poppler|utils|SMTP|root"
)
COMMAND = re.compile(r"\b(zoneward|sudo|systemctl)( [!-~]+)+")
#: A name is one word, so prose is two words in a row.
PROSE = re.compile(r"(?<![!-'*-~])[A-Za-z]{2,}[,.:;]? [A-Za-z]{2,}(?![/=@_-])")
#: A theme changes only colours, so the dark one gets only these rules.
OF_COLOURS = ["color-contrast", "link-in-text-block"]

AXE = """
const options = arguments[0] ? {runOnly: arguments[0]} : {rules: {'target-size': {enabled: true}}};
return axe.run(document, {...options, resultTypes: ['violations'], preload: false}).then((result) =>
    result.violations.map((v) => `${v.id} (${v.help}) at ${v.nodes.slice(0, 3).map((n) => n.target).join(', ')}`));
"""
#: The innermost elements that reach beyond the window, or whose content is wider than they are.
OVERFLOW = """
const wide = (e) => e.getBoundingClientRect().right > innerWidth + 1 || (e.clientWidth && e.scrollWidth > e.clientWidth + 1);
const all = [...document.querySelectorAll('html, body, body *')]
    .filter((e) => e.checkVisibility() && !e.closest('.unseen, .skip, svg *, option') && wide(e))
    .filter((e) => !e.matches('input, textarea, select') || e.getBoundingClientRect().right > innerWidth + 1);
return all.filter((e) => !all.some((other) => other !== e && e.contains(other))).slice(0, 3)
    .map((e) => `<${e.localName} class="${e.getAttribute('class') ?? ''}"> ${e.textContent.slice(0, 40)}`);
"""
#: The words of commands that run over two lines, though one would hold them.
SPLIT_WORDS = r"""
const split = [];
for (const code of document.querySelectorAll('.command code')) {
    for (const walk = document.createTreeWalker(code, NodeFilter.SHOW_TEXT); walk.nextNode();) {
        for (const word of walk.currentNode.data.matchAll(/[!-~]*-[!-~]*/g)) {
            const range = new Range();
            range.setStart(walk.currentNode, word.index);
            range.setEnd(walk.currentNode, word.index + word[0].length);
            const lines = [...range.getClientRects()];
            if (lines.length > 1 && lines.reduce((sum, line) => sum + line.width, 1) < code.clientWidth) split.push(word[0]);
        }
    }
}
return split;
"""
OWN_TEXTS = """
const own = (e) => !e.closest('[translate=no], code, textarea, noscript, style, body [lang]');
const texts = [];
for (const walk = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT); walk.nextNode();) {
    if (own(walk.currentNode.parentElement)) texts.push(walk.currentNode);
}
"""
WORDS = (
    OWN_TEXTS
    + """
const named = [...document.body.querySelectorAll('*')].filter(own)
    .flatMap((e) => ['aria-label', 'placeholder', 'title', 'alt'].map((name) => e.getAttribute(name) ?? ''));
return [...texts.map((text) => text.data), ...named];
"""
)
#: The program's sentences hold names, so `WORDS` leaves them out. Marking a text as English does not excuse it.
TOLD = """
const texts = [];
for (const walk = document.createTreeWalker(document.querySelector('main'), NodeFilter.SHOW_TEXT); walk.nextNode();) {
    const e = walk.currentNode.parentElement;
    if (e.closest('.told, main [lang]') && !e.closest('.name, code')) texts.push(walk.currentNode.data);
}
return texts;
"""
LENGTHEN = (
    OWN_TEXTS
    + r"""
for (const text of texts) text.data = text.data.replace(/\p{L}+/gu, (word) => word + word.slice(0, Math.round(word.length * .4)));
"""
)


@cache
def axe_source() -> str:
    package = importlib.metadata.distribution("axe-playwright-python")
    return Path(str(package.locate_file("axe_playwright_python/axe.min.js"))).read_text()


def axe(browser: Browser, rules: list[str] | None = None) -> list[str]:
    if not browser.run("return 'axe' in window"):
        browser.cdp("Runtime.evaluate", expression=axe_source() + ";0")
    return list(browser.run(AXE, rules))


def overflow(browser: Browser) -> list[str]:
    return [f"too wide: {element}" for element in browser.run(OVERFLOW)]


def split_words(browser: Browser) -> list[str]:
    return [f"a command is broken inside {word!r}" for word in browser.run(SPLIT_WORDS)]


def english(browser: Browser) -> list[str]:
    """English words in a Chinese page."""
    if not browser.run("return document.documentElement.lang").startswith("zh"):
        return []
    own = [
        text
        for text in browser.run(WORDS)
        if any(not SHARED.fullmatch(word) for word in re.findall("[A-Za-z]{2,}", text))
    ]
    told = [text for text in browser.run(TOLD) if PROSE.search(COMMAND.sub("", text))]
    return [f"English: {text.strip()!r}" for text in own + told]


def faults(browser: Browser, short: bool = False) -> Iterator[str]:
    """All checks. They open each `details` and lengthen the texts, so load the page again before further use.

    `short`: axe sees each theme at one width. The page in the other language gets the other width.
    """
    is_english = browser.run("return document.documentElement.lang").startswith("en")
    browser.run("for (const details of document.querySelectorAll('details')) details.open = true")
    yield from english(browser)
    for theme, rules in (("dark", OF_COLOURS), ("light", None)):
        browser.theme(theme)
        one = 390 if is_english == (theme == "dark") else 1280
        for width in (one,) if short else (390, 1280):
            browser.resize(width)
            yield from (f"{width} px, {theme}: {fault}" for fault in axe(browser, rules))
    # 640 px is a window of 1280 px at 200 %.
    yield from at_widths(browser, (320, 390, 640, 1280), "")
    browser.run(LENGTHEN)
    yield from at_widths(browser, (390, 1280), ", longer texts")
    yield from browser.complaints()


def at_widths(browser: Browser, widths: tuple[int, ...], note: str) -> Iterator[str]:
    for width in widths:
        browser.resize(width)
        yield from (f"{width} px{note}: {fault}" for fault in overflow(browser) + split_words(browser))
