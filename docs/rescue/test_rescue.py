#!/usr/bin/env python3
"""Tests of rescue.py: `python3 test_rescue.py`. A tiny writer, also from docs/dev/format.md, builds a zone folder.

The leaf table holds BLAKE3 only where the `blake3` package is installed (rescue.py needs none: it compares the leaf
table with the raw id and lets GCM speak for the segments); elsewhere SHA-256 stands in for it.
"""
import base64, contextlib, hashlib, io, json, os, pathlib, random, shutil, struct, tarfile, tempfile, unittest

import zstandard
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ed25519, padding, rsa
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.argon2 import Argon2id
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

import poor_disk
import rescue

try:
    from blake3 import blake3
except ImportError:
    blake3 = hashlib.sha256

SEG = 1 << 20
WORDS = " ".join("abandon ability able about above absent absorb abstract absurd abuse access accident "
                 "account accuse achieve acid acoustic acquire across act action actor actress actual".split())
PASSPHRASE = "correct horse battery staple"
RSA_KEY = rsa.generate_private_key(65537, 3072)
SIGN, NODE = ed25519.Ed25519PrivateKey.generate(), ed25519.Ed25519PrivateKey.generate()
ZONE, ALIAS, TARGET, SOURCE, CHECK1, CHECK2 = (os.urandom(16).hex() for _ in range(6))
T0 = 1_700_000_000_123
NS = 123456789


def b64(data):
    return base64.b64encode(data).decode()


def public(key):
    return key.public_key().public_bytes(serialization.Encoding.Raw, serialization.PublicFormat.Raw)


SPKI = RSA_KEY.public_key().public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
PKCS8 = RSA_KEY.private_bytes(serialization.Encoding.DER, serialization.PrivateFormat.PKCS8,
                              serialization.NoEncryption())
PRINT = hashlib.sha256(SPKI).digest()


def hkdf(key, salt, info):
    return HKDF(hashes.SHA256(), 32, salt or None, info).derive(key)


def certificate(sign=SIGN):
    body = struct.pack("<HHI", 1, 0, 1) + b"n" * 16 + public(NODE) + public(sign)
    return body + sign.sign(b"zoneward/1 node certificate" + body)


def owner_key(m_kib=16384, **changes):
    bundle = json.dumps({"rsa_pkcs8": b64(PKCS8), "sign_seed": b64(SIGN.private_bytes_raw()), "previous": []}).encode()
    salt, nonce = os.urandom(32), os.urandom(12)
    key = hkdf(WORDS.encode(), salt, b"zoneward/1 owner words")
    file = {"format": 1, "fingerprint": PRINT.hex(), "rsa_public": b64(SPKI), "sign_public": b64(public(SIGN)),
            "words": {"salt": b64(salt), "nonce": b64(nonce),
                      "sealed": b64(AESGCM(key).encrypt(nonce, bundle, PRINT + b"words"))}}
    salt = os.urandom(16)
    key = Argon2id(salt=salt, length=32, iterations=1, lanes=1, memory_cost=16384).derive(PASSPHRASE.encode())
    file["passphrase"] = {"kdf": "argon2id", "m_kib": m_kib, "t": 1, "p": 1, "salt": b64(salt), "nonce": b64(nonce),
                          "sealed": b64(AESGCM(key).encrypt(nonce, bundle, PRINT + b"passphrase"))}
    return json.dumps({**file, **changes})


