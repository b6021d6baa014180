#!/usr/bin/env python3
"""Fails if the product's Rust code starts a program anywhere but in `sectors/base/src/child`."""

import re
import sys
from pathlib import Path

from dense import product_code

# `exec` is missing here, because it makes no child.
SPAWN = re.compile(r"\.spawn\(\)|Command::(?:spawn|output|status)\b")
# Other types have methods of these names too. So they count only in a file that builds a command.
RUN = re.compile(r"\.(?:output|status)\(\)")
BUILDS = re.compile(r"process::(?:\{[^}]*)?\b(?:Command|Stdio)\b|\.args?\([^)]|\bprogram\(\"")

# The beginning of a path, the call that is allowed there, and why.
EXCEPTIONS = [
    ("sectors/base/src/child", ".spawn()", "the runner itself"),
    ("actors/sources/src/kinds/database/", ".output()", "a method of `site::ToolCall`, which starts a `Tool`"),
    ("nodes/src/commands/trial/devices.rs", ".status()", "a question to a daemon"),
]


def check(top: Path, exceptions: list[tuple[str, str, str]]) -> list[str]:
    """Returns each bare start of a program, and each exception that nothing needs."""
    errors = []
    unused = set(exceptions)
    for path, text in product_code(top).items():
        calls = SPAWN.findall(text)
        if BUILDS.search(text):
            calls += RUN.findall(text)
        for call in sorted(set(calls)):
            fitting = {row for row in exceptions if str(path).startswith(row[0]) and call == row[1]}
            unused -= fitting
            if not fitting:
                errors.append(f"{path}: `{call}`: start programs through `child`. If this starts none, list it in .ci/spawns.py")
    return errors + [f"{path} no longer has `{call}`: remove its exception" for path, call, _ in sorted(unused)]


if __name__ == "__main__":
    sys.exit("\n".join(check(Path(__file__).resolve().parent.parent, EXCEPTIONS)) or None)
