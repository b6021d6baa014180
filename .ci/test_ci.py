"""Tests of slot.py, dense.py and spawns.py, on small repositories."""

import contextlib
import io
import json
import os
import re
import subprocess
import tempfile
import unittest
from fnmatch import fnmatch
from pathlib import Path

import dense
import slot
import spawns

TOP = Path(__file__).resolve().parent.parent


class Repository(unittest.TestCase):
    def setUp(self) -> None:
        self.top = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.time = 1_800_000_000
        slot.git(self.top, "init", "-q")

    def append(self, name: str, text: str) -> None:
        path = self.top / name
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("a") as file:
            file.write(text)


class Slots(Repository):
    def submit(self, path: str, lines: int = 1, hours_later: int = 3) -> str:
        self.time += hours_later * 3600
        self.append(path, "line\n" * lines)
        slot.git(self.top, "add", ".")
        commit = ["git", "-c", "user.name=test", "-c", "user.email=test@example.org", "commit", "-qm", "change"]
        subprocess.run(commit, cwd=self.top, env={**os.environ, "GIT_COMMITTER_DATE": f"{self.time} +0000"}, check=True)
        return slot.choose(self.top)[0]

    def test_paths_and_rotation_take_turns_and_no_pause_skips_a_slot(self) -> None:
        chosen = [self.submit("actors/sources/src/kinds/docker.rs", hours_later=3 + 7 * n) for n in range(2 * len(slot.SLOTS))]
        self.assertEqual(chosen[0::2], slot.SLOTS)
        self.assertEqual(set(chosen[1::2]), {"workloads"})

    def test_a_change_in_a_turn_of_rotation_counts_in_the_next_turn_only(self) -> None:
        self.submit("LICENSE")
        self.submit("deploy/alerts.yml", lines=900)
        self.submit("nodes/console/src/files.rs", lines=50)
        self.assertEqual(self.submit("targets/src/adapters/s3.rs"), "console")
        self.assertIn("also concern: .ci/run slot faults cluster slow", slot.choose(self.top)[1])

    def test_a_quick_mend_meets_the_same_slot(self) -> None:
        self.assertEqual(self.submit("LICENSE"), self.submit("targets/src/adapters/s3.rs", hours_later=1))

    def test_changes_that_concern_no_slot_still_get_different_ones(self) -> None:
        self.assertEqual(len({self.submit("docs/reference/glossary.md") for _ in range(4)}), 4)

    def test_each_pattern_matches_a_file_and_all_rust_code_has_a_slot(self) -> None:
        paths = slot.git(TOP, "ls-files").splitlines()
        for slots, patterns in slot.CONCERNS:
            self.assertLessEqual(set(slots.split()), set(slot.SLOTS))
            for pattern in patterns.split():
                self.assertTrue(any(fnmatch(path, pattern) for path in paths), pattern)
        for path in paths:
            if path.endswith(".rs") and "/fuzz/" not in path:
                self.assertTrue(slot.slots_of(path), path)

    def test_each_long_part_is_in_one_slot(self) -> None:
        script = (TOP / ".ci/run").read_text()
        bodies = dict(re.findall(r"^slot_(\w+)\(\) \{(.*)\}$", script, re.MULTILINE))
        self.assertCountEqual(bodies, slot.SLOTS)
        parts = " ".join(re.findall(r"parts ([\w ]+)", " ".join(bodies.values())))
        self.assertCountEqual(parts.split(), re.findall(r"^long=\((.*)\)", script, re.MULTILINE)[0].split())


class Dense(Repository):
    BOTH = "    let (a, mut b) =\n        (1, x.filter(|_| y));\n"

    def errors(self, lower: bool = False) -> list[str]:
        with contextlib.redirect_stdout(io.StringIO()):
            return dense.check(self.top, lower)

    def allow(self, count: int) -> None:
        self.append(".ci/dense.json", json.dumps(dict.fromkeys(dense.FORMS, count)))

    def test_tests_and_plain_code_do_not_count(self) -> None:
        self.allow(0)
        self.append("a/src/lib.rs", "let (a, b) = pair();\nx.filter(|n| n > 1);\n#[cfg(test)]\nmod checks;\n")
        self.append("a/src/lib.rs", "#[cfg(test)]\nmod tests {\n" + self.BOTH + "}\n")
        for name in ("a/src/checks.rs", "a/src/checks/more.rs", "a/tests/it.rs", "chaos-tests/src/main.rs"):
            self.append(name, self.BOTH)
        self.assertEqual(self.errors(), [])
        self.append("a/src/lib.rs", self.BOTH)
        self.assertEqual(len(self.errors()), 2)

    def test_a_count_that_fell_cannot_rise_again(self) -> None:
        self.allow(2)
        self.append("a/src/lib.rs", self.BOTH)
        self.assertIn("fallen from 2 to 1", self.errors()[0])
        self.assertEqual(self.errors(lower=True), [])
        self.append("a/src/lib.rs", self.BOTH)
        self.assertIn("risen from 1 to 2", self.errors(lower=True)[0])


class Spawns(Repository):
    def test_a_bare_start_is_found_but_not_in_tests_or_for_other_types(self) -> None:
        self.append("a/src/lib.rs", "client.status();\nscope.spawn(work);\n#[cfg(test)]\nmod tests {\n    ls.spawn();\n}\n")
        self.assertEqual(spawns.check(self.top, []), [])
        self.append("a/src/b.rs", "ls.spawn();\n")
        self.append("a/src/c.rs", 'ls.arg("-l").output();\n')
        self.append("a/src/d.rs", "use std::process::{Child, Command};\nls.status();\n")
        self.assertEqual(len(spawns.check(self.top, [])), 3)

    def test_an_exception_allows_one_call_and_must_be_needed(self) -> None:
        exceptions = [("a/src/b", ".spawn()", "why")]
        self.assertIn("remove its exception", spawns.check(self.top, exceptions)[0])
        self.append("a/src/b.rs", "ls.spawn();\n")
        self.assertEqual(spawns.check(self.top, exceptions), [])
        self.append("a/src/b.rs", 'ls.arg("-l").status();\n')
        self.assertEqual(len(spawns.check(self.top, exceptions)), 1)


if __name__ == "__main__":
    unittest.main()
