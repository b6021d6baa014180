"""rescue.py against the golden zone with shared leaves: `python3 test_leaves.py`.

The script itself computes no BLAKE3. So this file computes the leaves from format.md section 3.5, with no library.
"""
import hashlib
import json
import os
import struct
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from typing import Any

import rescue

GOLDEN = Path(__file__).resolve().parents[2] / "sectors" / "tests" / "golden" / "v2" / "shared"
TOLD = json.loads((GOLDEN / "expected.json").read_text())
SEGMENT, BLOCK, MASK = 1 << 20, 1 << 16, 0xFFFFFFFF

IV = struct.pack("<8I", 0x6A09E667, 0xBB67AE85, 0x3C6EF372, 0xA54FF53A, 0x510E527F, 0x9B05688C, 0x1F83D9AB, 0x5BE0CD19)
START, END, PARENT, ROOT, KEYED, CONTEXT, MATERIAL = (1 << bit for bit in range(7))
ORDER = (2, 6, 3, 10, 7, 0, 4, 13, 1, 11, 12, 5, 9, 14, 15, 8)
MIXES = ((0, 4, 8, 12), (1, 5, 9, 13), (2, 6, 10, 14), (3, 7, 11, 15),
         (0, 5, 10, 15), (1, 6, 11, 12), (2, 7, 8, 13), (3, 4, 9, 14))


def compress(value: bytes, data: bytes, counter: int, flags: int) -> bytes:
    v = [*struct.unpack("<12I", value + IV[:16]), counter & MASK, counter >> 32, len(data), flags]
    words = list(struct.unpack("<16I", data.ljust(64, b"\0")))
    for _ in range(7):
        for i, (a, b, c, d) in enumerate(MIXES):
            for word, first, second in ((words[2 * i], 16, 12), (words[2 * i + 1], 8, 7)):
                v[a] = (v[a] + v[b] + word) & MASK
                x = v[d] ^ v[a]
                v[d] = (x >> first | x << 32 - first) & MASK
                v[c] = (v[c] + v[d]) & MASK
                x = v[b] ^ v[c]
                v[b] = (x >> second | x << 32 - second) & MASK
        words = [words[i] for i in ORDER]
    return struct.pack("<8I", *(v[i] ^ v[i + 8] for i in range(8)))


def tree(key: bytes, mode: int, data: bytes, offset: int = 0, top: int = ROOT) -> bytes:
    """BLAKE3. With `top` 0 it is the chaining value of the subtree that begins at `offset` of a longer input."""
    if len(data) > 1024:
        half = 1 << (len(data) - 1).bit_length() - 1
        both = tree(key, mode, data[:half], offset, 0) + tree(key, mode, data[half:], offset + half, 0)
        return compress(key, both, 0, mode | PARENT | top)
    value = key
    for at in range(0, max(len(data), 1), 64):
        flags = (START if at == 0 else 0) | (END | top if at + 64 >= len(data) else 0)
        value = compress(value, data[at:at + 64], offset // 1024, mode | flags)
    return value


def blocks_of(sector: Any, i: int) -> "list[tuple[int, int, int]]":
    """Where each block of segment i begins there, its length, and where it begins in its frame's content."""
    raw, tar = sector.seek_table()
    found = []
    for k in range(len(raw) - 1):
        n = tar[k + 1] - tar[k]
        if n > BLOCK and raw[k + 1] - raw[k] == 9 + n + 3 * -(-n // (2 * BLOCK)):
            for offset in range(0, n, BLOCK):
                at, length = raw[k] + 12 + offset + 3 * (offset // (2 * BLOCK)) - i * SEGMENT, min(BLOCK, n - offset)
                if 0 <= at <= SEGMENT - length:
                    found.append((at, length, offset))
    return found


def shared_leaf(key: bytes, segment: bytes, blocks: "list[tuple[int, int, int]]") -> bytes:
    listed, rest, end = key + struct.pack("<I", len(blocks)), b"", 0
    for at, length, offset in blocks:
        listed += struct.pack("<3I", at, length, offset) + tree(key, KEYED, segment[at:at + length], offset, 0)
        rest, end = rest + segment[end:at], at + length
    return tree(tree(IV, CONTEXT, b"zoneward/1 shared leaf"), MATERIAL, listed + rest + segment[end:])


class SharedLeaves(unittest.TestCase):
    def test_the_zone_is_restored(self) -> None:
        with tempfile.TemporaryDirectory() as work:
            Path(work, "words").write_text(TOLD["words"])
            script = [sys.executable, rescue.__file__, "--target", str(GOLDEN / "store")]
            subprocess.run([*script, "--words-file", work + "/words", "--to", work + "/out"], check=True)
            self.assertEqual(hashlib.sha256(Path(work + "/out" + TOLD["path"]).read_bytes()).hexdigest(), TOLD["sha256"])

    def test_the_page_gives_the_leaves_that_the_raw_id_names(self) -> None:
        (folder,) = (GOLDEN / "store" / "zones").iterdir()
        owner = rescue.Owner(str(folder / "owner-key.json"), TOLD["words"], None)
        system, data = (rescue.Sector(str(path), owner) for path in sorted(folder.rglob("*.zws"), key=os.path.getsize))
        self.addCleanup(os.close, system.fd)
        self.addCleanup(os.close, data.fd)

        def member(place: "list[int]") -> Any:
            return json.loads(b"".join(system.tar(place[0], place[1], rescue.MAX_INDEX)))

        trailers: Any = (system.trailer, data.trailer)
        secret = rescue.unb64(member(member(trailers[0]["index"])["system"]["secret"])["secret"])
        key = rescue.hkdf(secret, bytes.fromhex(trailers[0]["zone"]), b"zoneward/1 fingerprint")
        first, last = data.raw(0, SEGMENT), data.raw(SEGMENT, data.raw_len - SEGMENT)
        leaves = shared_leaf(key, first, blocks_of(data, 0)) + tree(IV, 0, last)
        self.assertEqual(hashlib.sha256(leaves).hexdigest(), trailers[1]["raw_id"])


if __name__ == "__main__":
    unittest.main()
