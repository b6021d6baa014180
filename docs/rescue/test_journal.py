"""rescue.py against the golden zone with a fold and a journal: `python3 test_journal.py`."""
import contextlib
import hashlib
import io
import json
import os
import shutil
import struct
import tempfile
import unittest
from pathlib import Path
from typing import Any
from unittest import mock

import rescue
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

GOLDEN = Path(__file__).resolve().parents[2] / "sectors" / "tests" / "golden" / "v3" / "journal"
TOLD = json.loads((GOLDEN / "expected.json").read_text())
[JOURNAL] = GOLDEN.rglob("*.zwj")
KEY_FILE = JOURNAL.parents[1] / "owner-key.json"
OWNER = rescue.Owner(str(KEY_FILE), TOLD["words"], None)
WHOLE, ID = JOURNAL.read_bytes(), bytes.fromhex(JOURNAL.stem)
HEADER, *RECORDS = (WHOLE[a:b] for a, b in zip([0, *TOLD["records"]], [*TOLD["records"], len(WHOLE)]))
DEK = rescue.open_header(OWNER, HEADER)[0]
# The last record has the last change.
BEFORE, NEWEST = (moment["files"] for moment in TOLD["moments"][-2:])


def flipped(data: bytes, at: int) -> bytes:
    return data[:at] + bytes([data[at] ^ 1]) + data[at + 1:]


def signed_anew(seed: bytes, node: bytes, **last_note: str) -> bytes:
    """The journal as another key writes it, which the owner has certified for that node."""
    secret = rescue.Door(TOLD["words"], None).unseal(json.loads(KEY_FILE.read_text()))
    owner, (writer, public) = rescue.signing(rescue.unb64(json.loads(secret)["sign_seed"]))[0], rescue.signing(seed)
    certified = HEADER[636:644] + node + public + OWNER.sign_public
    head = HEADER[:636] + certified + owner.sign(b"zoneward/1 node certificate" + certified)
    out, after = (head + writer.sign(b"zoneward/1 sector header" + head)).ljust(4096, b"\0"), "00" * 32
    for n, record in enumerate(RECORDS):
        key, aad = AESGCM(rescue.hkdf(DEK, record[:32], b"zoneward/1 journal record")), ID + struct.pack("<I", n)
        note_len, body_len = struct.unpack("<II", key.decrypt(bytes(12), record[32:56], aad))
        note = json.loads(key.decrypt(bytes(11) + b"\1", record[56:72 + note_len], aad)[:-64])
        text = json.dumps({**note, "after": after, **(last_note if record is RECORDS[-1] else {})}).encode()
        text += writer.sign(b"zoneward/1 journal note" + ID + text)
        out += record[:32] + key.encrypt(bytes(12), struct.pack("<II", len(text), body_len), aad)
        out += key.encrypt(bytes(11) + b"\1", text, aad) + record[72 + note_len:]
        after = hashlib.sha256(text).hexdigest()
    return out


class Moments(unittest.TestCase):
    def setUp(self) -> None:
        self.work = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.work)
        shutil.copytree(GOLDEN / "store", self.work / "store")
        self.journal = self.work / JOURNAL.relative_to(GOLDEN)

    def gives(self, code: int, files: "dict[str, Any]", words: str, *options: str) -> None:
        to, said = tempfile.mkdtemp(dir=self.work), io.StringIO()
        # Opening the RSA key takes most of the time of a run.
        opened = mock.patch("rescue.open_owner", return_value=OWNER)
        with opened, contextlib.redirect_stdout(said), contextlib.redirect_stderr(said):
            ended = rescue.main(["--target", str(self.work / "store"), "--to", to, *options])
        top = Path(to + TOLD["path"])
        found = {str(p.relative_to(top)): hashlib.sha256(p.read_bytes()).hexdigest() for p in top.rglob("*") if p.is_file()}
        self.assertEqual((ended, found), (code, files), said.getvalue())
        self.assertIn(words, said.getvalue())

    def test_each_moment_comes_back(self) -> None:
        self.gives(0, NEWEST, "the moment of")
        for moment in TOLD["moments"]:
            self.gives(0, moment["files"], "the moment of", "--at", moment["at"])
        self.gives(0, TOLD["base"], "", "--checkpoint", str(TOLD["checkpoint"]))
        self.gives(0, TOLD["base"], "", "--no-side")
        self.gives(0, {}, TOLD["path"] + " is covered from", "--list")

    def test_a_time_that_nobody_covered_is_refused(self) -> None:
        self.gives(1, {}, "lies in a gap", "--at", TOLD["gap"])
        self.gives(1, {}, "lies in a gap", "--at", "2100-01-01T00:00:00+01:00")
        self.gives(1, {}, "no backup by then", "--at", "2000-01-01T00:00:00Z")

    def test_a_torn_record_ends_the_journal(self) -> None:
        for torn in (RECORDS[-1][:1], RECORDS[-1][:60], RECORDS[-1][:-1], bytes(len(RECORDS[-1]))):
            self.journal.write_bytes(WHOLE[:TOLD["records"][-1]] + torn)
            self.gives(0, BEFORE, "torn")
            self.gives(1, {}, "lies in a gap", "--at", TOLD["moments"][-1]["at"])

    def test_changed_replayed_and_reordered_records_are_named(self) -> None:
        *first, last = RECORDS
        changed = [flipped(last, at) for at in (0, 33, 60, len(last) - 20)]
        for records, files, n in [*(([*first, other], BEFORE, len(first)) for other in [*changed, first[-1]]),
                                  ([*RECORDS, last], NEWEST, len(RECORDS)), (RECORDS[::-1], TOLD["base"], 0)]:
            self.journal.write_bytes(b"".join([HEADER, *records]))
            self.gives(5, files, f"{self.journal}: record {n} is damaged")
            self.gives(5, NEWEST, "is damaged", "--target", str(GOLDEN / "store"))

    def test_only_the_device_of_the_base_is_believed(self) -> None:
        seed, node = os.urandom(32), HEADER[644:660]
        for data, code, files, words in [
            (signed_anew(seed, node), 0, NEWEST, ""),
            (signed_anew(seed, bytes(16)), 0, TOLD["base"], ""),
            (signed_anew(seed, node, after="00" * 32), 5, BEFORE, "follows another one"),
            (HEADER + signed_anew(seed, node)[4096:], 5, TOLD["base"], "record 0: the signature is wrong"),
            (flipped(WHOLE, 644), 5, TOLD["base"], "certificate: the signature is wrong"),
        ]:
            self.journal.write_bytes(data)
            self.gives(code, files, words)

    def test_pieces_are_joined_up_to_a_missing_one(self) -> None:
        starts = [0, 100, 4100, TOLD["records"][-1], len(WHOLE) - 5]
        pieces = [self.journal.with_suffix(f".{start}.zwj" if start else ".zwj") for start in starts]
        for piece, start, end in zip(pieces, starts, [*starts[1:], len(WHOLE)]):
            piece.write_bytes(WHOLE[start:end])
        self.gives(0, NEWEST, "")
        pieces[-2].unlink()
        self.gives(3, BEFORE, f"{pieces[-2]} is missing")


if __name__ == "__main__":
    unittest.main()
