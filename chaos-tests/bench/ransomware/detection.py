#!/usr/bin/env python3
"""Measures the detection of ransomware on real files: how many attacked files it finds, and what it wrongly takes for
encrypted after real upgrades and edits.

Tune on one half, and report on the other. Needs Debian with its archive, PyPI, Pillow, exiftool, ffmpeg and flac.
"""

import argparse
import json
import os
import shutil
import subprocess
import tempfile
from collections import Counter
from pathlib import Path
from random import Random
from typing import Any

import corpus
import edits
from attacks import ATTACKS, Attack


class Zone:
    """A zone whose only source is `folder`."""

    def __init__(self, program: Path, work: Path) -> None:
        self.program = program
        self.top = Path(tempfile.mkdtemp(dir=work))
        self.folder = self.top / "files"
        self.folder.mkdir()
        self.run("init", "--target", str(self.top / "target"), "--sector-min", "1MiB")

    def run(self, *arguments: str) -> list[Any]:
        env = os.environ | {
            "ZONEWARD_HOME": str(self.top / "zone"),
            "ZONEWARD_PASSPHRASE": "a passphrase for tests",
        }
        done = subprocess.run(
            [self.program, "--json", *arguments],
            env=env,
            input=b"",
            capture_output=True,
            check=False,
        )
        assert done.returncode in (0, 3) or arguments[0] == "status", (
            done.stdout[-999:] + done.stderr[-999:]
        )
        return [json.loads(line) for line in done.stdout.splitlines()]

    def back_up(self) -> None:
        self.run("backup", str(self.folder))

    def has_alarm(self) -> bool:
        """Of ransomware. A change of most files raises another kind."""
        return any(
            problem["facts"].get("ruined")
            for problem in self.run("status")[-1]["troubles"]
        )

    def judged(self) -> tuple[set[Path], set[Path]]:
        """The files that an undo would replace, and those that it names as not judged."""
        lines = self.run("undo", str(self.folder))
        found = {Path(line["path"]) for line in lines if line["type"] == "item"}
        return found, {
            Path(line["path"]) for line in lines if line.get("why") == "unjudged"
        }


def raises_alarm(zone: Zone, attack: Attack, files: dict[Path, bytes]) -> bool:
    """Attacks 60 of 200 files. The undo must then give back each that it finds."""
    random = Random(str(attack))
    chosen = {
        zone.folder / path.name: files[path]
        for path in random.sample(sorted(files), 200)
    }
    for path, content in chosen.items():
        path.write_bytes(content)
    zone.back_up()
    for path in list(chosen)[:60]:
        attack.encrypt(random, chosen[path], path)
    zone.back_up()
    has_alarm = zone.has_alarm()
    found, _ = zone.judged()
    zone.run("undo", str(zone.folder), "--apply")
    assert all(path.read_bytes() == chosen[path] for path in found), attack
    shutil.rmtree(zone.top)
    return has_alarm


def share(part: int, whole: int) -> str:
    return f"{100 * part / whole:.1f} %" if whole else "-"


def measure_attacks(
    program: Path, work: Path, source: Path, only: str, misses: Path | None
) -> None:
    zone = Zone(program, work)
    shutil.copytree(source, zone.folder, dirs_exist_ok=True)
    zone.back_up()
    files = {path: path.read_bytes() for path in sorted(zone.folder.glob("*/*"))}
    formats = Counter(path.parent.name for path in files)
    print(
        f"{len(files)} files of {len(formats)} formats, {sum(map(len, files.values())) >> 20} MiB\n"
    )
    print("| attack | files | found | named | were noise | found | named | alarm |")
    by_format: Counter[tuple[str, bool, bool]] = Counter()
    for attack in (attack for attack in ATTACKS if only in str(attack)):
        random = Random(str(attack))
        hit = {
            path: attack.encrypt(random, content, path)
            for path, content in files.items()
        }
        found, named = zone.judged()
        row = [str(attack)]
        for was_noise in (False, True):
            paths = {path for path, was in hit.items() if was is was_noise}
            left = paths - found
            row += [
                str(len(paths)),
                share(len(paths & found), len(paths)),
                share(len(left & named), len(paths)),
            ]
            by_format.update(
                (path.parent.name, was_noise, path in found) for path in paths
            )
            if misses:
                with misses.open("a") as out:
                    out.writelines(
                        f"{attack}\t{was_noise}\t{it in named}\t{len(files[it])}\t{it}\n"
                        for it in left
                    )
        row.append("yes" if raises_alarm(Zone(program, work), attack, files) else "NO")
        print(f"| {' | '.join(row)} |", flush=True)
        for path in (path for path, was in hit.items() if was is not None):
            Path(f"{path}.qepi").unlink(missing_ok=True)
            path.write_bytes(files[path])
    print(
        "\n| format | files | found, in all attacks | found of those that were noise |"
    )
    for name, count in formats.most_common():
        shares = [
            share(
                by_format[name, it, True],
                by_format[name, it, True] + by_format[name, it, False],
            )
            for it in (False, True)
        ]
        print(f"| {name} | {count} | {' | '.join(shares)} |")
    shutil.rmtree(zone.top)


def measure_change(zone: Zone, name: str, change: edits.Change) -> None:
    change(zone.folder, zone.back_up)
    [source] = zone.run("backup", str(zone.folder))[-1]["sources"]
    found, named = zone.judged()
    print(
        f"| {name} | {source['files']} | {len(found)} | {len(named)} | {int(zone.has_alarm())} |",
        flush=True,
    )
    for path in sorted(found)[:5]:
        print(f"  called encrypted: {path.relative_to(zone.folder)}")
    shutil.rmtree(zone.top)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument(
        "cache",
        type=Path,
        help="a folder for the downloads and the corpus, which needs 8 GB",
    )
    parser.add_argument("half", choices=["tune", "report"])
    parser.add_argument("--part", choices=["attacks", "upgrades", "edits"])
    parser.add_argument(
        "--only",
        default="",
        help="only the attacks and changes with this in their names",
    )
    parser.add_argument(
        "--misses",
        type=Path,
        help="a file that gets a line for each attacked file that is not found",
    )
    options = parser.parse_args()
    program = options.program.resolve()
    cache = options.cache.resolve()
    source = corpus.build(cache, options.half)
    with tempfile.TemporaryDirectory() as work:
        if options.part in (None, "attacks"):
            measure_attacks(program, Path(work), source, options.only, options.misses)
        for part, changes in (
            ("upgrades", edits.upgrades(cache, options.half)),
            ("edits", edits.edits(source)),
        ):
            if options.part in (None, part):
                print(f"\n| {part} | files | called encrypted | not judged | alarms |")
                for name, change in changes:
                    if options.only in name:
                        measure_change(Zone(program, Path(work)), name, change)


if __name__ == "__main__":
    main()
