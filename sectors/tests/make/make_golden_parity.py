#!/usr/bin/env python3
"""Writes golden/v4/parity.zwp, and the same seed for the fuzzer, from docs/dev/format.md §3.6 alone."""

import struct
import zlib
from pathlib import Path

SECTORS = Path(__file__).resolve().parents[2]
BLOCK = 4096


def checked(data: bytes) -> bytes:
    return data + struct.pack("<I", zlib.crc32(data))


def parity_of(sector: bytes, copy: bytes) -> bytes:
    """For a sector of one window."""
    blocks = [sector[at : at + BLOCK] for at in range(0, len(sector), BLOCK)]
    groups = [0] * min(len(blocks), -(-len(blocks) // 32) + 1, 257)
    for number, block in enumerate(blocks):
        groups[number % len(groups)] ^= int.from_bytes(block, "little")
    sums = b"".join(struct.pack("<I", zlib.crc32(block)) for block in blocks)
    header = checked(b"\x89ZWP\r\n\x1a\n" + struct.pack("<I16sQ", 1, copy, len(sector)))
    return header + checked(sums + b"".join(group.to_bytes(BLOCK, "little") for group in groups) + sums) + header


if __name__ == "__main__":
    sector, copy = bytes(n * n % 251 for n in range(9000)), bytes([7] * 16)
    (SECTORS / "tests/golden/v4/parity.zwp").write_bytes(parity_of(sector, copy))
    (SECTORS / "fuzz/corpus/parity/golden").write_bytes(parity_of(sector, copy))
    (SECTORS / "fuzz/corpus/parity/of-a-shorter-sector").write_bytes(parity_of(sector[:4096], copy))
