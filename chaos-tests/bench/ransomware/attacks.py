"""What known ransomware does to a file, with seeded noise in the place of ciphertext."""

import base64
import zlib
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from random import Random

# The ranges that are overwritten in a file of this length. `None`: all of it is replaced by base64.
Ranges = Callable[[int], list[range]] | None


def stripes(first: int, length: int, period: int) -> Ranges:
    return lambda size: [
        range(at, min(size, at + length)) for at in range(first, size, period)
    ]


PATTERNS: dict[str, Ranges] = {
    "5 bytes kept": stripes(5, 1 << 40, 1 << 40),
    "64 bytes kept": stripes(64, 1 << 40, 1 << 40),
    "512 bytes kept": stripes(512, 1 << 40, 1 << 40),
    "first 150 KB": stripes(0, 153_600, 1 << 40),
    "stripes of 64 B in 192": stripes(512, 64, 192),
    "stripes of 512 B in 2 KiB": stripes(1024, 512, 2048),
    "stripes of 4 KiB in 16": stripes(4096, 4096, 16384),
    "base64": None,
}


@dataclass(frozen=True)
class Attack:
    pattern: str
    renames: bool
    has_trailer: bool

    def __str__(self) -> str:
        return (
            self.pattern + ", renamed" * self.renames + ", trailer" * self.has_trailer
        )

    def encrypt(self, random: Random, good: bytes, path: Path) -> bool | None:
        """Replaces the file. Returns whether the lost bytes were noise already, or `None` if it is too short to be hit."""
        ranges_of = PATTERNS[self.pattern]
        if ranges_of is None:
            lost = b""
            content = bytearray(base64.b64encode(random.randbytes(len(good))))
        else:
            ranges = ranges_of(len(good))
            if not ranges:
                return None
            lost = b"".join(good[part.start : part.stop] for part in ranges[:256])[
                : 1 << 16
            ]
            content = bytearray(good)
            noise = random.randbytes(len(good))
            for part in ranges:
                content[part.start : part.stop] = noise[part.start : part.stop]
        path.write_bytes(content + (random.randbytes(334) if self.has_trailer else b""))
        if self.renames:
            path.rename(f"{path}.qepi")
        return len(lost) >= 128 and len(zlib.compress(lost, 1)) > 0.95 * len(lost)


ATTACKS = [
    Attack(name, renames, trailer)
    for name in PATTERNS
    for renames in (False, True)
    for trailer in (False, True)
]
