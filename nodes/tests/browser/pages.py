#!/usr/bin/env python3
"""Checks every example of every page in Chromium, under the console's own headers.

`ZONEWARD_PAGES=FOLDER cargo test -p zoneward-console --lib` writes the examples. Each is checked in light and dark, at 390 and
1280 px: axe finds nothing, nothing is too wide (also at 320 px, at 200 % and with texts 40 % longer), no boxes touch, and no
English word stands in a Chinese page.
"""

import argparse
import itertools
import mimetypes
import re
import sys
from contextlib import ExitStack
from pathlib import Path

import looks
from browser import Browser
from photos import encoded, landscape
from servers import serve

HEADERS = Path(__file__).resolve().parents[3] / "nodes/console/src/widgets/assets/headers.txt"
#: Boxes that stand on each other without a gap.
TOUCHING = """
const boxes = [...document.querySelectorAll('.callout, .card, .command, .running, .figures, table')]
    .filter((e) => e.checkVisibility()).map((e) => [e, e.getBoundingClientRect()]);
const touches = (a, b) => Math.abs(b.top - a.bottom) < 3 && a.left < b.right && b.left < a.right;
return boxes.filter(([, a]) => boxes.some(([, b]) => touches(a, b))).map(([e]) => e.textContent.slice(0, 40));
"""


def serve_examples(stack: ExitStack, folder: Path) -> str:
    headers = dict(line.split(": ", 1) for line in HEADERS.read_text().splitlines())
    seeds = itertools.count()

    def answer(path: str) -> tuple[dict[str, str], bytes] | None:
        if path == "/files/thumbnail":
            return {"content-type": "image/jpeg"}, encoded(landscape(next(seeds), 240))
        file = folder / path.lstrip("/")
        if ".." in path or not file.is_file():
            return None
        kind = {"content-type": f"{mimetypes.guess_type(file)[0]}; charset=utf-8", "cache-control": "max-age=3600"}
        # No zone stands behind an example, so it must not follow one.
        return headers | kind, re.sub(rb' data-stream="[^"]*"', b"", file.read_bytes())

    return serve(stack, answer)


def shoot(browser: Browser, name: str, folder: Path) -> None:
    for theme in ("light", "dark"):
        browser.theme(theme)
        for width in (360, 1280):
            browser.resize(width)
            browser.screenshot(folder / f"{name}.{width}.{theme}.png")


def touching(browser: Browser) -> list[str]:
    return [f"a box touches the next: {text!r}" for text in browser.run(TOUCHING)]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("names", nargs="*", help="only files with one of these in their name, such as home-bad or .zh")
    parser.add_argument(
        "--shots", type=Path, metavar="FOLDER", help="save NAME.LANGUAGE.WIDTH.THEME.png of each page there"
    )
    parser.add_argument("--short", action="store_true", help="the two languages of a page share axe's widths")
    parser.add_argument("--no-checks", action="store_true", help="only make the screenshots")
    a = parser.parse_args()
    files = [
        file for file in sorted(a.folder.glob("*.html")) if not a.names or any(name in file.name for name in a.names)
    ]
    if not files:
        parser.error(f"no such page in {a.folder}")
    failed = 0
    with ExitStack() as stack:
        address, browser = serve_examples(stack, a.folder), Browser(stack)
        for file in files:
            browser.open(f"{address}/{file.name}")
            if a.shots:
                a.shots.mkdir(parents=True, exist_ok=True)
                shoot(browser, file.stem, a.shots)
            faults = [] if a.no_checks else [*touching(browser), *looks.faults(browser, a.short)]
            failed += bool(faults)
            for fault in faults:
                print(f"{file.stem}: {fault}", flush=True)
    print(f"{len(files)} pages, " + ("not checked" if a.no_checks else f"{failed} with faults"))
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
