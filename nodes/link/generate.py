#!/usr/bin/env python3
"""Writes backup.ld anew: the functions that a small backup runs, as patterns for the linker.

Run it before a release, on x86-64 with Rust's own linker. It builds the program, and needs valgrind.
"""

import os
import re
import subprocess
import sys
import tempfile
from bisect import bisect_left
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
# One more pattern must keep so many bytes of other code out. Fewer and shorter patterns last longer.
PATTERN_PRICE = 2000
# valgrind shows the program another processor, so it would miss some of this assembly.
ASSEMBLY = ["*-blake3_*(.text)", "*-bignum_*25519*(.text)", "*-edwards25519_*(.text)"]
HEAD = "/* Written by generate.py. A pattern that no longer matches does no harm. */"


@dataclass
class Section:
    """A function, or a file of assembly. `key` is the pattern of its object file, then the words of its name."""

    key: list[str]
    size: int
    runs: bool


def build(work: Path) -> Path:
    """Builds the program, and leaves the linker's map in `work`."""
    cargo = ["cargo", "rustc", "--locked", "--release", "--bin", "zoneward", "--", f"-Clink-arg=-Wl,-Map={work}/map"]
    subprocess.run(cargo, cwd=HERE.parent, check=True)
    return Path(os.environ.get("CARGO_TARGET_DIR", HERE.parents[1] / "target")) / "release" / "zoneward"


def addresses_that_run(program: Path, work: Path) -> list[int]:
    """Traces a backup without a change, and one with a new file."""
    env = dict(os.environ, ZONEWARD_HOME=str(work / "home"), ZONEWARD_PASSPHRASE="only for a trace")
    source = work / "source"
    trace = ["valgrind", "--quiet", "--tool=callgrind", "--dump-instr=yes", "--compress-strings=no"]
    trace += ["--compress-pos=no", f"--callgrind-out-file={work}/trace.%p", f"--log-file={work}/log"]

    def run(*command: str | Path) -> None:
        subprocess.run(command, env=env, stdout=subprocess.DEVNULL, check=True)

    source.mkdir()
    (source / "film").write_bytes(os.urandom(32 << 20))
    run(program, "--quiet", "init", "--target", work / "target")
    run(program, "--quiet", "backup", source)
    run(*trace, program, "--quiet", "backup", source)
    (source / "letter").write_text("one more file\n" * 1000)
    run(*trace, program, "backup")
    objects = "".join(path.read_text() for path in work.glob("trace.*")).split("\nob=")
    own = "".join(lines for lines in objects if lines.startswith(f"{program.resolve()}\n"))
    return sorted({int(address, 16) for address in re.findall(r"^0x\w+", own, re.MULTILINE)})


def key_of(member: str, name: str) -> list[str]:
    """Leaves out the hashes, which differ from one build to the next."""
    crate = re.search(r"\.(\w+)\.\w+-cgu\.", member)
    scope = f"*.{crate[1]}.*-cgu.*" if crate else f"*-{member.partition('-')[2]}*"
    name = re.sub(r"17h[0-9a-f]{16}E.*", "17h", name)
    return [scope, *re.findall(r"\d*[A-Za-z_]+|\$\w+\$|.", name)]


def sections(linker_map: Path, running: list[int]) -> list[Section]:
    """The code of all libraries in a map of LLD."""
    line = r"^ *(\w+) +\w+ +(\w+) +\d+ +.*\.rlib\((.*)\):\((\.text.*)\)$"
    found = []
    for at, length, member, name in re.findall(line, linker_map.read_text(), re.MULTILINE):
        start, size = int(at, 16), int(length, 16)
        runs = bisect_left(running, start) < bisect_left(running, start + size)
        found.append(Section(key_of(member, name), size, runs))
    return found


def cheapest(group: list[Section], depth: int) -> tuple[int, list[list[str]]]:
    """The beginnings of keys that cover all running sections of a group, and their price in bytes."""
    if not any(section.runs for section in group):
        return 0, []
    whole = sum(section.size for section in group) + PATTERN_PRICE, [group[0].key[:depth]]
    if any(len(section.key) == depth for section in group):
        return whole
    branches = defaultdict(list)
    for section in group:
        branches[section.key[depth]].append(section)
    parts = [cheapest(branch, depth + 1) for branch in branches.values()]
    split = sum(price for price, _ in parts), [key for _, keys in parts for key in keys]
    return whole if depth > 0 and whole[0] <= split[0] else split


def script(keys: list[list[str]]) -> str:
    names = defaultdict(list)
    for scope, *words in sorted(keys):
        names[scope].append(("".join(words) if len(words) > 1 else ".text") + "*")
    rules = [scope + "(" + "\n  ".join(each) + ")" for scope, each in names.items()]
    # The section keeps its name, because valgrind knows no other. The linker adds the other code by itself.
    end = "backup_code_end = .; } } INSERT BEFORE .fini;"
    return "\n".join([HEAD, "SECTIONS { .text : {", *ASSEMBLY, *rules, end, ""])


def main() -> None:
    sys.setrecursionlimit(10_000)
    with tempfile.TemporaryDirectory() as folder:
        work = Path(folder)
        program = build(work)
        found = sections(work / "map", addresses_that_run(program, work))
    running = sum(section.size for section in found if section.runs)
    if running == 0:
        sys.exit("the map names no function that ran: is the linker LLD?")
    price, keys = cheapest(found, 0)
    (HERE / "backup.ld").write_text(script(keys))
    print(f"{running:,} bytes run; {len(keys)} patterns gather {price - len(keys) * PATTERN_PRICE:,} bytes")


if __name__ == "__main__":
    main()
