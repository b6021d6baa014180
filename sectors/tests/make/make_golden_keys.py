"""Makes the golden key files of sectors/tests/golden/v2: make_golden_keys.py ZONEWARD DIR, where DIR must not exist yet.

A zone is made and its key rotated once; its target's key files, the kit's third sheet and files with wrong bits are
kept. As all golden files, these are only ever added, never made again.
"""
import html
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

PASSPHRASE = "golden pässphrase"


def main(program: str, out: str) -> None:
    if os.path.exists(out):
        sys.exit(f"golden files are only ever added: {out} exists")
    work = tempfile.mkdtemp()
    env = dict(os.environ, ZONEWARD_HOME=work + "/home", ZONEWARD_PASSPHRASE=PASSPHRASE)

    def zoneward(*args: str) -> None:
        subprocess.run([os.path.abspath(program), "-q", *args], env=env, check=True)

    try:
        zoneward("init", "--target", work + "/target", "--passphrase-on-targets")
        zoneward("key", "rotate")
        page = Path(work, "home/recovery-kit.html").read_text(encoding="utf-8")
        alias = os.listdir(work + "/target/zones")[0]
        folder = os.path.join(out, "store", "zones", alias)
        os.makedirs(folder)
        for name in ("owner-key.json", "owner-key.2.json"):
            shutil.copy(os.path.join(work, "target", "zones", alias, name), folder)
        good = Path(folder, "owner-key.json").read_bytes()
    finally:
        shutil.rmtree(work)

    typed = [html.unescape(text) for text in re.findall(r"<pre>(ZWK1\n.*?)</pre>", page, re.DOTALL)]
    letters = ["".join(re.sub(r"^ *\d+ ", "", line).replace(" ", "")[:-2] for line in text.splitlines()[1:])
               for text in typed]
    Path(out, "typed.txt").write_text("".join(typed))
    Path(out, "sheet.txt").write_text("".join(f"ZWK1-{text}\n" for text in letters))

    text = good.decode()

    def value(part: str, field: str) -> int:
        """Where the value of a field begins; without a part, that of the whole file."""
        at = text.index(f'"{field}":', text.index(f'"{part}":') if part else 0) + len(field) + 3
        return at + (text[at] == '"')

    cases = {"brace": [(0, 2)], "last-brace": [(len(good) - 1, 4)], "format": [(value("", "format"), 1)],
             "field-name": [(text.index('"rsa_public"') + 3, 0)], "quote": [(value("", "sign_public") - 1, 6)]}
    places = [("", name) for name in ("fingerprint", "rsa_public", "sign_public")]
    places += [(part, name) for part in ("words", "passphrase") for name in ("salt", "nonce", "sealed")]
    for part, field in places:  # a bit that leaves a letter of the alphabet: nothing but the seal can tell
        at, allowed = value(part, field) + 5, "[0-9a-f]" if field == "fingerprint" else "[A-Za-z0-9]"
        bit = next(bit for bit in range(7) if re.fullmatch(allowed, chr(good[at] ^ 1 << bit)))
        cases["-".join(filter(None, (part, field))).replace("_", "-")] = [(at, bit)]
    cases["two-bits-in-the-words-seal"] = [(value("words", "sealed") + at, 7) for at in (5, 900)]
    os.mkdir(os.path.join(out, "bad"))
    for name, bits in cases.items():
        data = bytearray(good)
        for at, bit in bits:
            data[at] ^= 1 << bit
        Path(out, "bad", name + ".json").write_bytes(data)
    bad = {name: {"words": len(bits) == 1, "passphrase": len(bits) == 1 and name != "passphrase-salt"}
           for name, bits in cases.items()}
    words = re.findall(r"<li><span>\d+</span>([a-z]+)</li>", page)
    expected = {"alias": alias, "words": " ".join(words[:24]), "passphrase": PASSPHRASE,
                "fingerprint": json.loads(good)["fingerprint"], "keys": 2, "bad": bad}
    with open(os.path.join(out, "keys.expected.json"), "w", encoding="utf-8") as file:
        json.dump(expected, file, indent=2, ensure_ascii=False)
        file.write("\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
