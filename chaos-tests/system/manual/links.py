#!/usr/bin/env python3
"""Checks that each relative link in the Markdown files leads to a file, and to a heading or anchor in it."""

import re
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from urllib.parse import unquote, urlsplit

from markdown_it.token import Token
from pages import TOP, tokens


def slug(heading: Token) -> str:
    """The anchor that GitHub gives a heading."""
    text = "".join(part.content for part in heading.children or [] if part.type in ("text", "code_inline"))
    return re.sub(r"[^\w\- ]", "", text.lower()).replace(" ", "-")


@cache
def anchors(page: Path) -> set[str]:
    found = set(re.findall(r'<a id="([^"]+)"', page.read_text()))
    seen: Counter[str] = Counter()
    for before, token in zip(tokens(page), tokens(page)[1:]):
        if before.type == "heading_open":
            name = slug(token)
            found.add(f"{name}-{seen[name]}" if seen[name] else name)
            seen[name] += 1
    return found


def links(page: Path) -> Iterator[tuple[int, str]]:
    line = 0
    for token in tokens(page):
        line = token.map[0] + 1 if token.map else line
        for part in token.children or []:
            if link := part.attrs.get("href", part.attrs.get("src")):
                yield line, unquote(str(link))


def fault(page: Path, link: str) -> str | None:
    url = urlsplit(link)
    if url.scheme:
        return None
    to = (page.parent / url.path).resolve() if url.path else page
    if not to.exists() or not to.is_relative_to(TOP):
        return "no such file"
    if url.fragment and not (to.suffix == ".md" and url.fragment in anchors(to)):
        return "no such heading"
    return None


def main() -> int:
    names = subprocess.check_output(["git", "ls-files", "-co", "--exclude-standard", "*.md"], cwd=TOP, text=True)
    found = [(name, line, link) for name in names.splitlines() for line, link in links(TOP / name)]
    faults = [f"{name}:{line}: {link}: {why}" for name, line, link in found if (why := fault(TOP / name, link))]
    print(*faults, f"links: {len(found) - len(faults)} passed, {len(faults)} failed", sep="\n")
    return 1 if faults or not found else 0


if __name__ == "__main__":
    sys.exit(main())