def padme(length):
    e = length.bit_length() - 1
    step = 1 << (e - e.bit_length())
    return -(-length // step) * step


class Tar:
    """A raw sector in the making."""

    def __init__(self):
        self.id, self.buffer, self.catalogs, self.system = os.urandom(16).hex(), io.BytesIO(), [], None
        self.made, self.base = None, None

    def add(self, name, data):
        """[offset, length] of the content in the tar stream."""
        info = tarfile.TarInfo(name)
        info.size = len(data)
        self.buffer.write(info.tobuf(tarfile.PAX_FORMAT, "utf-8", "surrogateescape"))
        place = [self.buffer.tell(), len(data)]
        self.buffer.write(data + bytes(-len(data) % 512))
        return place

    def part(self, layer, rows, part=0):
        first = {"catalog": 1, "source": SOURCE, "layer": layer, "part": part}
        text = "".join(json.dumps(row) + "\n" for row in [first] + rows).encode()
        offset, length = self.add(".zoneward/catalog/%d.jsonl" % part, text)
        self.catalogs.append({"source": SOURCE, "layer": layer, "part": part, "offset": offset, "length": length,
                              "entries": len(rows)})
        return {"sector": self.id, "offset": offset, "length": length}

    def raw(self, frame=300_000):
        """The same for each copy."""
        self.made = self.made or self.make(frame)
        return self.made

    def make(self, frame):
        index = {"format": 1, "sector": self.id, "catalogs": self.catalogs}
        if self.system:
            index["system"] = self.system
        if self.base:
            index["base"] = self.base
        self.index = self.add(".zoneward/index.json", json.dumps(index).encode())
        tar = self.buffer.getvalue() + bytes(1024)
        cuts = [tar[i:i + frame] for i in range(0, len(tar), frame)]
        frames = [zstandard.ZstdCompressor().compress(c) for c in cuts]
        entries = [(len(f), len(c)) for f, c in zip(frames, cuts)]
        table_len = 8 + 8 * (len(frames) + 1) + 9
        short = sum(map(len, frames)) + 8 + table_len
        pad = padme(short) - short
        frames.append(struct.pack("<II", 0x184D2A5D, pad) + bytes(pad))
        table = b"".join(struct.pack("<II", *e) for e in entries + [(8 + pad, 0)])
        table += struct.pack("<IBI", len(entries) + 1, 0, 0x8F92EAB1)
        raw = b"".join(frames) + struct.pack("<II", 0x184D2A5E, len(table)) + table
        self.tar_len, self.seek_table = len(tar), [len(raw) - table_len, table_len]
        return raw


class Zone:
    """Writes zones/<alias>/ below a folder."""

    def __init__(self, root):
        self.root, self.dir = root, os.path.join(root, "zones", ALIAS)
        os.makedirs(os.path.join(self.dir, "sectors"))
        self.save("owner-key.json", owner_key())
        self.copies, self.layers, self.checkpoints, self.time = [], [], [], T0

    def save(self, name, text):
        with open(os.path.join(self.dir, name), "w") as file:
            file.write(text)

    def file(self, copy):
        return os.path.join(self.dir, "sectors", copy[:2], copy + ".zws")

    def seal(self, tar, checkpoint, sign=SIGN, frame=300_000, odd=(), **trailer_changes):
        """Writes a sector; `odd` names what shall be wrong in it though the node signs and seals it so."""
        raw = tar.raw(frame)
        copy, dek = os.urandom(16).hex(), os.urandom(32)
        core = b"\x89ZWS\r\n\x1a\n" + struct.pack("<HHIB3xI", 1, 1, SEG, 24, 1)
        core += bytes.fromhex(ALIAS) + bytes.fromhex(copy) + PRINT
        label = hashlib.sha256(core).digest()
        oaep = padding.OAEP(padding.MGF1(hashes.SHA256()), hashes.SHA256(), label)
        head = core + struct.pack("<H2x512s", 384, RSA_KEY.public_key().encrypt(dek, oaep))
        head += hkdf(bytes(32) if "commitment" in odd else dek, b"", b"zoneward/1 commit" + label)
        head += certificate(sign)[:88] + bytes(64) if "certificate" in odd else certificate(sign)
        head += NODE.sign(b"zoneward/1 sector header" + head)
        head += bytes([0, "reserved" in odd]) * ((4096 - len(head)) // 2)
        h = hashlib.sha256(head).digest()
        key = lambda name: AESGCM(hkdf(dek, h, b"zoneward/1 " + name))
        cuts = [raw[i:i + SEG] for i in range(0, len(raw), SEG)]
        out = [head]
        for i, cut in enumerate(cuts):
            out.append(key(b"segments").encrypt(struct.pack(">7xIB", i, i == len(cuts) - 1), cut, h))
        leaves = b"".join(blake3(c).digest() for c in cuts)
        trailer = {"format": 1, "raw_id": hashlib.sha256(leaves).hexdigest(), "raw_len": len(raw),
                   "segments": len(cuts), "sector": tar.id, "zone": ZONE, "checkpoint": checkpoint, "packer": "6e" * 16,
                   "epoch": 1, "tar_len": tar.tar_len, "seek_table": tar.seek_table, "index": tar.index,
                   "system": tar.system is not None, "created_ms": self.time, **trailer_changes}
        text, filler = json.dumps(trailer).encode(), b" " if "trailer" in odd else b"\0"
        out.append(key(b"leaves").encrypt(bytes(12), leaves, h))
        out.append(key(b"trailer").encrypt(bytes(12), 
                                             (struct.pack("<I", len(text)) + text).ljust(4080, filler), h))
        os.makedirs(os.path.dirname(self.file(copy)), exist_ok=True)
        with open(self.file(copy), "wb") as file:
            file.write(b"".join(out))
        self.copies.append({"id": copy, "sector": tar.id, "target": TARGET, "alias": ALIAS, "state": "stored",
                            "header": b64(head[:852]), "stored_len": sum(map(len, out))})
        self.time += 1000
        return copy, h, trailer

    def checkpoint(self, checkpoint, n, chain, source="/home/ann", header_hash=None, tasks=None, sources=None,
                   level=1, **head_changes):
        """A system sector and the head that names it."""
        tasks = tasks or [{"source": SOURCE, "layers": chain}]
        self.checkpoints.append({"id": checkpoint, "seq": n, "tasks": tasks})
        state = {"format": level, "zone": {"id": ZONE, "name": "home"}, "unknown": {"a": [1, {"b": "]}"}]}, "none": [],
                 "checkpoints": self.checkpoints, "sources": sources or [{"id": SOURCE, "path": source, "priority": 15}],
                 "layers": self.layers, "copies": self.copies, "number": 1}
        return self.system(state, checkpoint, n, None, header_hash, **head_changes)

    def system(self, state: dict, checkpoint: str, n: int, base: "dict | None", header_hash: "str | None" = None,
               **head_changes: object) -> str:
        tar = Tar()
        tar.system, tar.base = {"state": tar.add(".zoneward/system/state.json", json.dumps(state).encode())}, base
        copy, h, trailer = self.seal(tar, checkpoint)
        self.state = json.loads(json.dumps(state))
        self.as_base = {"sector": tar.id, "raw_id": trailer["raw_id"], "copies": [{"copy": copy}],
                        "stored_len": self.copies[-1]["stored_len"]}
        payload = json.dumps({"n": n, "previous": "00" * 32, "sector": tar.id, "raw_id": trailer["raw_id"],
                              "copies": [{"target": TARGET, "copy": copy, "header_hash": header_hash or h.hex()}],
                              "checkpoint": checkpoint, "time_ms": self.time, **head_changes})
        self.save("pointer.json", json.dumps({
            "format": 1, "payload": payload, "certificate": b64(certificate()),
            "signature": b64(NODE.sign(b"zoneward/1 head" + payload.encode()))}))
        return copy


def row(path, kind, **more):
    base = {"p64": b64(path)} if isinstance(path, bytes) else {"p": path}
    if kind == "-":
        return {**base, "t": "-"}
    return {**base, "t": kind, "m": 0o755 if kind == "d" else 0o640, "u": os.getuid(), "g": os.getgid(),
            "mt": [1_600_000_000, NS], "ct": [1_600_000_000, 0], "i": 7, **more}


def extent(k, place):
    return [k, place[0], place[1], "A" * 43]


BIG = random.Random(7).randbytes(2_500_000)
OLD, NEW, CUT = b"old words\n", b"new words\n" * 9, b"edge" * 1000
HOLE = 3_000_000


def sample(root):
    """Two data sectors, two layers: files, a hole, links, a fifo, an odd name, a changed and a removed file."""
    zone, one, two = Zone(root), Tar(), Tar()
    layer1, layer2 = os.urandom(16).hex(), os.urandom(16).hex()
    a, big, gone = (one.add("home/ann/" + n, d) for n, d in (("a.txt", OLD), ("big", BIG), ("gone", b"gone")))
    cut, odd = one.add("home/ann/hole", CUT), one.add("home/ann/odd", b"odd")
    half = [[1, big[0] + i, min(1_000_000, len(BIG) - i), "A" * 43] for i in range(0, len(BIG), 1_000_000)]
    rows = [row("", "d", m=0o750), row("a.txt", "f", s=len(OLD), e=[extent(0, a)]),
            row("big", "f", s=len(BIG), m=0o400, e=half[:1]), {"+": half[1:]},
            row("dir", "d", m=0o500, mt=[-5, 7]), row("dir/fifo", "p"), row("dir/link", "l", l="../a.txt"),
            row("dir-x", "f", s=0), row("gone", "f", s=4, e=[extent(0, gone)]),
            row("hard", "h", l="big", s=len(BIG)),
            row("hole", "f", s=2 * len(CUT) + HOLE + 5, e=[extent(0, cut), [HOLE], extent(0, cut), [5]]),
            row(b"odd\xff", "f", s=3, n=2, x={"user.note": b64(b"hi\0")}, e=[extent(0, odd)])]
    half[:] = [[0] + e[1:] for e in half]
    rows[2]["e"], rows[3]["+"] = half[:1], half[1:]
    part = one.part(layer1, rows[:5])
    zone.layers.append({"id": layer1, "source": SOURCE, "full": True, "parts": [part, one.part(layer1, rows[5:], 1)]})
    data1 = zone.seal(one, CHECK1)[0]
    system1 = zone.checkpoint(CHECK1, 1, [layer1])
    fresh = two.add("home/ann/a.txt", NEW)
    rows = [{"k": 1, "sector": one.id}, row("a.txt", "f", s=len(NEW), e=[extent(0, fresh)]),
            row("both", "f", s=len(NEW) + 3, e=[extent(0, fresh), extent(1, odd)]), row("gone", "-")]
    zone.layers.append({"id": layer2, "source": SOURCE, "full": False, "parts": [two.part(layer2, rows)]})
    data2 = zone.seal(two, CHECK2)[0]
    return zone, (data1, data2, system1, zone.checkpoint(CHECK2, 2, [layer1, layer2]))


GOOD = {b"a.txt": NEW, b"both": NEW + b"odd", b"big": BIG, b"hard": BIG, b"dir-x": b"", b"odd\xff": b"odd",
        b"hole": CUT + bytes(HOLE) + CUT + bytes(5)}


class Rescue(unittest.TestCase):
    def setUp(self):
        self.tmp = tempfile.mkdtemp()
        self.addCleanup(shutil.rmtree, self.tmp, True)
        self.outs = 0
        os.environ.pop("ZONEWARD_PASSPHRASE", None)
        os.environ["ZONEWARD_WORDS"] = WORDS
        self.root = os.path.join(self.tmp, "target")
        self.zone, (self.data1, self.data2, self.system1, self.system2) = sample(self.root)

    def run_it(self, *more, write=True, root=None):
        """(exit code, standard error, the parsed JSON); the output folder is self.out."""
        self.outs += 1
        self.out = os.path.join(self.tmp, "out%d" % self.outs)
        where, out, err = (["--to", self.out] if write else []), io.StringIO(), io.StringIO()
        with contextlib.redirect_stdout(out), contextlib.redirect_stderr(err):
            code = rescue.main(["--target", root or self.root, "--json", *where, *more])
        return code, err.getvalue(), json.loads(out.getvalue())

    def home(self, *name):
        return os.path.join(os.fsencode(self.out), b"home/ann", *name)

    def content(self):
        found = {}
        for where, _, names in os.walk(self.home()):
            for name in names:
                path = os.path.join(where, name)
                if os.path.isfile(path) and not os.path.islink(path):
                    with open(path, "rb") as file:
                        found[os.path.relpath(path, self.home())] = file.read()
        return found

    def flip(self, path, at, bit=1):
        with open(path, "r+b") as file:
            file.seek(at)
            byte = file.read(1)[0] ^ bit
            file.seek(at)
            file.write(bytes([byte]))

    def tiny(self, rows, **more):
        """Another zone of one sector whose catalog has these rows; `CUT` lies at `{0}` of it."""
        root = tempfile.mkdtemp(dir=self.tmp)
        zone, tar, layer = Zone(root), Tar(), os.urandom(16).hex()
        place = tar.add("x", CUT)
        for r in rows:
            if r.get("e") == "cut":
                r.update(s=len(CUT), e=[extent(0, place)])
        zone.layers.append({"id": layer, "source": SOURCE, "full": True, "parts": [tar.part(layer, rows)]})
        zone.seal(tar, CHECK1, **more)
        zone.checkpoint(CHECK1, 1, [layer])
        return zone

    # -- what a restore brings back

    def test_everything_comes_back(self):
        code, err, result = self.run_it()
        self.assertEqual((code, result["lost"], result["warnings"]), (0, [], []), err)
        self.assertEqual(self.content(), GOOD)
        self.assertEqual(os.readlink(self.home(b"dir/link")), b"../a.txt")
        self.assertTrue(rescue.stat.S_ISFIFO(os.lstat(self.home(b"dir/fifo")).st_mode))
        self.assertEqual(os.stat(self.home(b"big")).st_ino, os.stat(self.home(b"hard")).st_ino)
        info = os.stat(self.home(b"big"))
        self.assertEqual((info.st_mode & 0o7777, info.st_mtime_ns), (0o400, 1_600_000_000 * 10**9 + NS))
        info = os.stat(self.home(b"dir"))
        self.assertEqual((info.st_mode & 0o7777, info.st_mtime_ns), (0o500, -5 * 10**9 + 7))
        info = os.stat(self.home())
        self.assertEqual((info.st_mode & 0o7777, info.st_mtime_ns), (0o750, 1_600_000_000 * 10**9 + NS))
        self.assertEqual(os.lstat(self.home(b"dir/link")).st_mtime_ns, 1_600_000_000 * 10**9 + NS)
        self.assertLess(os.stat(self.home(b"hole")).st_blocks * 512, HOLE)
        if not result["attributes_unset"]:
            self.assertEqual(os.getxattr(self.home(b"odd\xff"), "user.note"), b"hi\0")

    def test_older_checkpoint_list_source_and_verify(self):
        for asked in ("1", CHECK1):
            code, err, _ = self.run_it("--checkpoint", asked)
            self.assertEqual(code, 0, err)
            self.assertEqual((self.content()[b"a.txt"], self.content()[b"gone"]), (OLD, b"gone"))
            self.assertNotIn(b"both", self.content())
        self.assertEqual(self.run_it("--checkpoint", "9")[0], 1)
        self.assertEqual(self.run_it("--source", "/home/bob")[0], 1)
        self.assertEqual(self.run_it("--source", "/home/ann")[0], 0)
        code, _, result = self.run_it("--list", write=False)
        self.assertEqual((code, [c["seq"] for c in result["checkpoints"]]), (0, [1, 2]))
        code, err, result = self.run_it("--verify-only")
        self.assertEqual((code, os.path.exists(self.out)), (0, False), err)

    def test_unfinished_checkpoints_are_not_offered(self) -> None:
        chain = self.zone.checkpoints[-1]["tasks"][0]["layers"]
        self.zone.checkpoints.append({"id": "33" * 16, "seq": 3, "state": "running", "tasks": []})
        self.zone.checkpoint("44" * 16, 4, chain)
        self.assertEqual([c["seq"] for c in self.run_it("--list", write=False)[2]["checkpoints"]], [1, 2, 4])

    def test_output_must_be_empty(self):
        self.run_it()
        with contextlib.redirect_stderr(io.StringIO()), contextlib.redirect_stdout(io.StringIO()):
            self.assertEqual(rescue.main(["--target", self.root, "--to", self.out]), 1)

    def test_hard_link_before_its_content(self):
        zone = self.tiny([row("", "d"), row("a", "h", l="z", s=len(CUT)), row("b", "h", l="no", s=1),
                          row("z", "f", e="cut")])
        code, _, result = self.run_it(root=zone.root)
        self.assertEqual((code, [e["path"] for e in result["lost"]]), (3, ["home/ann/b"]))
        self.assertEqual(self.content(), {b"a": CUT, b"z": CUT})
        self.assertEqual(os.stat(self.home()).st_mtime_ns, 1_600_000_000 * 10**9 + NS)

    # -- poorer disks

    def on_poor_disk(self, *sources: "tuple[str, list[tuple]]", links: bool = True) -> "tuple[int, dict, dict[str, bytes]]":
        """Restores sources with rows of (path, type, fields) to a disk that takes `A` for `a`. A file holds its own path,
        or `data`. A row `None` begins a part of the catalog that is lost. Gives the exit code, the JSON and the files."""
        zone, tar, tasks, records = Zone(tempfile.mkdtemp(dir=self.tmp)), Tar(), [], []
        for path, rows in sources:
            source, layer, parts = os.urandom(16).hex(), os.urandom(16).hex(), [[row("", "d")]]
            for one in rows:
                if one is None:
                    parts += [None, []]
                    continue
                name, kind, more = (*one, {})[:3]
                data = more.pop("data", (path + "/" + name).encode())
                content = {"s": len(data), "e": [extent(0, tar.add("x", data))]} if kind == "f" else {}
                parts[-1].append(row(name, kind, **{**content, **more}))
            parts = [{"sector": "00" * 16, "offset": 0, "length": 9} if part is None else tar.part(layer, part, i)
                     for i, part in enumerate(parts)]
            zone.layers.append({"id": layer, "source": SOURCE, "full": True, "parts": parts})
            records.append({"id": source, "path": path})
            tasks.append({"source": source, "layers": [layer]})
        zone.seal(tar, CHECK1)
        zone.checkpoint(CHECK1, 1, [], tasks=tasks, sources=records)
        self.disk, place = tempfile.mkdtemp(dir=self.tmp), tempfile.mkdtemp(dir=self.tmp)
        with poor_disk.mounted(self.disk, place, links):
            code, _, result = self.run_it("--to", place, write=False, root=zone.root)
        files = (p for p in pathlib.Path(self.disk).rglob("*") if p.is_file() and not p.is_symlink())
        return code, result, {str(p.relative_to(self.disk)): p.read_bytes() for p in files}

    def test_names_that_a_disk_takes_for_one_get_a_number(self) -> None:
        long = "x" + "\xe9" * 127
        rows = [("A.txt", "f"), ("Docs", "d"), ("Docs/a", "f"), ("L", "l", {"l": "Docs"}), ("N", "d"), (long.upper(), "f"),
                ("a (2).txt", "f"), ("a.txt", "f"), ("docs", "d", {"m": 0o750}), ("docs/a", "f"), ("docs/b", "f"),
                ("docs (2)", "f"), ("e\u0301", "f"), ("l", "d"), ("l/c", "f"), ("n", "f"), (long, "f"), ("\xe9", "f")]
        code, result, files = self.on_poor_disk(("/s", rows))
        renamed = {"a.txt": "a (3).txt", "docs": "docs (2)", "docs (2)": "docs (2) (2)", "l": "l (2)", "n": "n (2)",
                   long: long[:126] + " (2)", "\xe9": "\xe9 (2)"}
        self.assertEqual((code, result["lost"]), (3, []))
        self.assertEqual(result["renamed"], [{"path": "s/" + a, "as": "s/" + b} for a, b in renamed.items()])
        here = {r[0]: renamed.get(top, top) + slash + rest for r in rows if r[1] == "f"
                for top, slash, rest in [r[0].partition("/")]}
        self.assertEqual(files, {"s/" + b: ("/s/" + a).encode() for a, b in here.items()})
        self.assertEqual([os.stat(self.disk + n).st_mode & 0o777 for n in ("/s/Docs", "/s/docs (2)")], [0o755, 0o750])

    def test_sources_that_a_disk_takes_for_one_stay_apart(self) -> None:
        code, _, files = self.on_poor_disk(*((path, [("a", "f")]) for path in ("/H/x", "/h/X", "/h/x", "/h/y")))
        self.assertEqual((code, files), (3, {"H/x/a": b"/H/x/a", "h (2)/X/a": b"/h/X/a", "h (2)/x (2)/a": b"/h/x/a",
                                             "h (2)/y/a": b"/h/y/a"}))

    def test_a_further_name_never_gets_the_content_of_another_file(self) -> None:
        rows = [("B", "f"), ("D", "d"), ("D/a", "f"), ("Z", "f"), ("a", "h", {"l": "z"}), ("b", "h", {"l": "D/a"}),
                ("d", "d"), ("d/a", "f"), ("e", "h", {"l": "d/a"}), ("z", "f")]
        for links in (True, False):
            _, result, files = self.on_poor_disk(("/s", rows), links=links)
            self.assertEqual([files.get("s/" + n) for n in ("B", "a", "b (2)", "e")], [b"/s/B", b"/s/z", b"/s/D/a", b"/s/d/a"])
            self.assertEqual(result["lost"], [])
        for damaged in (("a", "f", {"s": 1}), None):
            _, result, files = self.on_poor_disk(("/s", [("A", "f"), damaged, ("b", "h", {"l": "a"})]))
            self.assertEqual((files, result["lost"][-1]["path"]), ({"s/A": b"/s/A"}, "s/b"))

    def test_further_names_become_copies_where_a_disk_makes_no_hard_links(self) -> None:
        data = CUT + bytes(3 * SEG) + CUT
        rows = [("a", "f", {"data": data}), ("b", "h", {"l": "a", "m": 0o604}), ("l", "l", {"l": "a"}),
                ("m", "h", {"l": "l", "m": 0o777}), ("p", "p"), ("q", "h", {"l": "p"})]
        code, result, files = self.on_poor_disk(("/s", rows), links=False)
        self.assertEqual((code, result["lost"], files), (0, [], {"s/a": data, "s/b": data}))
        self.assertEqual([text[:15] for text in result["warnings"]], ["3 further names"])
        first, info = os.stat(self.disk + "/s/a"), os.stat(self.disk + "/s/b")
        self.assertEqual((first.st_mode & 0o777, info.st_mode & 0o777, info.st_nlink), (0o640, 0o604, 1))
        self.assertEqual(info.st_mtime_ns, 1_600_000_000 * 10**9 + NS)
        self.assertLess(info.st_blocks * 512, 2 * SEG)
        self.assertEqual((os.readlink(self.disk + "/s/m"), pathlib.Path(self.disk, "s/q").is_fifo()), ("a", True))

    def test_a_log_stays_beside_its_own_database_and_its_index_stays_away(self) -> None:
        rows = [("App.db", "f"), ("app.db", "f"), ("app.db-shm", "f", {"data": struct.pack("<I", 3007000)}),
                ("app.db-wal", "f"), ("notes-shm", "f")]
        _, result, files = self.on_poor_disk(("/s", rows))
        self.assertEqual(files, {"s/App.db": b"/s/App.db", "s/app (2).db": b"/s/app.db", "s/app (2).db-wal": b"/s/app.db-wal",
                                 "s/notes-shm": b"/s/notes-shm"})
        self.assertEqual([e["path"] for e in result["renamed"]], ["s/app.db", "s/app.db-wal"])

    # -- sources that lie in each other

    def nested(self, outer, inner, top=None, begins=b"", **more):
        """A zone with /x, read last, and /x/in, read before; each file holds CUT and its source's name."""
        zone, tar, tasks, sources = Zone(tempfile.mkdtemp(dir=self.tmp)), Tar(), [], []
        for at, path, rows in ((2, "/x", outer), (1, "/x/in", inner)):
            source, layer = os.urandom(16).hex(), os.urandom(16).hex()
            data = begins + path.encode()
            place = tar.add("x", data)
            rows = [row(n, k, **{**(dict(s=len(data), e=[extent(0, place)]) if k == "f" else {}), **m})
                    for n, k, m in ((*r, {})[:3] for r in [("", "d", top or {}), *rows])]
            zone.layers.append({"id": layer, "source": SOURCE, "full": True, "parts": [tar.part(layer, rows)]})
            sources.append({"id": source, "path": path, "priority": 5 if path == "/x/in" else 0,
                            **(more if path == "/x" else {})})
            tasks.append({"source": source, "layers": [layer], "as_of_ms": at, "stats": {"excluded": 1}})
        zone.seal(tar, CHECK1)
        zone.checkpoint(CHECK1, 1, [], tasks=tasks, sources=sources)
        zone.sources = sources
        return zone

    def nested_files(self, zone, *more):
        code, err, result = self.run_it(*more, root=zone.root)
        self.assertEqual((code, result["lost"]), (0, []), err)
        found = {}
        for where, _, names in os.walk(self.out):
            for name in names:
                with open(os.path.join(where, name)) as file:
                    found[os.path.relpath(os.path.join(where, name), self.out)] = file.read()
        return found

    def test_the_source_that_looked_last_speaks_for_a_path(self):
        outer = [("in", "d"), ("in/both", "f"), ("new", "f")]
        inner = [("both", "f"), ("gone", "f"), ("log", "d"), ("log/a", "f")]
        rules = {"excludes": ["/x/in/log/"]}
        want = {"x/in/both": "/x", "x/in/log/a": "/x/in", "x/new": "/x"}
        self.assertEqual(self.nested_files(self.nested(outer, inner, **rules)), want)
        del want["x/new"]
        self.assertEqual(self.nested_files(self.nested(outer, inner, **rules), "--source", "/x/in"), want)
        # Something was left out, and no rule of today says what: the older files are shown.
        self.assertIn("x/in/gone", self.nested_files(self.nested(outer, inner)))

    def test_of_two_read_at_one_moment_the_later_checkpoint_speaks(self):
        zone = self.nested([("in", "d"), ("in/both", "f")], [("both", "f")])
        outer, inner = (dict(task, as_of_ms=7, state="done") for task in zone.checkpoints.pop()["tasks"])
        zone.checkpoint(CHECK1, 1, [], tasks=[outer, inner], sources=zone.sources)
        self.assertEqual(self.nested_files(zone), {"x/in/both": "/x/in"})
        tasks = [outer, dict(inner, state="carried")]
        zone.checkpoint(CHECK2, 2, [], tasks=tasks, sources=zone.sources)
        zone.checkpoints[0]["tasks"].remove(outer)
        zone.checkpoint("ab" * 16, 3, [], tasks=[dict(task, state="carried") for task in tasks], sources=zone.sources)
        self.assertEqual(self.nested_files(zone), {"x/in/both": "/x"})

    def test_a_source_tells_of_what_it_could_not_read_as_it_saw_it(self):
        outer = [("in", "d"), ("in/both", "f"), ("in/gone", "f"), ("in/sub", "d"), ("z", "f")]
        zone = self.nested(outer, [("both", "f"), ("sub", "d"), ("sub/new", "f")])
        was, inner = (dict(task, stats={}) for task in zone.checkpoints.pop()["tasks"])
        # The inner one was read at 2, the outer one at 9 and before.
        for note, before, want in (
                ("in: cannot check it for changes: not mounted", 1, {"x/in/both": "/x/in", "x/in/sub/new": "/x/in"}),
                ("in/both: permission denied", 1, {"x/in/both": "/x/in", "x/in/gone": "/x"}),
                # Nobody can tell when it was seen.
                ("in: cannot list: permission denied", None,
                 {"x/in/both": "/x/in", "x/in/gone": "/x", "x/in/sub/new": "/x/in"}),
                ("in: cannot list: permission denied", 3,
                 {"x/in/both": "/x", "x/in/gone": "/x", "x/in/sub/new": "/x/in"})):
            zone.checkpoints.clear()
            if before:
                zone.checkpoint(CHECK2, 1, [], tasks=[dict(was, as_of_ms=before)], sources=zone.sources)
            tasks = [dict(was, as_of_ms=9, stats={"unread": 1}, warnings=[note]), dict(inner, as_of_ms=2)]
            zone.checkpoint(CHECK1, 2, [], tasks=tasks, sources=zone.sources)
            self.assertEqual(self.nested_files(zone), {**want, "x/z": "/x"}, (note, before))

    def test_a_further_name_takes_the_content_of_a_file_that_is_gone(self):
        zone = self.nested([("in", "d")], [("a", "f", {"n": 2}), ("b.log", "h", {"l": "a", "s": 5})], excludes=["*.log"])
        self.assertEqual(self.nested_files(zone), {"x/in/b.log": "/x/in"})

    def test_unread_paths_are_known_by_their_spelling_in_warnings(self) -> None:
        for name, spelled in ((b"a\\b", r"a\\b"), (b"a\x1b\n\x7f", r"a\u{1b}\n\u{7f}"), (b"a\xff", r"a\xff"),
                              ("a\u3000\xa0b".encode(), "a\u3000\xa0b"), ("a\u202e\x85".encode(), r"a\u{202e}\u{85}")):
            zone = self.nested([("in", "d"), (b"in/" + name, "f")], [(name, "f")])
            outer, inner = (dict(task, stats={}) for task in zone.checkpoints.pop()["tasks"])
            outer.update(stats={"unread": 1}, warnings=["in/%s: permission denied" % spelled])
            zone.checkpoint(CHECK1, 1, [], tasks=[outer, inner], sources=zone.sources)
            self.assertEqual(self.nested_files(zone), {"x/in/" + os.fsdecode(name): "/x/in"})

    def test_names_of_one_file_stay_one_file_across_sources(self) -> None:
        for inode, same in ((7, True), (8, False)):
            outer = [("a", "f", {"n": 2}), ("in", "d"), ("in/b", "h", {"n": 2, "l": "a", "s": 2})]
            zone = self.nested(outer, [("b", "f", {"n": 2, "i": inode})])
            first, second = zone.checkpoints.pop()["tasks"]
            zone.checkpoint(CHECK1, 1, [], tasks=[first, dict(second, as_of_ms=3)], sources=zone.sources)
            self.assertEqual(self.nested_files(zone), {"x/a": "/x", "x/in/b": "/x" if same else "/x/in"})
            self.assertEqual(os.path.samefile(self.out + "/x/a", self.out + "/x/in/b"), same)

    def test_the_log_of_an_older_reading_is_not_laid_beside_a_newer_database(self) -> None:
        magic, logs = b"SQLite format 3\0", ["a.db-journal", "a.db-wal"]
        for begins, changed, kept in ((magic, 1, []), (magic, 0, logs), (b"", 1, logs)):
            size = {"s": len(begins) + 2, "e": [[len(begins) + 2]]}
            inner = [("a.db", "f", dict(size, mt=[1_600_000_000 - changed, NS])), ("a.db-copy", "f"), *((n, "f") for n in logs)]
            zone = self.nested([("in", "d"), ("in/a.db", "f"), ("in/a.db-copy", "f")], inner, begins=begins,
                               excludes=["*-wal", "*-journal"])
            self.assertEqual(sorted(self.nested_files(zone)), ["x/in/" + n for n in ("a.db", "a.db-copy", *kept)])

    def test_a_folder_above_the_chosen_source_comes_back_as_it_was(self) -> None:
        zone = self.nested([("in", "d"), ("in/a", "f"), ("z", "f")], [("a", "f")], top={"m": 0o710})
        self.assertEqual(self.nested_files(zone, "--source", "/x/in"), {"x/in/a": "/x"})
        info = os.stat(self.out + "/x")
        self.assertEqual((info.st_mode & 0o7777, info.st_mtime_ns), (0o710, 1_600_000_000 * 10**9 + NS))

    def test_everybody_may_pass_a_folder_above_all_sources(self) -> None:
        self.addCleanup(os.umask, os.umask(0o077))
        self.run_it()
        self.assertEqual([os.stat(self.out + name).st_mode & 0o7777 for name in ("", "/home")], [0o700, 0o755])

    def test_patterns_fit_as_the_program_has_them(self):
        for text, yes, no in (
                ("*.tmp", "a.tmp x/y/.tmp", "a.tmp.x x.tmp/y"), ("foo/bar", "foo/bar x/foo/bar", "bar foo/bar/x"),
                ("/home/*/cache", "cache", "a/cache"), ("foo/**/bar", "foo/bar foo/a/b/bar", "foo foo/barx"),
                ("foo/**", "foo/a x/foo/a/b", "foo"), ("**", "a a/b", ""), ("?", "\u7167", "ab"), ("[!a-c]", "d", "a dd"),
                ("[]]", "]", "["), ("[a-]", "a -", "b"), ("[a\\-c]", "a - c", "b"), ("[\\]-\\]]x", "]x", "\\x"),
                ("\\*\\[", "*[", "x["), ("{a,b}", "{a,b}", "a"), ("foo.", "foo.", "foox"), ("[!a]b", "cb", "c/b")):
            fits = rescue.pattern(text)[0]
            self.assertEqual([n for n in yes.split() if not fits.fullmatch("/home/ann/" + n)], [], text)
            self.assertEqual([n for n in no.split() if fits.fullmatch("/home/ann/" + n)], [], text)

    # -- keys

    def test_wrong_words_and_passphrase(self):
        for words in (WORDS.replace("actual", "abandon"), WORDS[:-7], "zoo"):
            os.environ["ZONEWARD_WORDS"] = words
            self.assertEqual(self.run_it()[0], 12)
        del os.environ["ZONEWARD_WORDS"]
        os.environ["ZONEWARD_PASSPHRASE"] = "wrong"
        self.assertEqual(self.run_it()[0], 12)
        os.environ["ZONEWARD_PASSPHRASE"] = PASSPHRASE
        self.assertEqual(self.run_it()[0], 0)
        os.rename(os.path.join(self.zone.dir, "owner-key.json"), os.path.join(self.tmp, "mine.json"))
        self.assertEqual(self.run_it()[0], 1)
        self.assertEqual(self.run_it("--key", os.path.join(self.tmp, "mine.json"))[0], 0)

    def test_words_as_a_person_types_them(self):
        del os.environ["ZONEWARD_WORDS"]
        with open(os.path.join(self.tmp, "words"), "w") as file:
            file.write(WORDS.upper().replace(" ", "\n  ", 3) + "\n")
        self.assertEqual(self.run_it("--words-file", file.name)[0], 0)

    def test_hostile_owner_key(self):
        other = ed25519.Ed25519PrivateKey.generate()
        self.zone.save("owner-key.json", owner_key(sign_public=b64(public(other))))
        self.assertEqual(self.run_it()[0], 5)
        key = rsa.generate_private_key(65537, 3072).public_key()
        der = key.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
        self.zone.save("owner-key.json", owner_key(rsa_public=b64(der)))
        self.assertEqual(self.run_it()[0], 5)
        del os.environ["ZONEWARD_WORDS"]
        os.environ["ZONEWARD_PASSPHRASE"] = PASSPHRASE
        for m_kib in (16383, 1 << 30):
            self.zone.save("owner-key.json", owner_key(m_kib=m_kib))
            self.assertEqual(self.run_it()[0], 5)

    # -- damage

    def test_two_hundred_flips(self):
        rng = random.Random(11)
        for n in range(200):
            copy = rng.choice((self.data1, self.data2, self.system1, self.system2))
            path = self.zone.file(copy)
            size = os.path.getsize(path)
            # a quarter each: header, segments, leaf table and trailer, anywhere
            at = (rng.randrange(4096), rng.randrange(4096, size - 4096), rng.randrange(size - 4200, size),
                  rng.randrange(size))[n % 4]
            bit = 1 << rng.randrange(8)
            self.flip(path, at, bit)
            code, err, _ = self.run_it("--verify-only", write=False)
            self.assertEqual(code, 5, "byte %d of %s was flipped and not noticed\n%s" % (at, path, err))
            if n % 5 == 0:
                code, err, result = self.run_it()
                found = self.content() if os.path.exists(self.out) else {}
                if copy == self.system2:  # then checkpoint 1 is the newest that can be known
                    self.assertEqual((code, found.get(b"a.txt")), (5, OLD), err)
                elif copy != self.system1:
                    lost = {e["path"] for e in result["lost"]}
                    for name, data in GOOD.items():
                        if name in found and not (name == b"a.txt" and copy == self.data2):
                            self.assertEqual(found[name], data, err)
                        else:
                            self.assertEqual(code, 5, err)
                            self.assertTrue(lost or result["warnings"], err)
            self.flip(path, at, bit)
        self.assertEqual(self.run_it("--verify-only", write=False)[0], 0)

    def test_truncated(self):
        path = self.zone.file(self.data1)
        with open(path, "rb") as file:
            whole = file.read()
        for keep in (0, 100, 4096, 8208, 9000, SEG, len(whole) - 1, len(whole) - SEG - 64):
            with open(path, "wb") as file:
                file.write(whole[:keep])
            self.assertEqual(self.run_it()[0], 5)
            self.assertNotIn(b"big", self.content())
        with open(path, "wb") as file:
            file.write(whole + b"x")
        self.assertEqual(self.run_it()[0], 5)

    def test_swapped(self):
        one, two = self.zone.file(self.data1), self.zone.file(self.data2)
        os.rename(one, one + ".tmp")
        os.rename(two, one)
        os.rename(one + ".tmp", two)
        with self.subTest("each alone says what it is"):
            owner = rescue.Owner(os.path.join(self.zone.dir, "owner-key.json"), WORDS, None)
            sectors = rescue.Sectors(self.zone.dir, owner)
            wanted = self.zone.copies[0]["sector"]
            sectors.zone, sectors.copies, sectors.found = ZONE, {wanted: [self.data1]}, {}
            with self.assertRaisesRegex(rescue.Bad, "holds sector"):
                sectors.piece(wanted, 0, 10)
        # the scan of the folder still finds both by what their trailers say
        self.assertEqual(self.run_it()[0], 0)
        self.assertEqual(self.content(), GOOD)

    def test_swapped_segments(self):
        path = self.zone.file(self.data1)
        with open(path, "r+b") as file:
            file.seek(4096)
            first, second = file.read(SEG + 16), file.read(SEG + 16)
            file.seek(4096)
            file.write(second + first)
        code, err, _ = self.run_it()
        self.assertEqual(code, 5, err)

    def test_lost_sector_and_second_copy(self):
        path = self.zone.file(self.data2)
        os.rename(path, path + ".away")
        code, err, result = self.run_it()
        self.assertEqual((code, self.content()[b"big"]), (3, BIG), err)
        os.rename(path + ".away", path)
        other = "00" + self.data2[2:]  # the same sector under a name that no copy has
        os.makedirs(os.path.dirname(self.zone.file(other)), exist_ok=True)
        shutil.copy(path, self.zone.file(other))
        self.flip(path, 5000)
        code, err, _ = self.run_it()
        self.assertEqual(self.content(), GOOD, err)

    def several(self, copies):
        """A zone with so many copies of a sector of three segments, and their files."""
        zone, tar, layer = Zone(tempfile.mkdtemp(dir=self.tmp)), Tar(), os.urandom(16).hex()
        cut, big = tar.add("cut", CUT), tar.add("big", BIG)
        parts = [[0, big[0] + i, min(500_000, len(BIG) - i), "A" * 43] for i in range(0, len(BIG), 500_000)]
        rows = [row("", "d"), row("big", "f", s=len(BIG), e=parts), row("cut", "f", s=len(CUT), e=[extent(0, cut)])]
        zone.layers.append({"id": layer, "source": SOURCE, "full": True, "parts": [tar.part(layer, rows)]})
        files = [zone.file(zone.seal(tar, CHECK1)[0]) for _ in range(copies)]
        zone.checkpoint(CHECK1, 1, [layer])
        return zone, files

    def wrong(self, files, *places):
        """Flips a bit at a segment, the header (-1), the leaf table (-2) or the trailer (-3) of each file."""
        for path, segments in zip(files, places):
            for i in segments:
                size = os.path.getsize(path)
                self.flip(path, {-1: 300, -2: size - 4100, -3: size - 1}.get(i, 4096 + i * (SEG + 16) + 70))

    def test_a_file_is_lost_only_if_a_stretch_of_it_is_wrong_in_every_copy(self):
        for places, lost in ((([0], [1]), ()), (([0, 2], [1]), ()), (([0, 1], [1, 2], [2, 0]), ()), (([1], [1]), ("big",)),
                             (([0, 1], [1, 2]), ("big",)), (([-1, 0], [-2, 1]), ()), (([-3, 0], [-2, 1]), ()),
                             (([-1],), ()), (([-2],), ()), (([-3, 1], [0, 2]), ()), (([1],), ("big",))):
            with self.subTest(places):
                zone, files = self.several(len(places))
                self.wrong(files, *places)
                code, err, result = self.run_it(root=zone.root)
                self.assertEqual(([e["path"] for e in result["lost"]], code), (["home/ann/" + n for n in lost], 5), err)
                want = {b"big": BIG, b"cut": CUT}
                self.assertEqual(self.content(), {n: data for n, data in want.items() if n.decode() not in lost})
                for path in files:
                    self.assertLessEqual(sum(path in text for text in result["warnings"]), 1, "named once")
                self.assertTrue(any(path in text for path in files for text in result["warnings"]), err)
                self.assertEqual(self.run_it("--verify-only", write=False, root=zone.root)[0], 5)

    def test_copies_on_several_targets(self):
        zone, files = self.several(2)
        other = tempfile.mkdtemp(dir=self.tmp)
        os.renames(files[1], files[1].replace(zone.root, other))
        self.wrong(files, [0, 2])
        code, err, result = self.run_it(root=zone.root)
        self.assertEqual((code, self.content()), (5, {}), err)
        code, err, result = self.run_it("--target", other, root=zone.root)
        self.assertEqual((code, result["lost"], self.content()), (5, [], {b"big": BIG, b"cut": CUT}), err)

    def test_the_folder_of_a_webdav_server(self) -> None:
        zone, tar, layer = Zone(tempfile.mkdtemp(dir=self.tmp)), Tar(), os.urandom(16).hex()
        data = random.Random(3).randbytes(9 * SEG)
        rows = [row("", "d"), row("a", "f", s=len(data), e=[extent(0, tar.add("a", data[i:][:5 * SEG])) for i in (0, 5 * SEG)])]
        zone.layers.append({"id": layer, "source": SOURCE, "full": True, "parts": [tar.part(layer, rows)]})
        big = zone.seal(tar, CHECK1)[0]
        zone.checkpoint(CHECK1, 1, [layer])
        for file in list(pathlib.Path(zone.dir).rglob("*.zws")):
            whole, parts = file.read_bytes(), file.with_suffix("." + "ab" * 8)
            parts.mkdir()
            for i in range(0, len(whole), 8 * SEG):
                (parts / ("%05d" % (i // (8 * SEG)))).write_bytes(whole[i:i + 8 * SEG])
            file.with_suffix(".%d.%s.zws" % (len(whole), "ab" * 8)).touch()
            file.unlink()
        for file in list(pathlib.Path(zone.dir).glob("*.json")):
            text = file.read_bytes()
            for n, held in ((9, b"{}"), (10, text), (11, text[:20])):  # replaced, right, cut off while it was written
                digest = hashlib.sha256(held if n == 9 else text).hexdigest()
                file.with_suffix(".json.%020d.%s" % (n, digest)).write_bytes(held)
            file.unlink()
        code, err, result = self.run_it(root=zone.root)
        self.assertEqual((code, result["warnings"]), (0, []), err)
        self.assertTrue(self.content() == {b"a": data})
        self.assertEqual(self.run_it("--verify-only", write=False, root=zone.root)[0], 0)
        os.unlink(zone.file(big)[:-3] + "ab" * 8 + "/00001")
        self.assertEqual((self.run_it(root=zone.root)[0], self.content()), (5, {}))

    # -- the head

    def test_without_pointer(self):
        os.unlink(os.path.join(self.zone.dir, "pointer.json"))
        code, err, _ = self.run_it()
        self.assertEqual(code, 0)
        self.assertIn("LOOKING THROUGH ALL SECTORS", err)
        self.assertEqual(self.content(), GOOD)

    def test_forged_pointer(self):
        path = os.path.join(self.zone.dir, "pointer.json")
        with open(path) as file:
            good = json.load(file)
        stranger = ed25519.Ed25519PrivateKey.generate()
        for change in ({"payload": good["payload"].replace('"n": 2', '"n": 3')}, {"signature": b64(bytes(64))},
                       {"certificate": b64(certificate(stranger))}, {"format": 2}, {"payload": 5}):
            self.zone.save("pointer.json", json.dumps({**good, **change}))
            code, err, _ = self.run_it()
            self.assertEqual((code, self.content()), (5, GOOD), err)
        for text in ("", "[]", "{" * 100_000, "x" * (2 << 20)):
            self.zone.save("pointer.json", text)
            self.assertEqual(self.run_it("--list", write=False)[0], 5)

    def test_head_of_several_voters(self):
        """The owner vouched for voter a; a handed over to a, b, c; two of those sign."""
        path = os.path.join(self.zone.dir, "pointer.json")
        with open(path) as file:
            payload = json.loads(json.load(file)["payload"])
        keys = {c: ed25519.Ed25519PrivateKey.generate() for c in "abcd"}
        ids = {c: (c * 16).encode().hex() for c in "abcd"}

        def signed(said, by):
            text = json.dumps(said)
            cards = []
            for c in by:
                body = struct.pack("<HHI", 1, 0, 1) + bytes.fromhex(ids[c]) + public(keys[c]) + public(SIGN)
                card = body + SIGN.sign(b"zoneward/1 node certificate" + body)
                cards.append({"certificate": b64(card), "signature": b64(keys[c].sign(b"zoneward/1 head" + text.encode()))})
            return {"payload": text, "signatures": cards}

        def pointer(by, handed="ab", owner=SIGN, voters="abc", n=2, generation=7):
            word = b"zoneward/1 recover quorum" + bytes.fromhex(ZONE) + (7).to_bytes(4, "little") + bytes.fromhex(ids["a"])
            said = {"generation": generation, "voters": [ids[c] for c in voters]}
            first = {**payload, "n": 1, "generation": 7, "voters": [ids[c] for c in "abc"]}
            return {"format": 2, **signed({**payload, **said, "n": n}, by),
                    "vouched": {"zone": ZONE, "generation": 7, "node": ids["a"], "signature": b64(owner.sign(word)),
                                "handovers": [signed(first, handed)]}}

        self.zone.save("pointer.json", json.dumps(pointer("bc")))
        code, err, _ = self.run_it()
        self.assertEqual((code, self.content()), (0, GOOD), err)
        self.assertIn("2 signature(s) good", err)
        stranger = ed25519.Ed25519PrivateKey.generate()
        odd = pointer("bc")
        odd["vouched"]["handovers"] = [5]
        many = pointer("bc")
        many["vouched"]["generation"] = 1 << 70
        for bad in (pointer("b"), pointer("bb"), pointer("bd"), pointer("bc", handed="bc"), pointer("bc", handed="a"),
                    pointer("bc", owner=stranger), pointer("bcd", voters="bcd"), pointer("bc", n=0),
                    pointer("bc", generation=8), odd, many):
            self.zone.save("pointer.json", json.dumps(bad))
            code, err, _ = self.run_it()
            self.assertEqual((code, self.content()), (5, GOOD), err)
        # Without the owner's word one signature is taken, and told.
        self.zone.save("pointer.json", json.dumps({**pointer("c"), "vouched": None}))
        code, err, _ = self.run_it()
        self.assertEqual((code, self.content()), (0, GOOD), err)
        self.assertIn("nothing shows that most voters agreed", err)

    def test_stranger_cannot_add_a_sector(self):
        """Anybody who knows the owner's public key can seal; only a node that the owner certified may speak."""
        stranger = ed25519.Ed25519PrivateKey.generate()
        os.unlink(os.path.join(self.zone.dir, "pointer.json"))
        tar = Tar()
        tar.system = {"state": tar.add(".zoneward/system/state.json", b"{}")}
        self.zone.time += 10**9
        self.zone.seal(tar, CHECK2, sign=stranger)
        code, err, _ = self.run_it()
        self.assertEqual((code, self.content()), (5, GOOD), err)
        self.assertIn("another owner", err)

    # -- hostile content, rightly sealed

    def test_hostile_paths(self):
        trap = os.path.join(self.tmp, "trap")
        os.mkdir(trap)
        for path in ("../x", "..", "a/../../x", "/etc/x", "a//b", "./x", "a/", "x\0y"):
            for kind, more in (("f", {"e": "cut"}), ("d", {}), ("l", {"l": "t"}), ("p", {})):
                zone = self.tiny([row(path, kind, **more)])
                code, err, _ = self.run_it(root=zone.root)
                self.assertEqual((code, os.listdir(self.tmp + "/trap")), (5, []), "%r %s" % (path, err))
                self.assertEqual([name for _, _, files in os.walk(self.out) for name in files], [], path)
        self.assertFalse(os.path.exists(os.path.join(self.tmp, "x")))
        zone = self.tiny([row("", "d"), row("lnk", "l", l=trap), row("lnk/x", "f", e="cut"), row("z", "f", e="cut")])
        code, err, result = self.run_it(root=zone.root)
        self.assertEqual((code, [e["path"] for e in result["lost"]]), (5, ["home/ann/lnk/x"]), err)
        self.assertEqual((os.listdir(trap), self.content()), ([], {b"z": CUT}))
        zone = self.tiny([row("", "d"), row("h", "h", l="../../../x", s=1), row("z", "f", e="cut")])
        self.assertEqual(self.run_it(root=zone.root)[0], 5)

    def test_hostile_source_path(self):
        for path in ("/home/../../x", "//../x", "/a/./b"):
            zone = Zone(tempfile.mkdtemp(dir=self.tmp))
            tar, layer = Tar(), os.urandom(16).hex()
            parts = [tar.part(layer, [row("", "d")])]
            zone.layers.append({"id": layer, "source": SOURCE, "full": True, "parts": parts})
            zone.seal(tar, CHECK1)
            zone.checkpoint(CHECK1, 1, [layer], source=path)
            self.assertEqual(self.run_it(root=zone.root)[0], 5)
            self.assertEqual(os.listdir(self.out), [])

    def test_hostile_entries(self):
        good = row("z", "f", e="cut")
        self.assertEqual(self.run_it(root=self.tiny([row("", "d"), dict(good)]).root)[0], 0)
        for bad in (row("a", "f", s=9, e=[]), row("a", "f", s=-1), row("a", "f", s=True), row("a", "d", m=1 << 20),
                    row("a", "f", s=8, e=[[5, 0, 8, ""]]), row("a", "f", s=8, e=[[0, 1 << 40, 8, ""]]),
                    row("a", "l", l="x" * 70000),
                    row("a", "f", s=1025, e=[[1]] * 1025), row("a", "d", mt=[1]), row("a", "q"), {"+": []},
                    {"p": "a", "t": 3}, {"k": 0, "sector": "00" * 16}, row("a", "d", y="x" * (4 << 20)),
                    row("a", "d", x=[1]), row("zz", "d")):
            zone = self.tiny([row("", "d"), bad, dict(good)])
            code, err, _ = self.run_it(root=zone.root)
            self.assertEqual(code, 5, "%s\n%s" % (json.dumps(bad)[:80], err))

    def test_oversized_frames_and_odd_trailers(self):
        zone = self.tiny([row("z", "f", e="cut"), row("zz", "d", u=0)], frame=9 << 20)
        self.assertEqual(self.run_it(root=zone.root)[0], 0)  # the writer can do it: the sector is small
        bomb = Tar()
        bomb.add("zeros", bytes(9 << 20))
        copy = self.zone.seal(bomb, CHECK2, frame=9 << 20)[0]
        code, err, _ = self.run_it("--verify-only", write=False)
        self.assertEqual(code, 5)
        self.assertIn("a frame is too long", err)
        os.unlink(self.zone.file(copy))
        for change in ({"raw_len": 1}, {"segments": 9}, {"raw_id": "00" * 32}, {"zone": "11" * 16}, {"sector": "x"},
                       {"tar_len": 5}, {"seek_table": [0, 25]}, {"format": 2}):
            tar = Tar()
            tar.add("x", CUT)
            copy = self.zone.seal(tar, CHECK2, **change)[0]
            code, err, _ = self.run_it("--verify-only", write=False)
            self.assertEqual(code, 5, "%r\n%s" % (change, err))
            os.unlink(self.zone.file(copy))

    def test_rightly_signed_but_odd_sectors(self):
        for odd in ("commitment", "certificate", "reserved", "trailer"):
            zone = self.tiny([row("", "d"), row("z", "f", e="cut")], odd=(odd,))
            code, err, _ = self.run_it(root=zone.root)
            self.assertEqual((code, odd in err), (5, True), err)

    def test_sector_of_another_zone(self):
        """Names the right sector, is signed under the same owner, and is still refused."""
        zone = self.tiny([row("", "d"), row("z", "f", e="cut")], zone="11" * 16)
        code, err, _ = self.run_it(root=zone.root)
        self.assertEqual(code, 5, err)
        self.assertIn("another zone", err)

    def test_head_that_names_something_else(self):
        for change in ({"raw_id": "00" * 32}, {"sector": "00" * 16},
                       {"header_hash": "00" * 32},
                       {"copies": [{"target": TARGET, "copy": "../../../x", "header_hash": "00" * 32}]}):
            self.zone.checkpoint(CHECK2, 2, self.zone.checkpoints[1]["tasks"][0]["layers"], **change)
            code, err, _ = self.run_it()
            self.assertEqual((code, self.content()), (5, GOOD), err)
            self.zone.checkpoints.pop()

    def test_state_of_a_later_feature_level(self):
        self.zone.checkpoint(CHECK2, 2, self.zone.checkpoints[1]["tasks"][0]["layers"], level=rescue.LEVEL + 1)
        code, err, _ = self.run_it()
        self.assertEqual(code, 5, err)
        self.assertIn("get a newer rescue.py", err)

    def difference(self, count: int = 2, **base_changes: object) -> str:
        """Checkpoint 1 is removed, though 2 builds on it in the base, and 3 is new. Returns the file of the base."""
        zone, third = self.zone, "c3" * 16
        own = {"source": SOURCE, "state": "done", "kept": 1, "layers": [zone.layers[1]["id"]]}
        second = dict(zone.checkpoints[1], tasks={"after": CHECK1, "own": [own]})
        whole = dict(zone.state, format=5, checkpoints=[second, zone.checkpoints[0]], sectors=[])
        base = zone.system(whole, CHECK2, 3, None)
        rest = {table: {"removed": ["ee" * 16], "count": len(whole[table])} for table in ("layers", "sectors", "copies")}
        rest["checkpoints"] = {"removed": [CHECK1], "count": count}
        new = {"id": third, "seq": 3, "tasks": {"after": CHECK2, "own": []}}
        state = dict(whole, checkpoints=[new], layers=whole["layers"][:1], copies=[], difference=rest)
        zone.system(state, third, 4, {**zone.as_base, **base_changes})
        return zone.file(base)

    def lists(self, code: int, numbers: "list[int]", words: str = "") -> None:
        found, err, told = self.run_it("--list", write=False)
        self.assertEqual((found, [checkpoint["seq"] for checkpoint in told["checkpoints"]]), (code, numbers), err)
        self.assertIn(words, err)

    def test_difference_whose_base_was_copied_later(self) -> None:
        self.difference(copies=[])
        self.lists(0, [2, 3])
        code, err, _ = self.run_it()
        self.assertEqual(code, 0, err)
        with open(os.path.join(self.out, "home/ann/both"), "rb") as file:
            self.assertEqual(file.read(), GOOD[b"both"])

    def test_difference_without_its_base(self) -> None:
        os.remove(self.difference())
        self.lists(5, [1, 2], "which is missing")

    def test_difference_of_another_base(self) -> None:
        self.difference(raw_id="00" * 32)
        self.lists(5, [1, 2], "using the system sector made")

    def test_difference_with_a_wrong_count(self) -> None:
        self.difference(count=3)
        self.lists(5, [1, 2], "do not belong together")

    def test_state_only_from_system_sectors(self):
        tar = Tar()
        tar.system = {"state": tar.add(".zoneward/system/state.json", b"{}")}
        self.zone.seal(tar, CHECK2, system=False)
        path = os.path.join(self.zone.dir, "sectors", self.zone.copies[-1]["id"][:2], self.zone.copies[-1]["id"])
        sector = rescue.Sector(path + ".zws", rescue.Owner(self.zone.dir + "/owner-key.json", WORDS, None))
        with self.assertRaisesRegex(rescue.Bad, "no system sector"):
            rescue.State(sector, None, None)

    def test_part_under_another_number_and_long_extent(self):
        zone, tar, layer = Zone(tempfile.mkdtemp(dir=self.tmp)), Tar(), os.urandom(16).hex()
        place = tar.add("x", bytes(9 << 20))
        rows = [row("", "d"), row("z", "f", s=9 << 20, e=[extent(0, place)])]
        parts = [tar.part(layer, [row("", "d")]), tar.part(layer, rows[1:], 1)]
        zone.layers.append({"id": layer, "source": SOURCE, "full": True, "parts": parts})
        zone.seal(tar, CHECK1)
        zone.checkpoint(CHECK1, 1, [layer])
        code, err, _ = self.run_it(root=zone.root)
        self.assertEqual((code, self.content()), (5, {}), err)
        for order in ((1, 0), (0, 0)):
            zone, tar = Zone(tempfile.mkdtemp(dir=self.tmp)), Tar()
            parts = [tar.part(layer, [row("", "d")]), tar.part(layer, [row("y", "f", s=0)], 1)]
            zone.layers.append({"id": layer, "source": SOURCE, "full": True, "parts": [parts[i] for i in order]})
            zone.seal(tar, CHECK1)
            zone.checkpoint(CHECK1, 1, [layer])
            code, err, _ = self.run_it(root=zone.root)
            self.assertEqual((code, "first line" in err), (5, True), err)

    def test_a_target_is_found_from_its_disk_and_from_inside(self):
        for named in (self.tmp, os.path.join(self.root, "zones"), os.path.join(self.zone.dir, "sectors")):
            code, said, _ = self.run_it(root=named)
            self.assertEqual(code, 0, said)
            self.assertIn("the target is %s\n" % self.root, said)
        self.assertNotIn("the target is", self.run_it()[1])
        self.assertEqual(self.run_it(root=os.path.join(self.root, "mistyped"))[0], 1)
        other = shutil.copytree(self.root, os.path.join(self.tmp, "other"))
        code, said, _ = self.run_it(root=self.tmp)
        self.assertEqual(code, 1)
        self.assertIn("choose by --target %s | %s" % (other, self.root), said)

    def test_a_source_whose_catalog_lies_on_another_disk_is_named(self):
        os.unlink(self.zone.file(self.data2))
        code, said, _ = self.run_it()
        self.assertEqual(code, 3, said)
        self.assertIn("/home/ann is incomplete or missing", said)
        self.assertEqual(self.run_it("--checkpoint", "1", "--source", "/home/ann")[0], 0)

    def test_a_full_layer_needs_none_before_it(self):
        layer = os.urandom(16).hex()
        tar = Tar()
        parts = [tar.part(layer, [row("", "d"), row("only", "f", s=0)])]
        self.zone.layers.append({"id": layer, "source": SOURCE, "full": True, "parts": parts})
        self.zone.seal(tar, CHECK2)
        self.zone.checkpoint("ab" * 16, 3, self.zone.checkpoints[1]["tasks"][0]["layers"] + [layer])
        self.assertEqual(self.run_it()[0], 0)
        self.assertEqual(self.content(), {b"only": b""})

    def test_state_in_many_pieces(self):
        value = {"a": [1, {"b": "]}"}, "ü"], "n": 12345, "e": [], "o": {}, "l": [[1, 2], [3]]}
        data = json.dumps(value, ensure_ascii=False, indent=1).encode()
        for step in (1, 2, 3, 7, 1000):
            stream = rescue.JsonStream(data[i:i + step] for i in range(0, len(data), step))
            self.assertEqual(list(stream.items()), [("a", 1), ("a", {"b": "]}"}), ("a", "ü"), ("n", 12345), ("o", {}),
                                                    ("l", [1, 2]), ("l", [3])])
            for cut in range(len(data) - 1):
                with self.assertRaises(rescue.Bad):
                    list(rescue.JsonStream([data[:cut]]).items())


if __name__ == "__main__":
    unittest.main()
