"""Adds the roster to sectors/tests/golden/v2: make_golden_roster.py ZONEWARD DIR. Its files must not exist yet.

roster.json is made from docs/dev/format.md alone. signed/ is a target of a zone that the program gave a roster.
"""
import base64
import copy
import json
import os
import re
import shutil
import struct
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

ZONE = bytes(range(16))
OWNER = Ed25519PrivateKey.from_private_bytes(bytes([200] * 32))
ROLES = ["full", "witness", "wipe"]
LETTER = "Kept under a roster.\n"


def b64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def vectors() -> dict[str, Any]:
    serial, fingerprint, file = 0x0102030405, bytes([0xF1] * 32), bytes([0xF2] * 32)
    message = b"zoneward/1 roster" + ZONE + struct.pack("<Q", serial) + fingerprint + file + bytes([len(ROLES)])
    seats = []
    for n, role in enumerate(ROLES, 1):
        node, key = bytes([n] * 16), Ed25519PrivateKey.from_private_bytes(bytes([n] * 32)).public_key()
        message += node + key.public_bytes_raw() + bytes([n])
        seats.append({"node": node.hex(), "public_key": b64(key.public_bytes_raw()), "role": role})
    good: dict[str, Any] = {"serial": serial, "owner_fingerprint": fingerprint.hex(), "owner_file": file.hex(),
                            "seats": seats, "signature": b64(OWNER.sign(message))}

    def seat(field: str, value: str) -> dict[str, Any]:
        changed = copy.deepcopy(good)
        changed["seats"][1][field] = value
        return changed

    bad = {
        "serial": {**good, "serial": serial + 1},
        "owner-key": {**good, "owner_fingerprint": file.hex()},
        "key-file": {**good, "owner_file": "00" * 32},
        "seat-less": {**good, "seats": seats[:2]},
        "seat-twice": {**good, "seats": [*seats, seats[2]]},
        "order": {**good, "seats": seats[::-1]},
        "role": seat("role", "full"),
        "unknown-role": seat("role", "owner"),
        "node-key": seat("public_key", seats[0]["public_key"]),
        "short-key": seat("public_key", b64(bytes(31))),
        "other-signer": {**good, "signature": b64(Ed25519PrivateKey.from_private_bytes(bytes(32)).sign(message))},
    }
    owner = b64(OWNER.public_key().public_bytes_raw())
    return {"zone": ZONE.hex(), "owner_sign_public": owner, "roster": good, "message": message.hex(), "bad": bad}


def signed_zone(program: str, out: Path) -> None:
    with tempfile.TemporaryDirectory() as work:
        env = dict(os.environ, ZONEWARD_HOME=work + "/home", ZONEWARD_PASSPHRASE="golden pässphrase")
        Path(work, "source").mkdir()
        Path(work, "source/letter").write_text(LETTER)
        for args in (["init", "--target", work + "/target"], ["node", "confirm"],
                     ["key", "rotate"], ["backup", work + "/source", "--copies", "1"]):
            subprocess.run([os.path.abspath(program), "-q", *args], env=env, check=True)
        words = re.findall(r"</span>([a-z]+)</li>", Path(work, "home/recovery-kit.html").read_text(encoding="utf-8"))
        shutil.copytree(work + "/target", out / "store", ignore=shutil.ignore_patterns("zoneward-reserve", "incoming"))
        told = {"words": " ".join(words[:24]), "serial": 3, "path": work + "/source/letter", "content": LETTER}
        (out / "expected.json").write_text(json.dumps(told, indent=2) + "\n")


def main(program: str, out: Path) -> None:
    if (out / "roster.json").exists() or (out / "signed").exists():
        sys.exit(f"golden files are only ever added: {out} has a roster")
    signed_zone(program, out / "signed")
    (out / "roster.json").write_text(json.dumps(vectors(), indent=2) + "\n")


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
