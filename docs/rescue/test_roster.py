"""rescue.py against the golden rosters: `python3 test_roster.py`."""
import json
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from typing import Any
from unittest import mock

import rescue

GOLDEN = Path(__file__).resolve().parents[2] / "sectors" / "tests" / "golden" / "v2"


class Rosters(unittest.TestCase):
    def test_only_the_signed_list_counts(self) -> None:
        told = json.loads((GOLDEN / "roster.json").read_text())
        owner = mock.Mock(sign_public=rescue.unb64(told["owner_sign_public"]))
        first = told["roster"]["seats"][0]["node"]

        def check(roster: "dict[str, Any]", signer: str = first, zone: str = told["zone"]) -> None:
            rescue.check_roster(owner, {"id": zone, "roster": roster}, signer)

        self.assertEqual(rescue.roster_text(told["zone"], told["roster"]).hex(), told["message"])
        check(told["roster"])
        self.assertRaisesRegex(rescue.Bad, "not on the roster", check, told["roster"], signer="09" * 16)
        self.assertRaisesRegex(rescue.Bad, "signature is wrong", check, told["roster"], zone="09" * 16)
        for name, roster in told["bad"].items():
            with self.subTest(name):
                self.assertRaises(rescue.Bad, check, roster)

    def test_a_zone_with_a_roster_is_restored(self) -> None:
        told = json.loads((GOLDEN / "signed" / "expected.json").read_text())
        with tempfile.TemporaryDirectory() as work:
            Path(work, "words").write_text(told["words"])
            script = [sys.executable, rescue.__file__, "--target", str(GOLDEN / "signed" / "store")]
            subprocess.run([*script, "--words-file", work + "/words", "--to", work + "/out"], check=True)
            self.assertEqual(Path(work + "/out" + told["path"]).read_text(), told["content"])


if __name__ == "__main__":
    unittest.main()
