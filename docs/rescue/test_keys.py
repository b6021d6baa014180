"""rescue.py against damaged, replaced and printed owner keys: `python3 test_keys.py`."""
import base64
import json
import os
import random
import shutil
import tempfile
import unittest
from typing import Any

import rescue
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

GOLDEN = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "sectors", "tests", "golden", "v2")


def read(name: str) -> bytes:
    with open(os.path.join(GOLDEN, name), "rb") as file:
        return file.read()


class Keys(unittest.TestCase):
    told: "dict[str, Any]"
    good: bytes
    sign_public: bytes

    @classmethod
    def setUpClass(cls) -> None:
        cls.told = json.loads(read("keys.expected.json"))
        cls.good = read("store/zones/{}/owner-key.json".format(cls.told["alias"]))
        cls.sign_public = rescue.unb64(json.loads(cls.good)["sign_public"])

    def setUp(self) -> None:
        self.dir = tempfile.mkdtemp()
        self.addCleanup(shutil.rmtree, self.dir)

    def save(self, name: str, data: bytes) -> str:
        path = os.path.join(self.dir, name)
        os.makedirs(os.path.dirname(path), exist_ok=True)
        with open(path, "wb") as file:
            file.write(data)
        return path

    def right(self, owner: rescue.Owner) -> None:
        self.assertEqual((len(owner.rsa), owner.sign_public), (self.told["keys"], self.sign_public))
        self.assertIn(self.told["fingerprint"], owner.rsa)

    def find(self) -> rescue.Owner:
        return rescue.find_owner(self.dir, self.told["words"], None)

    def test_words_are_read_as_people_copy_them(self) -> None:
        words = self.told["words"].upper().split()
        listed = "\ufeff" + "\r\n".join(f"{n}. {word}\uff0c" for n, word in enumerate(words, 1))
        self.right(rescue.Owner(self.save("key", self.good), listed, None))

    def test_a_passphrase_opens_a_seal_of_any_of_its_spellings(self) -> None:
        box = {"kdf": "argon2id", "m_kib": 16384, "t": 1, "p": 1, "salt": "A" * 22 + "==", "nonce": "A" * 16}
        door = rescue.Door(None, "caf\u00e9")
        for spelling in ("caf\u00e9", "cafe\u0301", "\ufeffcaf\u00e9"):
            cipher = AESGCM(rescue.Door(None, spelling).key(box, spelling))
            sealed = base64.b64encode(cipher.encrypt(bytes(12), b"keys", bytes(32) + b"passphrase")).decode()
            self.assertEqual(door.unseal({"fingerprint": "0" * 64, "passphrase": {**box, "sealed": sealed}}), b"keys")

    def test_golden_files_with_wrong_bits(self) -> None:
        for name, opens in self.told["bad"].items():
            path = os.path.join(GOLDEN, "bad", name + ".json")
            for by, secret in (("words", (self.told["words"], None)), ("passphrase", (None, self.told["passphrase"]))):
                with self.subTest(name, by=by):
                    if opens[by]:
                        self.right(rescue.Owner(path, *secret))
                    else:
                        self.assertRaises((rescue.Bad, rescue.Stop), rescue.Owner, path, *secret)

    def test_any_wrong_bit_is_mended(self) -> None:
        seed = int(os.environ.get("ZONEWARD_TEST_SEED") or random.randrange(1 << 32))
        rng = random.Random(seed)
        for _ in range(8):
            at, bit = rng.randrange(len(self.good)), rng.randrange(8)
            data = bytearray(self.good)
            data[at] ^= 1 << bit
            with self.subTest(seed=seed, at=at, bit=bit):
                self.right(rescue.Owner(self.save("key.json", bytes(data)), self.told["words"], None))

    def test_the_second_file_and_replaced_ones_open_where_the_first_does_not(self) -> None:
        for other in (None, b"", self.good[:700], b"{}"):
            for place in ("owner-key.2.json", "removed/owner-key.json.0000000000000abc",
                          "removed/owner-key.2.json.0000000000000abc"):
                with self.subTest(other=other and other[:9], place=place):
                    shutil.rmtree(self.dir)
                    self.save(place, self.good)
                    if other is not None:
                        self.save("owner-key.json", other)
                    self.right(self.find())

    def test_right_words_are_not_called_wrong(self) -> None:
        self.save("owner-key.json", self.good)
        with self.assertRaises(rescue.Stop) as wrong:
            rescue.find_owner(self.dir, " ".join(["zoo"] * 24), None)
        self.assertEqual(wrong.exception.code, 12)
        self.assertIn(self.told["fingerprint"], str(wrong.exception))

    def test_the_printed_key_alone(self) -> None:
        for name in ("sheet.txt", "typed.txt"):
            self.right(rescue.Owner(self.save(name, read(name).lower()), self.told["words"], None))
        lines = read("typed.txt").decode().splitlines()
        lines[4] = lines[4].replace(lines[4][6:8], "AA" if lines[4][6:8] != "AA" else "BB", 1)
        with self.assertRaisesRegex(rescue.Stop, "line 4 "):
            rescue.Owner(self.save("slip.txt", "\n".join(lines).encode()), self.told["words"], None)


if __name__ == "__main__":
    unittest.main()
