#!/usr/bin/env python3
"""Checks that the users' pages agree with the code and with their Chinese twins, and that they name no old release.

The developers' pages must name no commit and no processor: both go stale, and benchmarks.md has those of today.
"""

import re
import sys
from collections import Counter
from collections.abc import Iterator

from pages import TOP, tokens

UPGRADES = TOP / "docs/everyday/upgrades.md"
# A constant of the code, and the words with which one page states it. Other pages link there.
CONSTANTS = [
    ("consensus/model/src/health/quotas.rs", "SOON_DAYS", "docs/everyday/retention.md", "a target {} days before it is full"),
    ("nodes/ops/src/health/issues/rules.rs", "FULL_DAYS", "docs/everyday/retention.md", "From {} days before, that is a warning"),
    ("nodes/src/passphrase.rs", "STRONG_LEN_MIN", "docs/reference/security.md", "should have at least {},"),
    ("nodes/http/src/console_auth/password.rs", "LENGTH", "docs/reference/security.md", "should have at least {},"),
    ("nodes/ops/src/access/kit.rs", "RECOVER", "docs/recovery/disaster.md", "```sh {} ```"),
]
# Translations wrap their lines in other places, but have as many of these.
PARTS = {"heading_open": "headings", "tr_open": "rows of tables", "list_item_open": "items of lists", "fence": "blocks"}
# A commit within a command passes, because it has no backticks of its own.
COMMIT_OR_PROCESSOR = re.compile(r"`(?=\d*[a-f])(?=[a-f]*\d)[0-9a-f]{7,40}`|\b(Xeon|EPYC|Ryzen|Zen \d|Core i\d|Celeron|Cortex|Graviton)")
# The id in an example, and the figures on which a decision rests: the goals for a build, and the choice of a hash.
NAMED_ON_PURPOSE = ["`1a2b3c4d`", "The goals hold for two idle cores of a Xeon", "on one core of an AMD EPYC (Zen 3, AVX2)"]


def user_pages() -> list[str]:
    pages = [*TOP.glob("README*.md"), *TOP.glob("docs/**/*.md")]
    return sorted(str(page.relative_to(TOP)) for page in pages if not page.is_relative_to(TOP / "docs/dev"))


def old_release_pattern() -> re.Pattern[str]:
    """Matches the version, commit or feature level of each release in the table of the upgrades, but the first."""
    rows = re.findall(r"(?m)^\| `(\d+\.\d+)\.\d+[^|]*\| ([^|]+) \| (\d+) \|", UPGRADES.read_text())
    if len(rows) < 2:
        sys.exit(f"{UPGRADES} has no table of releases")
    names = []
    for version, commit, level in rows[1:]:
        number = re.escape(version)
        names.append(rf"(?<![\d.]){number}(\.\d+(?!\.?\d)| or (older|newer|later)| 或更| 版)")
        names += [rf"(release|version|zoneward)\s+{number}\b", commit, rf"(feature\s+level|功能级别)\s+{level}\b"]
    return re.compile("|".join(names), re.IGNORECASE)


def old_releases(name: str, pattern: re.Pattern[str]) -> Iterator[str]:
    if TOP / name != UPGRADES:
        for match in pattern.finditer((TOP / name).read_text()):
            yield f"{name}: `{match[0]}` names an old release. That belongs in docs/everyday/upgrades.md"


def commits_and_processors() -> Iterator[str]:
    for page in sorted(TOP.glob("docs/dev/**/*.md")):
        if page.name == "benchmarks.md":
            continue
        text = " ".join(page.read_text().split())
        for words in NAMED_ON_PURPOSE:
            text = text.replace(words, "")
        for match in COMMIT_OR_PROCESSOR.finditer(text):
            yield f"{page.relative_to(TOP)}: {match[0]} is a commit or a processor. Name the release, or leave it out"


def parts_of(name: str) -> Counter[str]:
    # A page may leave out an answer that it cannot show in its language.
    return Counter(PARTS[t.type] for t in tokens(TOP / name) if t.type in PARTS and t.info != "text")


def twin_differences(name: str) -> Iterator[str]:
    if name.endswith(".zh.md"):
        twin = name.removesuffix(".zh.md") + ".md"
        chinese = parts_of(name)
        english = parts_of(twin)
        for part in PARTS.values():
            if chinese[part] != english[part]:
                yield f"{name} has {chinese[part]} {part}, and {twin} has {english[part]}"


def wrong_constants() -> Iterator[str]:
    for source, constant, name, words in CONSTANTS:
        value = re.search(rf'const {constant}: [^=]+= (?:"([^"]+)"|(\d+))', (TOP / source).read_text())
        if not value:
            yield f"{source} has no constant {constant}"
            continue
        wanted = words.format(value[1] or value[2])
        if wanted not in " ".join((TOP / name).read_text().split()):
            yield f"{name} does not say `{wanted}`, as {constant} in {source} demands"


def main() -> int:
    pattern = old_release_pattern()
    names = user_pages()
    faults = [*wrong_constants(), *commits_and_processors()]
    for name in names:
        faults += [*old_releases(name, pattern), *twin_differences(name)]
    print(*faults, f"agreement: {len(names)} pages, {len(faults)} faults", sep="\n")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
