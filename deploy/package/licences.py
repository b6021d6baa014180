#!/usr/bin/env python3
"""Writes LICENSES.txt beside this script: the notices that the libraries in the program ask for.

usage: licences.py [--check | --list]
  --check    only fail if the file is not what Cargo.lock gives
  --list     only print each library with its version and licence
"""

import json
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
FILE = HERE / "LICENSES.txt"
PLATFORMS = ["x86_64-unknown-linux-gnu", "aarch64-unknown-linux-gnu"]
# Libraries under these need no text of their own: the first is Zoneward's licence, and the others ask for nothing.
PLAIN = ["Apache-2.0", "CC0-1.0", "0BSD", "Unlicense"]
LICENCE = re.compile(r"(licen[cs]e|copying|copyright)", re.IGNORECASE)
HEAD = """The program zoneward contains the libraries below, and the standard library of Rust (MIT or Apache-2.0).
Their sources are on crates.io. Where one offers a choice, Apache-2.0 is taken.
This software is based in part on the work of the Independent JPEG Group.
deploy/package/licences.py writes this file.
"""

Package = dict[str, Any]


def linked(platform: str) -> list[Package]:
    """Other people's crates that end up in the program. Macros and build tools do not."""
    command = ["cargo", "metadata", "--locked", "--format-version", "1", "--filter-platform", platform]
    metadata = json.loads(subprocess.run(command, cwd=HERE, check=True, stdout=subprocess.PIPE).stdout)
    packages = {package["id"]: package for package in metadata["packages"]}
    needs = {node["id"]: node["deps"] for node in metadata["resolve"]["nodes"]}
    todo = [key for key, package in packages.items() if package["name"] == "zoneward"]
    found: dict[str, Package] = {}
    while todo:
        key = todo.pop()
        if key not in found and not any("proc-macro" in target["kind"] for target in packages[key]["targets"]):
            found[key] = packages[key]
            todo += [need["pkg"] for need in needs[key] if any(way["kind"] is None for way in need["dep_kinds"])]
    return [package for package in found.values() if package["source"]]


def plain_licence(package: Package) -> str | None:
    expression = package["license"] or ""
    choices = [choice.strip() for choice in re.split(r" OR |/", expression)]
    return None if " AND " in expression else next((name for name in PLAIN if name in choices), None)


def licence_files(package: Package) -> list[Path]:
    top = Path(package["manifest_path"]).parent
    below = top.rglob("*") if package["links"] else top.iterdir()
    return sorted(path for path in below if path.is_file() and LICENCE.match(path.name))


def texts(package: Package, packages: list[Package]) -> list[str]:
    """The crate's notices, and its licences with those of the C code that it brings."""
    files = sorted(Path(package["manifest_path"]).parent.glob("NOTICE*"))
    if not plain_licence(package) or package["links"]:
        own = licence_files(package)
        # A repository may publish its licence with only one of its crates.
        for other in packages:
            if not own and package["repository"] and all(other[key] == package[key] for key in ("repository", "license")):
                own = licence_files(other)
        if not own:
            sys.exit(f"{package['name']} is under {package['license']}, and has no file that says so")
        files += own
    all_texts = ["\n".join(line.rstrip() for line in path.read_text().strip("\n").splitlines()) for path in files]
    # Zstandard may be taken under BSD or the GPL, and Apache's text comes with Zoneward.
    left_out = ("GNU GENERAL PUBLIC LICENSE", "Apache License")
    return [text for text in all_texts if not text.lstrip().startswith(left_out)]


def wrapped(names: set[str]) -> str:
    return "\n".join(re.findall(r"\S.{0,116}(?:,|$)", ", ".join(sorted(names))))


def content() -> str:
    plain: dict[str, set[str]] = defaultdict(set)
    # Texts that differ only in their line breaks are printed once.
    worded: dict[str, tuple[str, set[str]]] = {}
    packages = [package for platform in PLATFORMS for package in linked(platform)]
    for package in sorted(packages, key=lambda package: (package["name"], package["version"])):
        if licence := plain_licence(package):
            plain[licence].add(package["name"])
        for text in texts(package, packages):
            worded.setdefault(" ".join(text.split()), (text, set()))[1].add(package["name"])
    parts = [f"Under {licence}:\n\n{wrapped(names)}" for licence, names in sorted(plain.items())]
    parts += [f"{wrapped(names)}:\n\n{text}" for text, names in worded.values()]
    return HEAD + "".join(f"\n{'=' * 79}\n{part}\n" for part in parts)


def main() -> None:
    if sys.argv[1:] == []:
        FILE.write_text(content())
    elif sys.argv[1:] == ["--list"]:
        rows = {f"{p['name']}\t{p['version']}\t{p['license']}" for platform in PLATFORMS for p in linked(platform)}
        print("library\tversion\tlicence", *sorted(rows), sep="\n")
    elif sys.argv[1:] != ["--check"]:
        sys.exit(__doc__)
    elif FILE.read_text() != content():
        sys.exit(f"{FILE} is old: run {Path(__file__).name}")


if __name__ == "__main__":
    main()
