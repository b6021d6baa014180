#!/usr/bin/env python3
"""Brings files back from a Zoneward target with nothing of Zoneward's: Python 3.9, `cryptography`, `zstandard`.
It runs on Linux, Windows and macOS.

Written from docs/dev/format.md and journal.md; "§" below are sections of the first. In this order: small checks, the
owner key (§7), one sector (§3, §4), all sectors of a folder, the head and the state (§6, §8), the catalog (§5),
continuous sources, names and folders of each system, writing files, main.
Whatever is read is taken for hostile until a signature or a GCM tag has spoken, and is checked against §9 even then.
Exit codes: 0 done, 1 failed, 2 usage, 3 done but entries are missing or renamed, 5 damage found, 12 wrong words or
passphrase.
"""
import argparse, array, base64, bisect, codecs, collections, contextlib, copy, errno, functools, getpass, hashlib, heapq
import itertools, json, os, re, stat, struct, sys, time, unicodedata, zlib
from collections.abc import Callable, Iterable, Iterator
from datetime import datetime

try:
    import zstandard
    from cryptography.exceptions import InvalidSignature, InvalidTag
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ed25519, padding, rsa
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM
    from cryptography.hazmat.primitives.kdf.argon2 import Argon2id
    from cryptography.hazmat.primitives.kdf.hkdf import HKDF
except ImportError as lacking:
    sys.exit('rescue: %s. Get the libraries: "%s" -m pip install --upgrade --prefer-binary cryptography zstandard'
             % (lacking, sys.executable))

MIB = 1 << 20
BLOCK, SEGMENT, MAX_SEGMENTS, MAX_FRAMES, MAX_FRAME = 4096, MIB, 65536, MIB, 8 * MIB
MAX_INDEX, MAX_PART, MAX_LINE, MAX_PATH, MAX_XATTR, MAX_STATE = 16 * MIB, 1024 * MIB, 4 * MIB, 65535, MIB, 1024 * MIB
MAX_EXTENT, PART, MAX_NAMES = 8 * MIB, 8 * MIB, 10000
HEADER = struct.Struct("<8sHHIB3sI16s16s32sH2s512s32s152s64s3244s")
WINDOWS = os.name == "nt"
ROOT = not WINDOWS and os.geteuid() == 0
# Without O_BINARY, Windows changes line ends, and takes the byte 26 for the end of a file.
READ = os.O_RDONLY | (os.O_BINARY if WINDOWS else os.O_NOFOLLOW | os.O_NONBLOCK)
CREATE = os.O_WRONLY | os.O_CREAT | os.O_EXCL | (os.O_BINARY if WINDOWS else os.O_NOFOLLOW)
PLAIN = 0o755  # the mode of a folder of which no catalog tells
FULL = errno.ENOSPC, errno.EDQUOT, errno.EROFS
LEVEL = 5  # the highest format of a state that this script understands


class Bad(Exception):
    """Something read is damaged or hostile; the rest may still be good."""
    code = 5


class Absent(Bad):
    """A sector has no copy in this folder: not damage, another target may hold it."""
    code = 3


class Stop(Exception):
    """Nothing more can be done."""
    def __init__(self, text, code=1):
        super().__init__(text)
        self.code = code


# ---- small checks -----------------------------------------------------------------------------------------------

def check(good, text):
    if not good:
        raise Bad(text)


def need(record, key, kind):
    """record[key], which must be there and be of that type (True is no number here)."""
    value = record.get(key) if isinstance(record, dict) else None
    check(isinstance(value, kind) and not (kind is int and isinstance(value, bool)), "%r is missing or odd" % key)
    return value


def number(value, low, high):
    check(isinstance(value, int) and not isinstance(value, bool) and low <= value <= high, "a number is out of bounds")
    return value


def hex_id(record, key):
    check(re.fullmatch("[0-9a-f]{32}", need(record, key, str)), "%r is no id" % key)
    return record[key]


def span(record, key):
    pair = need(record, key, list)
    check(len(pair) == 2, "%r is no range" % key)
    return number(pair[0], 0, 1 << 62), number(pair[1], 0, 1 << 62)


def unb64(text):
    check(isinstance(text, str), "base64 text is missing")
    try:
        return base64.b64decode(text, validate=True)
    except ValueError:
        raise Bad("base64 text is damaged") from None


def parse(data):
    try:
        value = json.loads(data)
    except (ValueError, RecursionError):
        raise Bad("JSON is damaged") from None
    check(isinstance(value, dict), "JSON is no object")
    return value


def hkdf(key, salt, info, length=32):
    return HKDF(hashes.SHA256(), length, salt or None, info).derive(key)


def sha256(data):
    return hashlib.sha256(data).digest()


def unseal(key, nonce, sealed, aad, what):
    try:
        return AESGCM(key).decrypt(nonce, sealed, aad)
    except InvalidTag:
        raise Bad(what + " is damaged") from None


def verify(public, signature, signed, what):
    try:
        ed25519.Ed25519PublicKey.from_public_bytes(public).verify(signature, signed)
    except (InvalidSignature, ValueError):
        raise Bad(what + ": the signature is wrong") from None


def read_at(fd: int, length: int, offset: int) -> bytes:
    if not WINDOWS:
        return os.pread(fd, length, offset)
    os.lseek(fd, offset, os.SEEK_SET)
    return os.read(fd, length)


def typed_text(data: bytes) -> str:
    """The text of a file that a person saved. Notepad and PowerShell may write UTF-16, or a byte order mark."""
    return data.decode("utf-16" if data[:2] in (codecs.BOM_LE, codecs.BOM_BE) else "utf-8-sig", "replace")


def small_file(path, limit=MIB):
    with open(path, "rb") as file:
        data = file.read(limit + 1)
    check(len(data) <= limit, path + " is too long")
    return data


def versions(place: str, pattern: str) -> "list[str]":
    """The files in a folder whose names fit, the highest first group of the pattern first."""
    names = os.listdir(place) if os.path.isdir(place) else []
    marked = [(m[1], name) for name in names for m in [re.fullmatch(pattern, name)] if m]
    return [os.path.join(place, name) for _, name in sorted(marked, reverse=True)]


def as_text(path: bytes) -> str:
    """A stored path as a text, on any system. A byte that is no UTF-8 becomes a surrogate."""
    return path.decode("utf-8", "surrogateescape")


def shown(path):
    text = path.decode("utf-8", "backslashreplace")
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)


# ---- the owner key (§7) -----------------------------------------------------------------------------------------

class Door:
    """The words or the passphrase: what opens key files. Bounded in what hostile files may cost, all together."""

    def __init__(self, words: "str | None", passphrase: "str | None") -> None:
        self.kind = "words" if words is not None else "passphrase"
        self.text = " ".join(re.findall(r"[^\W\d_]+", unicodedata.normalize("NFKC", words or "").lower()))
        self.derived, self.effort = {}, 64 << 30
        # Older seals have the passphrase as it came: with its accents in either form, or after a byte order mark.
        bare = (passphrase or "").lstrip("\ufeff")
        forms = [unicodedata.normalize("NFC", bare), bare, unicodedata.normalize("NFD", bare)]
        self.spellings = list(dict.fromkeys([passphrase or ""] + [mark + form for mark in ("", "\ufeff") for form in forms]))
        if words is not None and len(self.text.split()) != 24:
            raise Stop("24 words are needed, these are %d: look at the paper again" % len(self.text.split()), 12)

    def key(self, box: dict, spelling: str, guess: bool = False) -> bytes:
        """The key of a seal. A passphrase costs much: of a file that is only guessed at, few keys are derived."""
        salt = unb64(box.get("salt"))
        check(len(salt) == (32 if self.kind == "words" else 16), "the salt is damaged")
        if self.kind == "words":
            if salt not in self.derived:
                self.derived = {salt: hkdf(self.text.encode(), salt, b"zoneward/1 owner words")}
            return self.derived[salt]
        check(box.get("kdf") == "argon2id", "unknown kdf: get a newer rescue.py")
        m, t, p = cost = tuple(number(box.get(k), low, high) for k, low, high in
                               (("m_kib", 16384, 1048576), ("t", 1, 16), ("p", 1, 8)))
        if (salt, cost, spelling) not in self.derived:
            is_cheap = not (guess and m * t > 3 * 65536)
            check(len(self.derived) < 16 * len(self.spellings) and is_cheap, "it asks for too much")
            kdf = Argon2id(salt=salt, length=32, iterations=t, lanes=p, memory_cost=m)
            self.derived[salt, cost, spelling] = kdf.derive(spelling.encode())
        return self.derived[salt, cost, spelling]

    def unseal(self, file: dict, guess: bool = False) -> bytes:
        """What the seal holds; InvalidTag if this does not open it."""
        box, fingerprint = need(file, self.kind, dict), need(file, "fingerprint", str)
        nonce = unb64(box.get("nonce"))
        check(len(nonce) == 12 and re.fullmatch("[0-9a-f]{64}", fingerprint), "the key file is damaged")
        aad = bytes.fromhex(fingerprint) + self.kind.encode()
        for spelling in self.spellings if self.kind == "passphrase" else [""]:
            with contextlib.suppress(InvalidTag):
                return AESGCM(self.key(box, spelling, guess)).decrypt(nonce, unb64(box.get("sealed")), aad)
        raise InvalidTag

    def mend(self, data: bytes) -> "dict | None":
        """The file with its one wrong bit turned back, wherever that is: the seal tells which one it was."""
        self.effort -= 8 * len(data) ** 2
        known = {}

        def fits(file: dict) -> bool:
            try:
                plain = self.unseal(file, guess=not readable)
                if plain not in known:  # the wrong bit may lie in what is not sealed
                    known[plain] = signing(unb64(parse(plain).get("sign_seed")))[1]
                return (file.get("format") == 1 and known[plain] == unb64(file.get("sign_public"))
                        and sha256(unb64(file.get("rsa_public"))).hex() == file["fingerprint"])
            except (Bad, InvalidTag):
                return False

        def turned(letter: int) -> "list[int]":
            return [letter ^ 1 << bit for bit in range(8)]

        try:
            file = parse(data)
            places = [(file, name) for name in ("fingerprint", "rsa_public", "sign_public")]
            places += [(need(file, self.kind, dict), name) for name in ("salt", "nonce", "sealed")]
            readable = all(need(place, name, str) for place, name in places)
        except Bad:
            readable = False
        if self.effort < 0:
            return None
        if readable:  # then the bit is in a value, and only those that count here are tried
            if file.get("format") in (0, 3, 5, 9):
                file["format"] = 1
                if fits(file):
                    return file
            for place, name in places:
                old = place[name]
                for i, letter in enumerate(old):
                    for new in filter(B64.__contains__, turned(ord(letter))):
                        place[name] = old[:i] + chr(new) + old[i + 1:]
                        if fits(file):
                            return file
                place[name] = old
            return None
        text = bytearray(data)
        inside = {at for run in re.finditer(b"[A-Za-z0-9+/]{65,}", data) for at in range(run.start() + 1, run.end() - 1)}
        for at, letter in enumerate(data):  # a letter inside a long value does not make JSON unreadable
            for text[at] in () if at in inside else turned(letter):
                try:
                    file = json.loads(text)
                except (ValueError, RecursionError):
                    continue
                if isinstance(file, dict) and fits(file):
                    return file
            text[at] = letter
        return None


B64 = frozenset(b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/=")


def signing(seed: bytes) -> "tuple[ed25519.Ed25519PrivateKey, bytes]":
    check(len(seed) == 32, "the signing key is damaged")
    key = ed25519.Ed25519PrivateKey.from_private_bytes(seed)
    return key, key.public_key().public_bytes(serialization.Encoding.Raw, serialization.PublicFormat.Raw)


PRIMES = {1: 192, 2: 256}  # bytes of a prime: RSA-3072, RSA-4096


def printed(text: str) -> "list[bytes]":
    """The keys on the kit's third sheet, scanned or typed: each begins with ZWK1."""
    def whole(letters: str) -> "bytes | None":
        try:
            data = base64.b32decode(letters + "=" * (-len(letters) % 8))
        except ValueError:
            return None
        end = 66 + 2 * PRIMES.get(data[1], 0) if len(data) > 1 else 0
        return data[:end] if len(data) == end + 4 and sha256(data[:end])[:4] == data[end:] else None

    def check_letters(line: int, letters: str) -> str:
        return base64.b32encode(sha256(bytes([line]) + letters.encode())[:2]).decode()[:2]

    found = []
    for part in text.upper().split("ZWK1"):
        data = whole(re.sub("[^A-Z0-9]", "", part))
        if data is None:  # typed: a number, 48 letters and two check letters in each line
            lines = [re.sub(r"^\s*\d{1,2}[\s.):]", "", line) for line in part.splitlines()]
            lines = [line for line in (re.sub("[^A-Z0-9]", "", line) for line in lines) if line]
            for i, line in enumerate(lines[:255], 1):
                if len(line) > 50 or check_letters(i, line[:-2]) != line[-2:]:
                    raise Stop("line %d of the printed key is mistyped: compare it with the paper" % i)
            data = whole("".join(line[:-2] for line in lines))
            if lines and data is None:
                raise Stop("this is no printed key, or a part of it is missing")
        if data:
            found.append(data)
    if not found:
        raise Stop("this is no key file and no printed key")
    return found


class Owner:
    """The owner's private keys, and every check that ties them to their public halves."""

    def __init__(self, path: str, words: "str | None", passphrase: "str | None", door: "Door | None" = None,
                 mend: "bool | None" = None) -> None:
        """`mend`: with one bit turned only (True), as it is only (False), or the one and then the other."""
        try:
            data = small_file(path)
        except OSError as e:
            raise Stop("cannot read %s (%s): give your own copy with --key" % (path, e.strerror))
        self.rsa, self.path, self.sign_public = {}, path, b""
        if data.count(b'"') < 3 and data.strip():
            return self.from_paper(typed_text(data), words)
        door = door or Door(words, passphrase)
        try:
            if mend:
                raise Bad("%s is damaged" % path)
            self.open(parse(data), door)
        except (Bad, Stop):
            right = None if mend is False else door.mend(data)
            if right is None:
                raise
            self.rsa = {}
            self.open(right, door)

    def open(self, file: dict, door: Door) -> None:
        path = self.path
        check(file.get("format") == 1, path + " has an unknown format: get a newer rescue.py")
        if door.kind not in file:
            raise Stop("%s cannot be opened by %s: try the other (--words, or --key for a passphrase)"
                       % (path, door.kind))
        try:
            bundle = parse(door.unseal(file))
        except InvalidTag:
            raise Stop("the %s did not open %s: look for a typing error, or try another copy of the file"
                       % (door.kind, path), 12)
        self.add(need(file, "fingerprint", str), unb64(bundle.get("rsa_pkcs8")), unb64(file.get("rsa_public")))
        for old in bundle.get("previous", []):
            self.add(need(old, "fingerprint", str), unb64(old.get("rsa_pkcs8")), None)
        self.sign_public = signing(unb64(bundle.get("sign_seed")))[1]
        check(self.sign_public == unb64(file.get("sign_public")), path + ": public and private signing key differ")

    def from_paper(self, text: str, words: "str | None") -> None:
        """The kit's third sheet: seed and primes, under the words."""
        if words is None:
            raise Stop("a printed key is opened by the 24 words: add --words")
        words = Door(words, None).text
        for data in printed(text):
            key = hkdf(words.encode(), data[2:18], b"zoneward/1 printed key")
            try:
                plain = AESGCM(key).decrypt(bytes(12), data[18:], data[:2])
            except InvalidTag:
                raise Stop("the words did not open the printed key %s: are both of one kit?" % self.path, 12)
            sign_public, half = signing(plain[:32])[1], PRIMES[data[1]]
            check(self.sign_public in (b"", sign_public), "the printed keys are of several owners")
            self.sign_public = sign_public
            p, q = (int.from_bytes(plain[at:at + half], "big") for at in (32, 32 + half))
            try:
                d = pow(65537, -1, (p - 1) * (q - 1))
                numbers = rsa.RSAPrivateNumbers(p, q, d, d % (p - 1), d % (q - 1), rsa.rsa_crt_iqmp(p, q),
                                                rsa.RSAPublicNumbers(65537, p * q))
                key = numbers.private_key()
            except ValueError:
                raise Bad("the printed RSA key is damaged") from None
            spki = key.public_key().public_bytes(serialization.Encoding.DER,
                                                 serialization.PublicFormat.SubjectPublicKeyInfo)
            self.rsa[sha256(spki).hex()] = key

    def add(self, fingerprint, pkcs8, public):
        try:
            key = serialization.load_der_private_key(pkcs8, None)
            numbers = key.public_key().public_numbers()
        except (ValueError, TypeError, AttributeError):
            raise Bad("the private RSA key is damaged") from None
        form = serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
        spki = key.public_key().public_bytes(*form)
        check(key.key_size in (3072, 4096) and numbers.e == 65537, "the RSA key has an odd size")
        check(sha256(spki).hex() == fingerprint and public in (None, spki), "public and private RSA key differ")
        self.rsa[fingerprint] = key

    def node_key(self, certificate):
        """The public key of a node, after its certificate was traced to the owner's signing key (§2)."""
        check(len(certificate) == 152 and certificate[:4] == b"\x01\0\0\0", "the node certificate is damaged")
        check(certificate[56:88] == self.sign_public, "the node certificate is of another owner")
        verify(self.sign_public, certificate[88:], b"zoneward/1 node certificate" + certificate[:88], "certificate")
        return certificate[24:56]


# ---- one sector (§3, §4) ----------------------------------------------------------------------------------------

class Cache(collections.OrderedDict):
    """Keeps the last `size` values."""
    def __init__(self, size):
        super().__init__()
        self.size = size

    def get_or(self, key, make):
        if key not in self:
            self[key] = make()
            if len(self) > self.size:
                self.popitem(last=False)
        self.move_to_end(key)
        return self[key]


SEGMENTS, FRAMES = Cache(8), Cache(8)  # of all sectors together: at most 72 MiB
BODIES = Cache(4)                      # of journals: at most 64 MiB
SEEN = set()                           # (file, segment) whose tags were good; filled by --verify-only
VERIFY = [False]


SEAL = r"([0-9a-f]{32})\.([0-9]{1,12})\.([0-9a-f]{16})\.zws"  # of a sector that lies in parts, on WebDAV (§1)


def copy_id(path: str) -> str:
    return os.path.basename(path).split(".")[0]


def open_header(owner: Owner, head: bytes) -> "tuple[bytes, bytes, int]":
    """The data key, the signer's certificate and the class."""
    (magic, version, suite, segment, size_class, zero_a, _epoch, _alias, _copy, fingerprint, wrapped_len, zero_b,
     wrapped, commitment, certificate, signature, zero_c) = HEADER.unpack(head)
    check(magic == b"\x89ZWS\r\n\x1a\n", "no backup sector")
    check(version == 1 and suite == 1, "made by a newer Zoneward: get a newer rescue.py")
    check(segment == SEGMENT and 12 <= size_class <= 36 and wrapped_len in (384, 512), "sizes are odd")
    check(not any(zero_a + zero_b + zero_c + wrapped[wrapped_len:]), "reserved bytes are not zero")
    verify(owner.node_key(certificate), signature, b"zoneward/1 sector header" + head[:788], "header")
    rsa = owner.rsa.get(fingerprint.hex())
    check(rsa and rsa.key_size == wrapped_len * 8, "made for another owner key")
    core = sha256(head[:88])
    oaep = padding.OAEP(padding.MGF1(hashes.SHA256()), hashes.SHA256(), core)
    try:
        dek = rsa.decrypt(wrapped[:wrapped_len], oaep)
    except ValueError:
        raise Bad("the wrapped key is damaged") from None
    check(hkdf(dek, b"", b"zoneward/1 commit" + core) == commitment, "the key commitment is wrong")
    return dek, certificate, size_class


MENDED: "set[str]" = set()


class Parity:
    """The parity file of a sector (§3.6). It finds and rebuilds blocks; the tags still judge them."""

    def __init__(self, sector: str, file: str, length: int) -> None:
        self.sector, self.file, self.length, self.blocks = sector, file, length, -(-length // BLOCK)
        self.groups = min(self.blocks, -(-self.blocks // 32) + 1, 257)

    @staticmethod
    def of(sector: str) -> "Parity | None":
        copy = copy_id(sector)
        file = os.path.join(os.path.dirname(os.path.dirname(os.path.dirname(sector))), "parity", copy[:2], copy + ".zwp")
        for at in (0, os.path.getsize(file) - 40) if os.path.isfile(file) else ():
            magic, own, length, crc = struct.unpack("<12s16sQI", (head := Parity(sector, file, 1).part(at, 40)).ljust(40))
            if (magic, own.hex(), crc) == (b"\x89ZWP\r\n\x1a\n\1\0\0\0", copy, zlib.crc32(head[:36])) and 0 < length <= 1 << 40:
                return Parity(sector, file, length)
        return None

    def part(self, offset: int, length: int) -> bytes:
        """Bytes of the parity file; fewer if it has none there."""
        try:
            with open(self.file, "rb", buffering=0) as file:
                return read_at(file.fileno(), length, offset)
        except OSError:
            return b""

    def window(self, block: int) -> "tuple[range, int]":
        """The blocks of the window that has this one, and the place of its record."""
        span = 32 * self.groups
        last = max(self.blocks // span, 1) - 1
        w = min(block // span, last)
        return range(w * span, self.blocks if w == last else (w + 1) * span), 40 + w * (8 * span + self.groups * BLOCK + 4)

    def stored(self, fd: int, block: int) -> bytes:
        try:
            return read_at(fd, min(BLOCK, self.length - block * BLOCK), block * BLOCK)
        except OSError:
            return b""

    def block(self, fd: int, block: int) -> "tuple[bytes, bool]":
        """One block, and whether it is right."""
        (blocks, at), data = self.window(block), self.stored(fd, block)
        tables = at, at + 4 * len(blocks) + self.groups * BLOCK
        sums = [self.part(table + 4 * (block - blocks.start), 4) for table in tables]
        if data and struct.pack("<I", zlib.crc32(data)) in sums:
            return data, True
        made = int.from_bytes(self.part(at + 4 * len(blocks) + block % self.groups * BLOCK, BLOCK), "little")
        for other in blocks[block % self.groups::self.groups]:
            made ^= int.from_bytes(self.stored(fd, other), "little") if other != block else 0
        rebuilt = made.to_bytes(BLOCK, "little")[:self.length - block * BLOCK]
        if struct.pack("<I", zlib.crc32(rebuilt)) not in sums:
            return data, False
        MENDED.add(self.sector)
        return rebuilt, True

    def read(self, fd: int, offset: int, length: int) -> bytes:
        """A range of the sector. It ends early at a block that can be neither read nor rebuilt."""
        first, out, sums = offset // BLOCK, bytearray(), b""
        wanted = range(first, min(-(-(offset + length) // BLOCK), self.blocks))
        try:
            run = read_at(fd, max(min(wanted.stop * BLOCK, self.length) - first * BLOCK, 0), first * BLOCK)
        except OSError:
            run = b""  # a bad block is among them, so each is read alone
        for block in wanted:
            if not sums:
                blocks, at = self.window(block)
                sums = self.part(at + 4 * (block - blocks.start), 4 * min(blocks.stop - block, 260))
            data = run[len(out):len(out) + BLOCK] or self.stored(fd, block)
            if not data or struct.pack("<I", zlib.crc32(data)) != sums[:4]:
                data = self.block(fd, block)[0]
            out += data
            sums = sums[4:]
            if len(data) < BLOCK:
                break
        return bytes(out[offset - first * BLOCK:][:length])


class Sector:
    """A backup sector whose header, leaf table and trailer were good; segments are opened as they are needed. `instead`
    gives those that are wrong in it. With `known` only its key must open: that is a header and a length as the state has
    them, or None to take what is there."""

    def __init__(self, path, owner, known=None):
        self.path, self.table, self.instead, self.id, self.zone, self.trailer = path, None, None, None, None, None
        self.seal, self.parity = re.fullmatch(SEAL, os.path.basename(path)), Parity.of(path)
        try:
            self.fd = os.open(path, READ)
        except FileNotFoundError:
            raise Absent("the file %s is not here" % path) from None
        except OSError as e:
            raise Bad("%s: %s" % (path, e.strerror)) from None
        try:
            self.open(owner, *known or (None, None))
            try:
                self.end()
            except Bad:
                if known is None:
                    raise
        except Bad as e:
            os.close(self.fd)
            raise Bad("%s: %s" % (path, e)) from None

    def bytes_at(self, offset, length):
        try:
            if self.seal:
                data = self.from_parts(offset, length)
            else:
                data = self.parity.read(self.fd, offset, length) if self.parity else read_at(self.fd, length, offset)
        except OSError as e:
            raise Bad("cannot read: %s" % e.strerror) from None
        check(len(data) == length, "the file is cut short")
        return data

    def from_parts(self, offset: int, length: int) -> bytes:
        folder, data = os.path.join(os.path.dirname(self.path), "%s.%s" % self.seal.group(1, 3)), b""
        for i in range(offset // PART, (offset + length - 1) // PART + 1):
            fd = os.open(os.path.join(folder, "%05d" % i), READ)
            try:
                data += read_at(fd, length - len(data), max(offset - i * PART, 0))
            finally:
                os.close(fd)
        return data

    def open(self, owner, head, size):
        info = os.fstat(self.fd)
        check(stat.S_ISREG(info.st_mode), "no plain file")
        length = int(self.seal[2]) if self.seal else info.st_size
        if self.parity and self.parity.length != length:
            # The parity's length counts if the last block that it speaks of is there, or can be rebuilt.
            if self.parity.block(self.fd, self.parity.blocks - 1)[1]:
                length = self.parity.length
                MENDED.add(self.path)
            elif length > self.parity.length:
                self.parity = None
        head, self.size = head or self.bytes_at(0, BLOCK), size or length
        dek, certificate, size_class = open_header(owner, head)
        self.signer, self.hash = certificate[8:24].hex(), sha256(head)
        body = self.size - 2 * BLOCK - 16
        self.n = -(-body // (SEGMENT + 48))
        self.raw_len = body - 48 * self.n
        check(1 <= self.n <= MAX_SEGMENTS and (self.n - 1) * SEGMENT < self.raw_len <= self.n * SEGMENT
              and self.raw_len <= 1 << size_class, "the length is wrong: cut short?")
        self.keys = [hkdf(dek, self.hash, b"zoneward/1 " + name) for name in (b"segments", b"leaves", b"trailer")]
        self.key = AESGCM(self.keys[0])

    def end(self):
        """Reads what lies behind the segments: what the sector is, and that they are its own."""
        block = self.bytes_at(self.size - BLOCK, BLOCK)
        plain = unseal(self.keys[2], bytes(12), block, self.hash, "trailer")
        length = struct.unpack_from("<I", plain)[0]
        check(length <= 4076 and not any(plain[4 + length:]), "the trailer is odd")
        self.take(parse(plain[4:4 + length]))
        sealed = self.bytes_at(BLOCK + self.raw_len + 16 * self.n, 32 * self.n + 16)
        leaves = unseal(self.keys[1], bytes(12), sealed, self.hash, "leaf table")
        check(self.trailer.get("raw_id") == sha256(leaves).hex(), "trailer and leaf table differ")

    def take(self, trailer):
        """Believes a trailer: its own, or that of another copy."""
        check(trailer.get("format") == 1, "trailer of an unknown format: get a newer rescue.py")
        check(trailer.get("raw_len") == self.raw_len and trailer.get("segments") == self.n, "trailer and length differ")
        self.id, self.zone, self.trailer = hex_id(trailer, "sector"), hex_id(trailer, "zone"), trailer

    def own(self, i):
        """Segment `i`, as this copy has it."""
        last = i == self.n - 1
        length = self.raw_len - i * SEGMENT if last else SEGMENT
        try:
            sealed = self.bytes_at(BLOCK + i * (SEGMENT + 16), length + 16)
            return self.key.decrypt(struct.pack(">7xIB", i, last), sealed, self.hash)
        except InvalidTag:
            raise Bad("%s: segment %d is damaged" % (self.path, i)) from None
        except Bad as e:
            raise Bad("%s: %s" % (self.path, e)) from None

    def segment(self, i):
        def make():
            try:
                plain = self.own(i)
            except Bad as e:
                if self.instead is None:
                    raise
                plain = self.instead(self, i, e)
            if VERIFY[0]:
                SEEN.add((self.path, i))
            return plain
        return SEGMENTS.get_or((self.path, i), make)

    def raw(self, offset, length):
        check(offset + length <= self.raw_len, "a range lies outside the sector")
        out = bytearray()
        while len(out) < length:
            i, inside = divmod(offset + len(out), SEGMENT)
            out += self.segment(i)[inside:inside + length - len(out)]
        return bytes(out)

    def seek_table(self):
        """Where each zstd frame begins: in the raw sector and in the tar stream (§4)."""
        if self.table is None:
            offset, length = span(self.trailer, "seek_table")
            check(17 <= length <= 17 + 8 * MAX_FRAMES and offset + length == self.raw_len, "the seek table is odd")
            table = self.raw(offset, length)
            count, flags, magic = struct.unpack("<IBI", table[-9:])
            check(table[:8] == struct.pack("<II", 0x184D2A5E, length - 8) and (flags, magic) == (0, 0x8F92EAB1)
                  and length == 17 + 8 * count, "the seek table is odd")
            packed, plain = array.array("Q", [0]), array.array("Q", [0])
            for a, b in struct.iter_unpack("<II", table[8:-9]):
                check(b <= MAX_FRAME and (b == 0 or a <= MAX_FRAME + 65536), "a frame is too long")
                packed.append(packed[-1] + a)
                plain.append(plain[-1] + b)
            check(packed[-1] == offset and plain[-1] == self.trailer.get("tar_len"), "the seek table is odd")
            self.table = packed, plain
        return self.table

    def frame(self, j):
        def make():
            packed, plain = self.seek_table()
            data, size = self.raw(packed[j], packed[j + 1] - packed[j]), plain[j + 1] - plain[j]
            try:
                check(zstandard.get_frame_parameters(data).content_size == size, "a frame states another size")
                out = zstandard.ZstdDecompressor().decompress(data, max_output_size=size, allow_extra_data=False)
            except zstandard.ZstdError:
                raise Bad("%s: frame %d cannot be decompressed" % (self.path, j)) from None
            check(len(out) == size, "a frame has another size")
            return out
        return FRAMES.get_or((self.path, j), make)

    def piece(self, offset, length):
        """Some bytes of the tar stream from `offset`: at least one, at most `length`, none beyond a frame's end."""
        plain = self.seek_table()[1]
        check(offset + length <= plain[-1], "a range lies outside the tar stream")
        j = bisect.bisect_right(plain, offset) - 1
        inside = offset - plain[j]
        return self.frame(j)[inside:inside + length]

    def tar(self, offset, length, limit):
        check(length <= limit, "a member is too long")
        while length:
            data = self.piece(offset, length)
            yield data
            offset, length = offset + len(data), length - len(data)


class Sectors:
    """All sectors of zones/<alias>/ by their ids, and those of further targets' folders. Copies of one sector hold the
    same raw bytes, so each segment comes from the first copy that has it right."""

    def __init__(self, folder, owner, more=()):
        self.folder, self.folders, self.owner, self.zone = folder, [folder, *more], owner, None
        self.copies, self.opened, self.broken, self.found = {}, Cache(32), {}, None
        self.known, self.torn, self.wrong, self.gone, self.places = {}, Cache(32), {}, set(), Cache(4096)
        self.bodies = {}  # the sectors in journals, by their journal's name and their id

    def path(self, copy):
        return self.places.get_or(copy, lambda: self.find(copy))

    def find(self, copy: str) -> str:
        paths = [os.path.join(folder, "sectors", copy[:2], copy + ".zws") for folder in self.folders]
        seals = (seal for path in paths for seal in versions(os.path.dirname(path), SEAL) if copy_id(seal) == copy)
        return next(itertools.chain(filter(os.path.lexists, paths), seals), paths[0])

    def files(self):
        for folder in self.folders:
            for where, dirs, names in os.walk(os.path.join(folder, "sectors")):
                dirs.sort()
                for name in sorted(names):
                    if name.endswith(".zws") and not name.startswith("._"):  # a Mac puts those beside what it copies
                        yield os.path.join(where, name)

    def open(self, path):
        if path in self.broken:
            raise self.broken[path]
        if path not in self.opened:
            if len(self.opened) >= self.opened.size:
                os.close(self.opened.popitem(last=False)[1].fd)
            try:
                self.opened[path] = Sector(path, self.owner)
                self.opened[path].instead = self.instead
            except Bad as e:
                self.broken[path] = e
                raise
        self.opened.move_to_end(path)
        return self.opened[path]

    def scan(self):
        """Opens every sector here once: {path: trailer}. For when the head or the list of copies does not help."""
        if self.found is None:
            self.found = {}
            for path in self.files():
                try:
                    self.found[path] = self.open(path).trailer
                except Bad:
                    pass  # kept in self.broken, which `run` tells at the end
        return self.found

    def paths(self, sector):
        """Where copies of a sector lie: those that the state knows, then all others."""
        known = dict.fromkeys(self.path(c) for c in self.copies.get(sector, []))
        yield from known
        yield from (p for p, t in self.scan().items() if t["sector"] == sector and p not in known)

    def part(self, path, sector):
        """A copy of which segments can be read, whatever else of it is wrong."""
        name = copy_id(path)
        try:
            copy = self.open(path)
        except Absent:
            raise
        except Bad:
            if path not in self.torn:
                if len(self.torn) >= self.torn.size:
                    os.close(self.torn.popitem(last=False)[1].fd)
                header, size = self.known.get(name, (None, None))
                self.torn[path] = Sector(path, self.owner, (header and unb64(header).ljust(BLOCK, b"\0"), size))
                self.torn[path].instead = self.instead
            copy = self.torn[path]
        # Without a trailer only the state says which sector a copy is of, and only if it has the very header.
        is_known = copy.id is None and name in self.known and name in self.copies.get(sector, [])
        check(copy.id == sector or is_known, "%s holds another sector" % path)
        return copy

    def instead(self, copy, i, error):
        """A segment that is wrong in one copy, from another one."""
        self.wrong.setdefault(copy.path, error)
        for path in self.paths(copy.id) if (copy.id, i) not in self.gone else ():
            try:
                other = self.part(path, copy.id)
                if path != copy.path and other.raw_len == copy.raw_len:
                    return other.own(i)
            except Bad as e:
                if path not in self.broken:
                    self.wrong.setdefault(path, e)
        self.gone.add((copy.id, i))
        raise error

    def join(self, sector):
        """A sector of which no copy can be opened by itself; None if what they have right does not suffice."""
        parts = []
        for path in self.paths(sector):
            try:
                parts.append(self.part(path, sector))
            except Bad:
                pass  # kept in self.broken
        ends = [part.trailer for part in parts if part.id == sector]
        for part in parts if ends else ():
            if part.raw_len == ends[0]["raw_len"]:
                part.take(ends[0])
                return part
        return None

    def piece(self, sector, offset, length):
        if sector in self.bodies:
            return self.bodies[sector].piece(offset, length)
        why, is_open = Absent("sector %s has no copy here: try another target" % sector), False
        for path in self.paths(sector):
            try:
                opened = self.open(path)
                check(opened.id == sector, "%s holds sector %s, not %s" % (path, opened.id, sector))
                check(opened.zone == self.zone, "%s is of another zone" % path)
                is_open = True
                return opened.piece(offset, length)
            except Bad as e:
                why = e if e.code >= why.code else why
        joined = None if is_open else self.join(sector)
        if joined is None or joined.zone != self.zone:
            raise why
        return joined.piece(offset, length)

    def read(self, sector, offset, length, step=MAX_FRAME):
        while length:
            data = self.piece(sector, offset, min(length, step))
            yield data
            offset, length = offset + len(data), length - len(data)


# ---- the head and the state (§6, §8) ----------------------------------------------------------------------------

def head_signers(owner, text, signatures, purpose: bytes = b"head"):
    """Ids of the nodes with the owner's certificate whose signature of this head is right."""
    signers = set()
    for s in signatures[:16]:
        try:
            certificate = unb64(need(s, "certificate", str))
            verify(owner.node_key(certificate), unb64(need(s, "signature", str)), b"zoneward/1 " + purpose + text, "head")
            signers.add(certificate[8:24].hex())
        except Bad:
            pass
    return signers


def check_voters(owner, vouched, head, signers):
    """Follows the voters from the owner's word to this head (§8)."""
    def most(voters, by):
        return 2 * len(voters & by) > len(voters)

    def voters_of(said):
        ids = need(said, "voters", list)
        check(ids and all(isinstance(i, str) for i in ids), "the voters are odd")
        return set(ids)

    first, generation = hex_id(vouched, "node"), number(need(vouched, "generation", int), 0, 2**32 - 1)
    word = b"zoneward/1 recover quorum" + bytes.fromhex(hex_id(vouched, "zone")) + generation.to_bytes(4, "little")
    verify(owner.sign_public, unb64(vouched.get("signature")), word + bytes.fromhex(first), "the owner's word for the voters")
    speak, last = {first}, 0
    for h in need(vouched, "handovers", list)[:128]:
        text = need(h, "payload", str).encode()
        said, by = parse(text), head_signers(owner, text, need(h, "signatures", list))
        voters = voters_of(said)
        check(need(said, "n", int) > last and said.get("generation") == generation and most(speak, by) and most(voters, by),
              "the voters did not hand over as the head says")
        speak, last = voters, said["n"]
    check(head.get("generation") == generation and need(head, "n", int) >= last
          and voters_of(head) == speak and most(speak, signers), "most of the zone's voters did not sign it")


def roster_text(zone: str, roster: dict) -> bytes:
    """The bytes that the owner signs for the list of devices (§8.1)."""
    def digest(key: str) -> bytes:
        check(re.fullmatch("[0-9a-f]{64}", need(roster, key, str)), "%r is no hash" % key)
        return bytes.fromhex(roster[key])

    seats, roles = need(roster, "seats", list), {"full": b"\1", "witness": b"\2", "wipe": b"\3"}
    ids = [hex_id(seat, "node") for seat in seats]
    check(len(ids) <= 7 and ids == sorted(set(ids)), "the roster is odd")
    serial = struct.pack("<Q", number(need(roster, "serial", int), 0, 2**64 - 1))
    text = b"zoneward/1 roster" + bytes.fromhex(zone) + serial + digest("owner_fingerprint") + digest("owner_file")
    text += bytes([len(seats)])
    for seat in seats:
        key = unb64(seat.get("public_key"))
        check(len(key) == 32 and need(seat, "role", str) in roles, "the roster is odd")
        text += bytes.fromhex(seat["node"]) + key + roles[seat["role"]]
    return text


def check_roster(owner: Owner, zone: dict, signer: str) -> None:
    """A state with a roster counts only if the owner signed that, and a node on it sealed the sector."""
    roster = zone.get("roster")
    if roster is not None:
        text = roster_text(hex_id(zone, "id"), roster)
        verify(owner.sign_public, unb64(roster.get("signature")), text, "the roster")
        check(any(seat["node"] == signer for seat in roster["seats"]), "sealed by a device that is not on the roster")


def head_file(folder: str) -> str:
    """pointer.json; on WebDAV its highest version whose bytes fit its name."""
    path = os.path.join(folder, "pointer.json")
    others = [] if os.path.lexists(path) else versions(folder, r"pointer\.json\.([0-9]{20})\.[0-9a-f]{64}")
    return next((other for other in others if sha256(small_file(other)).hex() == other[-64:]), path)


def system_sectors(sectors, tell):
    """System sectors to try, best first: the one that the signed head names, then all others by their time."""
    try:
        head = parse(small_file(head_file(sectors.folder)))
        check(head.get("format") in (1, 2), "unknown format")
        text = need(head, "payload", str).encode()
        signed = [head] if head["format"] == 1 else need(head, "signatures", list)
        signers = head_signers(sectors.owner, text, signed)
        check(signers, "no node of this owner signed it")
        vouched = head.get("vouched")
        head = parse(text)
        if vouched is None:
            tell.say("the head is signed by %d node(s); nothing shows that most voters agreed" % len(signers))
        else:
            check_voters(sectors.owner, vouched, head, signers)
        why = Absent("no copy of the newest system sector is here")
        for copy in need(head, "copies", list):
            if os.path.lexists(sectors.path(hex_id(copy, "copy"))):
                try:
                    sector = sectors.open(sectors.path(copy["copy"]))
                    check(sector.hash.hex() == copy.get("header_hash") and sector.id == head.get("sector")
                          and sector.trailer.get("raw_id") == head.get("raw_id"), sector.path + " is not what it names")
                    tell.say("head %d, written %s, %d signature(s) good"
                             % (need(head, "n", int), day(head.get("time_ms")), len(signers)))
                    yield sector
                    why = Bad("the newest system sector cannot be used")
                except Bad as e:
                    why = e
        # A head names the copies that there were when it was made.
        later = [p for p, t in sectors.scan().items() if isinstance(why, Absent) and t.get("raw_id") == need(head, "raw_id", str)]
        for path in (p for p in later if sectors.open(p).id == head.get("sector")):
            tell.say("head %d, written %s, %d signature(s) good" % (need(head, "n", int), day(head.get("time_ms")), len(signers)))
            yield sectors.open(path)
            why = Bad("the newest system sector cannot be used")
        tell.problem(why, "the head: %s" % why)
    except FileNotFoundError:
        tell.warn("pointer.json is missing")
    except (Bad, OSError, UnicodeError) as e:
        tell.problem(Bad(), "pointer.json cannot be used: %s" % e)
    tell.warn("LOOKING THROUGH ALL SECTORS for the newest system data. Newer data may exist on another target.")
    times = [(t.get("created_ms"), p) for p, t in sectors.scan().items()
             if t.get("system") is True and isinstance(t.get("created_ms"), int)]
    for time_ms, path in sorted(times, reverse=True):
        tell.warn("using the system sector made %s: %s" % (day(time_ms), path))
        yield sectors.open(path)


def day(time_ms, form="%Y-%m-%d %H:%M UTC"):
    try:
        return time.strftime(form, time.gmtime(time_ms / 1000))
    except (ValueError, OverflowError, OSError, TypeError):
        return "at an unknown time"


class JsonStream:
    """Walks one big JSON object; gives (key, value), and each element of an array by itself."""

    def __init__(self, pieces):
        self.pieces, self.text, self.at = iter(pieces), "", 0
        self.utf8, self.decode = codecs.getincrementaldecoder("utf-8")(), json.JSONDecoder().raw_decode

    def more(self):
        data = next(self.pieces, None)
        check(data is not None and len(self.text) - self.at <= 64 * MIB, "the state is damaged")
        try:
            self.text, self.at = self.text[self.at:] + self.utf8.decode(data), 0
        except UnicodeError:
            raise Bad("the state is damaged") from None

    def char(self):
        while True:
            self.at = re.compile(r"[ \t\r\n]*").match(self.text, self.at).end()
            if self.at < len(self.text):
                return self.text[self.at]
            self.more()

    def take(self, wanted):
        found = self.char()
        check(found in wanted, "the state is damaged")
        self.at += 1
        return found

    def value(self):
        self.char()
        while True:
            try:
                value, end = self.decode(self.text, self.at)
                if end < len(self.text):  # else a number might go on in the next piece
                    self.at = end
                    return value
            except (ValueError, RecursionError):
                pass
            self.more()

    def items(self):
        end = self.take("{")
        while end != "}":
            key = self.value()
            self.take(":")
            if self.char() != "[":
                yield key, self.value()
            else:
                comma = self.take("[")
                if self.char() == "]":
                    comma = self.take("]")
                while comma != "]":
                    yield key, self.value()
                    comma = self.take(",]")
            end = self.take(",}")


def unread(task):
    """The warnings of a task that begin with a path which could not be read."""
    return tuple(str(w) for w in (task.get("warnings") or [])[:(task.get("stats") or {}).get("unread", 0)])


ESCAPES = {c: "\\u{%x}" % c for c in (*range(32), *range(127, 160), *range(0x202A, 0x202F), *range(0x2066, 0x206A))}
ESCAPES.update({0xDC00 + b: "\\x%02x" % b for b in range(128, 256)})
ESCAPES.update({9: "\\t", 10: "\\n", 13: "\\r", 92: "\\\\"})


def in_warning(path: bytes) -> str:
    """A path as a task's warnings spell it (§6)."""
    return as_text(path).translate(ESCAPES)


def paths_of(warnings):
    """The paths that warnings begin with, as they are spelled, and whether each was seen itself. A path may hold what ends it."""
    out = {}
    for text in warnings:
        for end in re.finditer(": ", text):
            seen = text.startswith((": cannot list: ", ": cannot enter: "), end.start())
            out[text[:end.start()]] = seen and out.get(text[:end.start()], True)
    return out


def names_unread(told, path):
    """Whether a path, or something above it, is among those."""
    path = in_warning(path) if told else ""
    above = [path[:end.start()] for end in re.finditer("/", path)] + [""] * bool(path)
    return told.get(path) is False or any(folder in told for folder in above)


def system_index(sector: Sector) -> dict:
    check(sector.trailer.get("system") is True, "no system sector")
    index = parse(b"".join(sector.tar(*span(sector.trailer, "index"), MAX_INDEX)))
    check(index.get("format") in (1, 2), "made by a newer Zoneward: get a newer rescue.py")
    check(index.get("sector") == sector.id, "the index is odd")
    return index


def state_bytes(sector: Sector) -> "Iterator[bytes]":
    return sector.tar(*span(need(system_index(sector), "system", dict), "state"), MAX_STATE)


def open_base(base: dict, sectors: Sectors) -> Sector:
    """A readable copy of the whole state that a difference builds on (§6)."""
    name, size = hex_id(base, "sector"), need(base, "stored_len", int)
    named = [sectors.path(hex_id(known, "copy")) for known in need(base, "copies", list)]
    later = (p for p in sectors.files() if p not in named and os.path.isfile(p) and os.path.getsize(p) == size)
    why = Absent("it builds on sector %s, which is missing" % name)
    for path in filter(os.path.lexists, itertools.chain(named, later)):
        sector = None
        try:
            sector = Sector(path, sectors.owner)
            if sector.id == name and sector.trailer.get("raw_id") == need(base, "raw_id", str):
                for _ in state_bytes(sector):  # another copy may be whole
                    pass
                return sector
        except Bad as e:
            why = Bad("it builds on sector %s, which cannot be read: %s" % (name, e))
        if sector:
            os.close(sector.fd)
    raise why


def rank(checkpoint: dict) -> "tuple[int, str]":
    return need(checkpoint, "seq", int), hex_id(checkpoint, "id")


def expanded(checkpoints: "Iterable[dict]") -> "Iterator[dict]":
    """Gives checkpoints, which come by rank, their full lists of tasks. A task that is carried again is shared."""
    before: dict = {}
    for checkpoint in checkpoints:
        compact = checkpoint.get("tasks")
        if isinstance(compact, dict):
            check(need(compact, "after", str) == before.get("id"), "a checkpoint does not fit the one before it")
            without, tasks = need({"without": [], **compact}, "without", list), {}
            for task in need(before, "tasks", list):
                if need(task, "source", str) not in without:
                    tasks[task["source"]] = task if task.get("state") == "carried" else dict(task, state="carried")
            for own in need(compact, "own", list):
                earlier = tasks.get(need(own, "source", str), {"layers": []})
                task = {"layers": [], "stats": earlier.get("stats"), "warnings": earlier.get("warnings"), **own}
                kept = number(need(own, "kept", int), 0, len(need(earlier, "layers", list)))
                task["layers"] = earlier["layers"][:kept] + need(task, "layers", list)
                tasks[own["source"]] = task
            checkpoint["tasks"] = [tasks[source] for source in sorted(tasks)]
        if checkpoint.get("state") not in ("running", "abandoned"):
            before = checkpoint
        yield checkpoint


def state_items(sector: Sector, checkpoints: list) -> Iterator:
    """The items of one document. From level 5 its checkpoints go into a list instead, as texts, to be sorted."""
    level = 1
    for key, value in JsonStream(state_bytes(sector)).items():
        if key == "format":
            check(value in range(1, LEVEL + 1), "made by a newer Zoneward: get a newer rescue.py")
            level = value
        if key == "checkpoints" and level >= 5:
            checkpoints.append((rank(value), json.dumps(value, separators=(",", ":"))))
        else:
            yield key, value


def joined_items(sector: Sector, base: "Sector | None") -> Iterator:
    """The items of a whole state, or of a difference and what it leaves of its base."""
    replaced: dict = {table: set() for table in ("checkpoints", "layers", "sectors", "copies")}
    own, older, rest, counts = [], [], None, collections.Counter()
    for key, value in state_items(sector, own):
        if key == "difference":
            rest = value
        elif base and key in replaced:
            replaced[key].add(hex_id(value, "id"))
        yield key, value
    misfit = "the two parts of the state do not belong together"
    check((base is None) == (rest is None), misfit)
    if base:
        replaced["checkpoints"].update(name for (_, name), _ in own)
        for table, names in replaced.items():
            counts[table] = len(names)
            names.update(map(str, need(need(rest, table, dict), "removed", list)))
        for key, value in state_items(base, older):
            if key in replaced and hex_id(value, "id") not in replaced[key]:
                counts[key] += 1
                yield key, value
        counts["checkpoints"] += sum(name not in replaced["checkpoints"] for (_, name), _ in older)
        check(all(counts[table] == rest[table].get("count") for table in replaced), misfit)
    of_base = expanded(json.loads(text) for _, text in sorted(older))
    staying = (checkpoint for checkpoint in of_base if checkpoint["id"] not in replaced["checkpoints"])
    for checkpoint in expanded(heapq.merge(staying, (json.loads(text) for _, text in sorted(own)), key=rank)):
        yield "checkpoints", checkpoint


class State:
    """What a restore needs of the state, read in several passes so that memory stays small."""

    def __init__(self, sector, wanted, sectors):
        base = system_index(sector).get("base")
        self.sector, self.base = sector, None if base is None else open_base(base, sectors)
        self.zone, self.sources, self.checkpoints, self.chosen, newest, self.read = None, {}, [], None, None, {}
        self.tasks, self.nodes, same, last = {}, {}, {}, {}
        self.files, self.full, self.wanted = set(), set(), wanted
        ends = sector.trailer.get("checkpoint")
        for key, value in self.items():
            if key == "zone":
                self.zone = value
            elif key == "nodes":
                self.nodes[hex_id(value, "id")] = need(value, "name", str)
                self.full.update([value["id"]] * (not value.get("wipe")))
            elif key == "copies" and len(self.nodes) > 1:
                self.files.add(hex_id(value, "id"))
            elif key in ("sources", "former_sources"):
                self.sources[hex_id(value, "id")] = value
            elif key == "checkpoints":
                check(isinstance(value, dict), "a checkpoint is odd")
                if value.get("state") in ("running", "abandoned"):  # it holds only a part of its files
                    continue
                seq, name = need(value, "seq", int), hex_id(value, "id")
                held = tuple(need(t, "source", str) for t in need(value, "tasks", list))
                self.checkpoints.append((seq, name, same.setdefault(held, held)))
                for task in value["tasks"]:
                    if last.get(task["source"]) is task:  # carried once more
                        continue
                    last[task["source"]] = task
                    if task.get("state") == "done":
                        self.read.setdefault(task["source"], []).append(seq)
                    told = unread(task)  # the same ones stand in many checkpoints
                    self.tasks.setdefault(task["source"], {})[seq] = task.get("as_of_ms", 0), same.setdefault(told, told)
                if (wanted or ends) in (name, str(seq)):
                    self.chosen = value
                if newest is None or seq > newest["seq"]:
                    newest = value
        if not wanted and self.chosen is None:
            self.chosen = newest
        self.newest = newest
        for numbers in self.read.values():
            numbers.sort()
        check(hex_id(self.zone, "id") == sector.zone, "the state is of another zone")

    def items(self):
        return joined_items(self.sector, self.base)

    def adopt(self, record: "Record", tell: "Tell") -> int:
        """Lays a side backup over the state, and returns its number. An older reading does not become the newest."""
        seats = (self.zone.get("roster") or {}).get("seats")
        is_seated = seats is None or any(s["node"] == record.signer and s["role"] == "full" for s in seats)
        check(record.signer in self.full and is_seated, "its device does not belong to the zone")
        own = {need(task, "source", str): task for task in need(record.checkpoint, "tasks", list)}
        sources = {name: self.sources.get(name) or record.sources.get(name) or {} for name in own}
        moved = [name for name, source in sources.items() if devices(source) != [record.signer]]
        check(not moved or len(moved) < len(own), "it has a source of another device")
        for name in moved:
            del own[name], sources[name]
            tell.warn("a side backup counts without source %s, which another device reads" % shown(name.encode()))
        known = {task["source"]: dict(task, state="carried") for task in (self.newest or {}).get("tasks", [])}
        newer = {name: task for name, task in own.items() if name not in known or order(known[name]) < record.order}
        seq, name = max((c[0] for c in self.checkpoints), default=0) + 1, record.checkpoint["id"]
        for source, task in newer.items():
            task["side"] = {"after_ms": record.order[0], "nth": record.order[1]}
            self.read.setdefault(source, []).append(seq)
            self.tasks.setdefault(source, {})[seq] = task.get("as_of_ms", 0), unread(task)
        self.sources.update(sources)
        self.checkpoints.append((seq, name, sorted({**known, **own})))
        if newer:
            self.newest = {"id": name, "seq": seq, "tasks": list({**known, **newer}.values())}
        if self.wanted in (name, str(seq)):
            self.chosen = {"id": name, "seq": seq, "tasks": list({**known, **own}.values())}
        elif newer and not self.wanted:
            self.chosen = self.newest
        return seq

    def label(self, node):
        """A device's word in names. Part of its id is added if its name is taken, or does not fit into a path."""
        used = {n for source in self.sources.values() for n in devices(source)}
        names = {**{n: str(name) for n, name in (self.zone.get("former_nodes") or {}).items() if n in used}, **self.nodes}
        name = names.get(node)
        if name is None:
            return node[:8]
        is_scheme = name == "dfs" or any(source_path(s).startswith(name.encode() + b"://") for s in self.sources.values())
        if "/" in name or is_scheme or (node not in self.nodes and list(names.values()).count(name) > 1):
            return "%s~%s" % (name.replace("/", "_"), node[:8])
        return name

    def name(self, source):
        """A source's path, with its device before it where another device has files under the same path."""
        path, known = source_path(source), [s for s in self.sources.values() if "path" in s]
        around = [s for s in known if set(devices(s)) & set(devices(source)) and lies_in(source, s)]
        if any(clash(s, other) for s in around for other in known):
            return self.label(devices(source)[0]).encode() + b":" + path
        return path

    def is_meant(self, source: str, typed: "str | None") -> bool:
        """Whether --source names a source, or is not given."""
        if typed in (None, source):
            return True
        known = self.sources.get(source, {})
        with contextlib.suppress(Bad):
            before = [b""] + [self.label(node).encode() + b":" for node in devices(known)]
            return os.fsencode(typed) in [device + source_path(known) for device in before]
        return False

    def last_read(self, source, up_to):
        """Number of the newest checkpoint, up to this one, that read a source."""
        numbers = self.read.get(source, [])
        at = bisect.bisect_right(numbers, up_to)
        return numbers[at - 1] if at else 0

    def readings(self, source, up_to):
        """When a source was read, and the paths that it could not read then: the last time first, and those before it as
        long as the one after them lacks something."""
        out, last = [], None
        for seq, (at, told) in sorted(self.tasks.get(source, {}).items(), reverse=True):
            if seq <= up_to and told != last:
                out.append(((number(at, 0, 2**63), self.last_read(source, seq)), paths_of(told)))
                last = told
                if not told:
                    break
        return out

    def layers_and_copies(self, aliases, records=(), folds=()):
        """The layers of the chosen checkpoint and the folds; the copies of each sector in these folders; and the header
        and the length of each copy, if they are known."""
        wanted = [layer for task in [*self.chosen["tasks"], *folds] for layer in need(task, "layers", list)]
        check(all(isinstance(layer, str) for layer in wanted), "a layer has no id")
        wanted = set(wanted)
        layers, copies, known = {}, {}, {}
        for key, value in itertools.chain(self.items(), *(record.items() for record in records)):
            if key == "layers" and need(value, "id", str) in wanted:
                layers.setdefault(value["id"], value)
            elif key == "copies" and need(value, "alias", str) in aliases:
                copies.setdefault(hex_id(value, "sector"), []).append(hex_id(value, "id"))
                header, size = value.get("header"), value.get("stored_len")
                if header and isinstance(size, int) and size > 0:
                    known.setdefault(value["id"], (header, size))
        return layers, copies, known


def order(task: dict) -> "tuple[int, int]":
    """The place of a reading among those of its source (§8.3)."""
    at, side = number(task.get("as_of_ms", 0), 0, 2**64), task.get("side")
    return (min(need(side, "after_ms", int), at), need(side, "nth", int)) if side else (at, 0)


class Record:
    """A backup that a device made without its zone (§8.3)."""

    def __init__(self, sectors: Sectors, sector: Sector, index: dict) -> None:
        self.owner, self.path, self.signer, self.range = sectors.owner, sector.path, sector.signer, span(index, "record")
        self.sources: dict = {}
        zone, checkpoints = {}, []
        for key, value in self.items():
            if key == "zone":
                zone = value
            elif key == "sources":
                self.sources[hex_id(value, "id")] = value
            elif key == "checkpoints":
                checkpoints.append(value)
        departure = need(zone, "departure", dict)
        is_own = departure.get("device") == self.signer and zone.get("id") == sector.zone == sectors.zone
        check(is_own and len(checkpoints) == 1, "it is no side backup of this zone")
        self.checkpoint, self.id = checkpoints[0], hex_id(checkpoints[0], "id")
        self.order = need(departure, "at_ms", int), need(self.checkpoint, "seq", int)

    def items(self) -> Iterator:
        sector = Sector(self.path, self.owner)
        try:
            yield from JsonStream(sector.tar(*self.range, MAX_STATE)).items()
        finally:
            os.close(sector.fd)


def side_backups(state: State, sectors: Sectors, tell: "Tell") -> "list[Record]":
    """Looks for records among the files that the state does not know, and lays them over it."""
    records, taken = [], []
    for path in (path for path in sectors.files() if len(state.nodes) > 1 and copy_id(path) not in state.files):
        try:
            sector = Sector(path, sectors.owner)
            try:
                index = parse(b"".join(sector.tar(*span(sector.trailer, "index"), MAX_INDEX)))
                records += [Record(sectors, sector, index)] if "record" in index else []
            finally:
                os.close(sector.fd)
        except Bad as e:
            tell.warn("a file that may tell of a side backup cannot be read: %s" % e)
    for record in sorted(records, key=lambda record: record.order):
        told = "side backup of %s, made %s" % (state.label(record.signer), day(record.checkpoint.get("started_ms")))
        try:
            if all(record.id != name for _, name, _ in state.checkpoints):
                tell.say("checkpoint %d is a %s" % (state.adopt(record, tell), told))
            taken.append(record)
        except Bad as e:
            tell.warn("a %s, is left out: %s" % (told, e))
    return taken


def promised_by(folder: str, owner: Owner, system: Sector) -> "dict[str, int]":
    """The sources for which a target is behind its head, each with the checkpoint that it promises, or 0 (§8.5)."""
    try:
        pointer = parse(small_file(head_file(folder)))
        behind = need(pointer, "behind", dict)
        payload = need(pointer, "payload", str).encode()
        text = need(behind, "text", str).encode()
        check(head_signers(owner, sha256(payload) + text, [behind.get("by")], b"behind"), "it is not signed")
        check(parse(payload).get("raw_id") == system.trailer.get("raw_id"), "it is of other system data")
        said = parse(text)
        check(said.get("alias") == os.path.basename(folder), "it is of another target")
        return {source: number(seq, 0, 2**64) for source, seq in need(said, "sources", dict).items()}
    except (Bad, OSError, UnicodeError):
        return {}  # Every missing sector then counts as damage.


def fall_back(timeline: "Timeline", records: "list[Record]", typed: "str | None") -> None:
    """Takes the newest whole backup of each source for which a target is behind."""
    state = timeline.state
    sectors = timeline.sectors
    promised: dict = {}
    for folder in sectors.folders:
        for source, seq in promised_by(folder, sectors.owner, state.sector).items():
            promised[source] = max(seq, promised.get(source, 0))
    if not promised:
        return
    here = {trailer["sector"] for trailer in sectors.scan().values()}
    whole = set()
    for key, layer in itertools.chain(state.items(), *(record.items() for record in records)):
        if key == "layers":
            needed = [need(part, "sector", str) for part in need(layer, "parts", list)] + (layer.get("refs") or [])
            if here.issuperset(needed):
                whole.add(hex_id(layer, "id"))
    found: dict = {}
    listed = (value for key, value in state.items() if key == "checkpoints")
    for checkpoint in itertools.chain((c for c in listed if c.get("state") in ("stored", "published")), [state.chosen]):
        seq = checkpoint["seq"]
        for task in checkpoint["tasks"]:
            source = task["source"]
            least = found[source][0] if source in found else promised.get(source)
            if least is None or not least <= seq <= state.chosen["seq"] or not task.get("layers"):
                continue
            # A promised backup that is not whole is damaged, which its restore tells.
            if seq == promised[source] or whole.issuperset(task["layers"]):
                found[source] = seq, task
    tasks = [task for task in state.chosen["tasks"] if task["source"] not in promised]
    for source in (task["source"] for task in state.chosen["tasks"] if task["source"] in promised):
        name = timeline.name(source)
        advice = "For its newest files, as far as they have arrived: --checkpoint %d" % state.chosen["seq"]
        if source not in found:
            if state.is_meant(source, typed):
                why = Absent("%s is left out: no whole backup of it had reached the target. %s" % (name, advice))
                if typed is not None or not (tasks or found):
                    raise why
                timeline.tell.problem(why, str(why))
            continue
        seq, task = found[source]
        tasks.append(task)
        timeline.end_at(source, seq, whole)
        if seq < state.chosen["seq"] and state.is_meant(source, typed):
            timeline.tell.warn("%s comes from checkpoint %d of %s: later ones had not reached the target. %s"
                               % (name, seq, day(task.get("as_of_ms")), advice))
    state.chosen = dict(state.chosen, tasks=tasks)


# ---- the catalog (§5) -------------------------------------------------------------------------------------------

def path_or_text(record, key):
    """Bytes of `key`, or of `key64` where they are not UTF-8."""
    try:
        data = unb64(record[key + "64"]) if key + "64" in record else need(record, key, str).encode()
    except UnicodeError:
        raise Bad("%r is no UTF-8" % key) from None
    check(len(data) <= MAX_PATH and b"\0" not in data, "%r is too long or odd" % key)
    return data


class Entry:
    """One line of a catalog, checked."""

    def __init__(self, line, known, prints=False):
        self.path, self.type, self.line, self.extents = path_or_text(line, "p"), need(line, "t", str), line, []
        self.newer = None  # of what is named like a log: the file that took the place of the one that it was read with
        self.key = self.path.replace(b"/", b"\0")  # the order of §5: `/` below every other byte
        if self.type != "-":
            self.mode = number(line.get("m"), 0, 0o7777)
            self.owner = number(line.get("u"), 0, 2**32 - 1), number(line.get("g"), 0, 2**32 - 1)
            seconds, nanos = need(line, "mt", list)[:2] if len(need(line, "mt", list)) == 2 else (None, None)
            self.mtime_ns = number(seconds, -2**63, 2**63) * 10**9 + number(nanos, 0, 999999999)
            names = [(k.encode(), v) for k, v in line.get("x", {}).items()]
            self.xattrs = [(k, unb64(v)) for k, v in names + [(unb64(k), v) for k, v in line.get("x64", {}).items()]]
            check(sum(len(k) + len(v) for k, v in self.xattrs) <= MAX_XATTR, "extended attributes are too long")
        if self.type in ("l", "h"):
            self.link = path_or_text(line, "l")
        if self.type == "f":
            self.size = number(line.get("s"), 0, 2**63 - 1)
            self.extents.extend(extents_of(line.get("e", []), known, prints))


def extents_of(extents, known, prints):
    """(sector, offset, length) of each, and with `prints` the fingerprint of those that are no holes."""
    check(isinstance(extents, list) and len(extents) <= 1024, "too many extents in a line")
    for e in extents:
        check(isinstance(e, list) and len(e) in (1, 4), "an extent is odd")
        if len(e) == 1:
            yield None, 0, number(e[0], 0, 2**63 - 1)
        else:
            check(isinstance(e[0], int) and e[0] in known, "an extent names an unknown sector")
            yield (known[e[0]], number(e[1], 0, 2**62), number(e[2], 0, MAX_EXTENT), str(e[3]))[:3 + prints]


def parts_in(base, extents):
    """The place that the base has at the position of each extent with a fingerprint, by its length and fingerprint."""
    starts = [0, *itertools.accumulate(x[2] for x in base)]
    for at, x in zip([0, *itertools.accumulate(x[2] for x in extents)], extents):
        i = bisect.bisect_right(starts, at) - 1
        if x[3:] and i < len(base) and base[i][0] is not None and at + x[2] <= starts[i + 1]:
            yield x[2:], (base[i][0], base[i][1] + at - starts[i], x[2])


def lines(pieces):
    rest = b""
    for piece in pieces:
        *whole, rest = (rest + piece).split(b"\n")
        check(max(map(len, whole + [rest])) < MAX_LINE, "a catalog line is too long")
        yield from map(parse, whole)
    check(not rest, "a catalog ends within a line")


def layer_entries(sectors, layer, rank, tell, lost=None, prints=False, journal=""):
    """The entries of a layer in order, as (sort key, -rank, entry). A part that is lost is told, added to `lost` and
    passed over."""
    last, entry, lists = None, None, {}  # lists: the extents of the parts that hold nothing else
    for i, part in enumerate(need(layer, "parts", list)):
        try:
            has_entries = False
            home, length = hex_id(part, "sector"), number(part.get("length"), 0, MAX_PART)
            offset = number(part.get("offset"), 0, 2**62)
            rows, known = lines(sectors.read(journal + home, offset, length, 256 * 1024)), {0: home}
            head = {"catalog": 1, "source": layer.get("source"), "layer": layer["id"], "part": i}
            check(next(rows, None) == head, "the first line is not that of this part")
            for row in rows:
                if "+" in row:
                    check(not has_entries or entry is not None and entry.type == "f", "extents without a file")
                    (entry.extents if has_entries else lists.setdefault(i, [])).extend(extents_of(row["+"], known, prints))
                    continue
                if entry is not None:
                    yield entry.key, -rank, entry
                    last, entry = entry.key, None
                if "k" in row:
                    known[number(row["k"], 1, 2**32)] = hex_id(row, "sector")
                else:
                    found = Entry(row, known, prints)
                    check(last is None or found.key > last, "entries are out of order")
                    if found.type == "f":  # if a list is lost, the file's size tells
                        before = range(i - number(row.get("c", 0), 0, i), i)
                        found.extents[:0] = [x for n in before for x in lists.get(n, [])]
                    entry, has_entries, lists = found, True, {}
        except (Bad, AttributeError, UnicodeError) as e:
            if lost is not None:
                lost.append(i)
            tell.problem(e if isinstance(e, Bad) else Bad(), "part %d of catalog layer %s is lost (%s): what only it"
                         " names is lost, other files may come back in an older state" % (i, layer["id"], e))
        if entry is not None:  # if it lacks extents, its size tells
            yield entry.key, -rank, entry
            last, entry = entry.key, None


def chain_of(task: dict, layers: dict) -> "list[dict]":
    ids = task["layers"]
    if not ids or any(layer not in layers for layer in ids):
        raise Absent("it has no complete catalog in this checkpoint: passed over")
    full = max((i for i, layer in enumerate(ids) if layers[layer].get("full") is True), default=0)
    return [layers[layer] for layer in ids[full:]]


def merged(sectors, chain, tell, lost, changes=(), prints=False):
    """What the source held: of all layers the last word on each path, and no path that is gone."""
    streams = [layer_entries(sectors, layer, rank, tell, lost, prints) for rank, layer in enumerate(chain)]
    streams.append((entry.key, -len(chain), entry) for entry in changes)
    for _, same in itertools.groupby(heapq.merge(*streams, key=lambda x: x[:2]), key=lambda x: x[0]):
        entry = next(same)[2]
        if entry.type != "-":
            yield entry


# ---- continuous sources (journal.md) ----------------------------------------------------------------------------

RFC3339 = "%Y-%m-%dT%H:%M:%SZ"


class Body(Sector):
    """The raw sector in a record of a journal."""

    def __init__(self, path: str, trailer: dict, load: "Callable[[], bytes]") -> None:
        self.path, self.trailer, self.load, self.table, self.raw_len = path, trailer, load, None, len(load())

    def raw(self, offset: int, length: int) -> bytes:
        check(offset + length <= self.raw_len, "a range lies outside the sector")
        return BODIES.get_or(self, self.load)[offset:offset + length]


class Journal:
    """One copy of a journal, in one file or in pieces."""

    def __init__(self, folder: str, name: str) -> None:
        self.stem, self.id, self.starts = os.path.join(folder, name), bytes.fromhex(name), [0]
        while os.path.isfile(self.file(self.starts[-1])) and (size := os.path.getsize(self.file(self.starts[-1]))):
            self.starts.append(self.starts[-1] + size)

    def file(self, start: int) -> str:
        return self.stem + (".%d.zwj" % start if start else ".zwj")

    def read(self, offset: int, length: int) -> bytes:
        if offset + length > self.starts[-1]:
            raise EOFError
        data, first = b"", bisect.bisect_right(self.starts, offset) - 1
        for start in self.starts[first:bisect.bisect_left(self.starts, offset + length)]:
            with open(self.file(start), "rb") as file:
                data += read_at(file.fileno(), length - len(data), max(offset - start, 0))
        return data

    def unseal(self, key: bytes, n: int, piece: int, offset: int, length: int) -> bytes:
        aad = self.id + struct.pack("<I", n)
        return unseal(key, bytes(11) + bytes([piece]), self.read(offset, length + 16), aad, "record %d" % n)

    def notes(self, sectors: Sectors, counted: "Callable[[str, str], float]") -> "Iterator[dict]":
        """The checked notes, each with the journal's name: its id and its writer's. EOFError at a torn record."""
        head, at, n, after = self.read(0, BLOCK), BLOCK, 0, bytes(32)
        dek, certificate, _ = open_header(sectors.owner, head)
        check(head[40:56] == self.id, "its header names another journal")
        name = (self.id + certificate[8:24]).hex()
        while at < min(self.starts[-1], counted(self.id.hex(), certificate[8:24].hex())):
            if not any(self.read(at, 56)):
                raise EOFError
            key, what = hkdf(dek, self.read(at, 32), b"zoneward/1 journal record"), "record %d" % n
            note_len, body_len = struct.unpack("<II", self.unseal(key, n, 0, at + 32, 8))
            check(note_len <= MIB and body_len <= 16 * MIB and n < 100000, what + " is beyond the limits")
            signed = self.unseal(key, n, 1, at + 56, note_len)
            verify(certificate[24:56], signed[-64:], b"zoneward/1 journal note" + self.id + signed[:-64], what)
            note, load = parse(signed[:-64]), functools.partial(self.unseal, key, n, 2, at + 72 + note_len, body_len)
            check(note.get("after") == after.hex(), what + " follows another one")
            body = Body("%s, %s" % (self.file(0), what), note.get("sector"), load)
            if body.trailer is not None:
                sectors.bodies.setdefault(name + hex_id(body.trailer, "sector"), body)
            yield dict(note, journal=name)
            at, n, after = at + 88 + note_len + body_len, n + 1, sha256(signed)


# Moments in a row: those of a run in a fold, or one in a journal's note. `key` is base, rank and run.
Step = collections.namedtuple("Step", "key first next last changed_ms spans fold note")


def times(record: dict, end: str = "until_ms") -> "tuple[int, int]":
    return need(record, "from_ms", int), need(record, end, int)


def step_of(run: dict, fold: "dict | None", note: "dict | None") -> Step:
    key = hex_id(run, "base"), need(run, "rank", int), hex_id(run, "run")
    if note:
        n, covered = need(run, "number", int), times(run, "at_ms")
        check(all(isinstance(part, list) for part in need(run, "parts", list)), "a moment is odd")
        return Step(key, n, n + 1, hex_id(run, "id"), covered[1] * bool(run["parts"]), [covered], None, note)
    return Step(key, need(run, "first", int), need(run, "next", int), hex_id(run, "last"), need(run, "changed_ms", int),
                [times(covered) for covered in need(run, "spans", list)], fold, None)


class Timeline:
    """The backups and the moments of all sources."""

    def __init__(self, state: State, records: "list[Record]", sectors: Sectors, tell: "Tell", at: "int | None") -> None:
        self.state, self.sectors, self.tell, self.at = state, sectors, tell, at
        self.bases, self.steps = collections.defaultdict(dict), collections.defaultdict(list)  # by source
        self.before, self.taken = {}, {}  # by source: its last backup by then; what `choose` took
        self.ends: dict = {}  # by source: the older checkpoint that stands in for the newest
        numbers = {name: seq for seq, name, _ in state.checkpoints}
        own = ((value, None) for key, value in state.items() if key == "checkpoints" and value.get("id") in numbers)
        for checkpoint, signer in itertools.chain(own, ((record.checkpoint, record.signer) for record in records)):
            seq = numbers[checkpoint["id"]]
            for part in checkpoint["tasks"] + (checkpoint.get("folds") or []):
                source = need(part, "source", str)
                if not part.get("layers") or signer and devices(state.sources.get(source, {})) != [signer]:
                    continue
                if "runs" in part:
                    self.steps[source] += [step_of(run, part, None) for run in need(part, "runs", list)]
                elif at is not None and need(part, "as_of_ms", int) <= at and seq > self.before.get(source, [0])[0]:
                    self.before[source] = seq, part
                if part.get("base") and seq <= self.bases[source].get(hex_id(part["base"], "id"), [seq])[0]:
                    self.bases[source][part["base"]["id"]] = seq, part

    def end_at(self, source: str, seq: int, whole: "set[str]") -> None:
        """Forgets the later bases of a source, and its folds that have not arrived. The target has kept their journals."""
        self.ends[source] = seq
        self.bases[source] = {name: base for name, base in self.bases[source].items() if base[0] <= seq}
        self.steps[source] = [step for step in self.steps[source] if not step.fold or whole.issuperset(step.fold["layers"])]

    def counted(self, journal: str, writer: str) -> float:
        """The bytes of a journal that count: of a device that has left the zone, those that the targets had then."""
        known = self.state.zone.get("journals") or {}
        if writer not in known.get("ended", ()):
            return float("inf")
        record = known.get("records", {}).get(journal, {})
        return need(record, "len", int) if record.get("node") == writer else 0

    def read_journals(self, folder: str) -> None:
        paths = versions(folder, r"([0-9a-f]{32})(\.[1-9][0-9]*)?\.zwj")
        for name, files in itertools.groupby(paths, copy_id):
            journal = Journal(folder, name)
            try:
                for note in journal.notes(self.sectors, self.counted):
                    if note.get("moment") is not None:
                        self.steps[hex_id(note, "source")].append(step_of(note["moment"], None, note))
            except EOFError:
                self.tell.say("%s ends in a torn record, as after a crash" % journal.file(0))
            except (Bad, OSError) as e:
                self.tell.problem(Bad(), "%s: %s; the rest of this copy is left out" % (journal.file(0), e))
            if max(int(path[len(journal.stem) + 1:-4] or 0) for path in files) > journal.starts[-1]:
                self.tell.problem(Absent(), "%s is missing: its journal ends there" % journal.file(journal.starts[-1]))

    def runs(self, source: str) -> "list[tuple[int, dict, list[Step]]]":
        """The runs of a source, the newest first, each with the number and the task of its base."""
        runs, bases, lacks = collections.defaultdict(list), self.bases[source], False
        for step in sorted((s for s in self.steps[source] if s.key[0] in bases), key=lambda s: (s.first, -s.next)):
            run, (seq, task) = runs[step.key], bases[step.key[0]]
            if step.note and step.note["journal"][32:] != task["base"].get("node"):
                continue
            coming, last = (run[-1].next, run[-1].last) if run else (0, None)
            if step.first == coming and (step.fold or step.note["moment"].get("after") == last):
                run.append(step)
            lacks = lacks or step.first > coming and all(seq >= other for other, _ in bases.values())
        if lacks:
            self.tell.problem(Absent(), "some moments of %s follow others that are not here" % self.name(source))
        found = [(*bases[key[0]], run) for key, run in runs.items() if run]
        return sorted(found, key=lambda x: (x[0], x[2][0].key), reverse=True)

    def name(self, source: str) -> str:
        return shown(self.state.name(self.state.sources.get(source, {"path": source})))

    def logs(self, source: str) -> "list[tuple[tuple[int, int], int, dict]]":
        return [(times(t["base"]["log"]), seq, t) for seq, t in self.bases[source].values() if t["base"].get("log")]

    def covered(self, source: str) -> str:
        spans, joined = [covered for _, _, run in self.runs(source) for step in run for covered in step.spans], []
        for a, b in sorted(spans + [log[0] for log in self.logs(source)]):
            first, last = joined.pop() if joined and a <= joined[-1][1] else (a, b)
            joined.append((first, max(last, b)))
        texts = ["from %s to %s" % (day(a + 999, RFC3339), day(b, RFC3339)) for a, b in joined if a <= b - b % 1000]
        return "%s is covered %s" % (self.name(source), ", ".join(texts) or "at no time")

    def newest(self, task: dict) -> tuple:
        base = task.get("base")
        for seq, its, run in self.runs(task["source"])[:1] if base else ():
            read = times(base["log"])[1] if base.get("log") else need(base, "read_ms", int)
            goes_on, end = any(step.changed_ms > read for step in run), base.get("taken")
            changed_ms = next((step.changed_ms for step in run[::-1] if step.changed_ms), 0)
            if not end and need(base, "read_ms", int) < need(its["base"], "read_ms", int) <= changed_ms:
                goes_on = False  # The clock went back after that change.
            if end and end.get("base") == its["base"]["id"]:
                goes_on = (run[-1].key[1], run[-1].next) > (need(end, "rank", int), need(end, "next", int))
            if its["base"]["id"] == base["id"] or goes_on and its["base"].get("node") == base.get("node"):
                return seq, its, run, None
        return self.ends.get(task["source"], self.state.chosen["seq"]), task, [], None

    def then(self, source: str, is_wanted: bool) -> "tuple | None":
        for (a, b), seq, task in sorted(self.logs(source), key=lambda log: (-log[0][0], log[1])):
            if a <= self.at <= b:
                return seq, task, [], None
        for seq, task, run in self.runs(source):
            for a, b in (covered for step in run[::-1] for covered in step.spans[::-1]):
                if a <= self.at <= b:
                    return seq, task, run, a
        seq, task = self.before.get(source, (0, None))
        if task and not task.get("base"):
            return seq, task, [], None
        if task and is_wanted:
            raise Stop("that time lies in a gap. %s. Choose such a time, or --checkpoint %d" % (self.covered(source), seq))
        if is_wanted:
            self.tell.say("%s had no backup by then" % self.name(source))
        return None

    def choose(self, typed: "str | None") -> "list[dict]":
        """Takes for each source a checkpoint's number, its task, a run and the `from_ms` in that. Returns their folds."""
        state, tasks = self.state, {task["source"]: task for task in self.state.chosen["tasks"]}
        if self.at is None:
            self.taken = {source: self.newest(task) for source, task in tasks.items()}
        else:
            sources = [source for source in state.tasks if source in tasks or typed and state.is_meant(source, typed)]
            self.taken = {s: found for s in sources if (found := self.then(s, state.is_meant(s, typed)))}
            if not any(state.is_meant(source, typed) for source in self.taken):
                raise Stop("there is no such backup of that time: look with --list")
        state.chosen = dict(state.chosen, tasks=[task for _, task, _, _ in self.taken.values()])
        return [step.fold for _, _, run, _ in self.taken.values() for step in run if step.fold]

    def moments(self, step: Step, layers: dict) -> "Iterator[tuple[dict, list[Entry]]]":
        """Each whole moment of a step, with its changes."""
        lost, count = [], 0
        if step.note:
            moment, journal = step.note["moment"], step.note["journal"]
            parts = [dict(zip(("sector", "offset", "length"), part)) for part in moment["parts"]]
            layer = {"id": step.last, "source": step.note["source"], "parts": parts}
            entries = [x[2] for x in layer_entries(self.sectors, layer, 0, self.tell, lost, True, journal)]
            for entry in entries:  # only the extents in the base keep their fingerprints
                entry.extents = [(journal + x[0], *x[1:3]) if journal + str(x[0]) in self.sectors.bodies else x
                                 for x in entry.extents]
            check(not lost, "a moment is lost")
            yield moment, entries
            return
        entries = merged(self.sectors, chain_of(step.fold, layers), self.tell, lost)
        for top, group in itertools.groupby(entries, lambda entry: entry.path.split(b"/")[:2]):
            if top == [step.key[2].encode(), b"%010d" % (step.first + count)]:
                folder, *changes = group
                if lost:
                    break
                for entry in changes:
                    kind, _, entry.path = entry.path[len(folder.path) + 1:].partition(b"/")
                    entry.key, entry.type = entry.path.replace(b"/", b"\0"), "-" if kind == b"gone" else entry.type
                    if entry.type == "h":
                        entry.link = entry.link[len(folder.path + b"/files/"):]
                yield parse(dict(folder.xattrs).get(b"user.zoneward.moment", b"")), changes
                count += 1
        if step.first + count != step.next:
            raise Absent("a moment is lost")

    def view(self, source: str, chain: "list[dict]", layers: dict) -> "tuple[list, list[Entry]]":
        """The readings of a source, and the changes that lie over its chain."""
        seq, task, run, begun = self.taken.get(source) or (self.state.chosen["seq"], {}, [], None)
        readings, changes, last, is_inside = self.state.readings(source, seq), {}, {}, False
        try:
            for moment, entries in (found for step in run for found in self.moments(step, layers)):
                a, b = times(moment, "at_ms")
                is_inside = is_inside or a == begun
                is_past = is_inside and (a != begun or b > self.at)
                if not is_past or task["base"].get("log"):
                    changes.update((entry.key, entry) for entry in entries)
                    last = moment
                if is_past:
                    break
        except Bad as e:
            if self.at is not None:
                raise
            self.tell.problem(e, "source %s: %s; an earlier one is taken" % (self.name(source), e))
        places = {x[2:]: x[:3] for entry in changes.values() for x in entry.extents if x[3:]}
        wholes: set = set()
        parts: dict = {}
        for entry in merged(self.sectors, chain, self.tell, [], prints=True) if places else ():
            places.update((x[2:], x[:3]) for x in entry.extents if x[2:] in places)
            wholes.update(x[2:] for x in entry.extents if x[2:] in places)
            if entry.key in changes:
                parts.update(parts_in(entry.extents, changes[entry.key].extents))
        places.update((key, place) for key, place in parts.items() if key not in wholes)
        for entry in changes.values():
            entry.extents = [places.get(x[2:], x) for x in entry.extents]
        if last:
            readings[0] = (self.at or last["at_ms"], seq), readings[0][1]
        if last or self.at is not None:
            when = day(last.get("at_ms", task.get("as_of_ms")), RFC3339)
            self.tell.say("source %s: the %s of %s" % (self.name(source), "moment" if last else "backup", when))
        if last.get("late_count"):
            self.tell.warn("this moment lacks the last change of %r files: %r" % (last["late_count"], last.get("late")))
        return readings, [changes[key] for key in sorted(changes)]


# ---- sources that lie in each other (§6) ------------------------------------------------------------------------

HOLDS, GONE, SILENT = "holds", "gone", "silent"
RESTRICTED = ": left out, because it is write-only or restricted to other targets"
OWN = b".zoneward-rollback-", b".zoneward-import-", b".zoneward-snapshot-"


def one_name(text):
    """A component of a pattern as a regular expression."""
    out, at = "", 0
    while at < len(text):
        c, at = text[at], at + 1
        if c == "*":
            out += "[^/]*"
        elif c == "?":
            out += "[^/]"
        elif c == "[":
            odd, at = text[at:at + 1] in ("!", "^"), at + (text[at:at + 1] in ("!", "^"))
            inside = re.compile(r"((?:\\.|[^\\])(?:\\.|[^\\\]])*)\]", re.S).match(text, at)
            check(inside, "a pattern is odd")
            at, parts = inside.end(), re.findall(r"\\.|[^\\]", inside[1], re.S)
            out, i = out + "(?!/)[" + "^" * odd, 0
            while i < len(parts):
                wide = parts[i + 1:i + 2] == ["-"] and i + 2 < len(parts)
                out += re.escape(parts[i][-1]) + ("-" + re.escape(parts[i + 2][-1]) if wide else "")
                i += 3 if wide else 1
            out += "]"
        else:
            if c == "\\":
                c, at = text[at:at + 1], at + 1
            out += re.escape(c)
    return out


def pattern(text):
    """A regular expression for the paths that a pattern leaves out, whether it means folders only, and whether it
    is negated."""
    check(isinstance(text, str) and 0 < len(text) <= 4097, "a pattern is odd")
    negated, text = text.startswith("!"), text[1:] if text.startswith("!") else text
    folders, text = text.endswith("/"), text[:-1] if text.endswith("/") else text
    out, text = ("", text[1:]) if text.startswith("/") else ("(?:/[^/]+)*", text)
    names = text.split("/")
    for i, name in enumerate(names):
        out += "/" + one_name(name) if name != "**" else "(?:/[^/]+)" + ("+" if i == len(names) - 1 else "*")
    return re.compile(out, re.S), folders, negated


def source_path(source):
    path = source.get("path")
    return unb64(path.get("b64")) if isinstance(path, dict) else path_or_text(source, "path")


def is_in(path, top):
    return not top or path == top or path.startswith(top + b"/")


def devices(source):
    return [str(node) for node in source.get("nodes") or []]


def lies_in(inner, outer):
    try:
        path, top = source_path(inner), source_path(outer)
    except Bad:
        return False  # told when that source is restored
    return path[:1] == top[:1] == b"/" and is_in(path[1:], top[1:])


def clash(a, b):
    """Whether two sources hold the files of different devices under one path."""
    alone = any(devices(s) == ["%032x" % (int(s["id"], 16) ^ (2**128 - 1))] for s in (a, b))
    apart = alone or (devices(a) and devices(b) and set(devices(a)).isdisjoint(devices(b)))
    return a is not b and apart and (lies_in(a, b) or lies_in(b, a))


class Voice:
    """A source that tells of paths: what it holds, in order, and what it can say of the others."""

    def __init__(self, source, name, task, chain, sectors, tell, readings, changes=()):
        path = source_path(source)
        self.shown, self.layers, self.tell, self.lost = shown(name), len(chain), tell, []
        self.base = components((name if path.startswith(b"/") else path.replace(b"://", b":/", 1)).strip(b"/"))
        self.at, self.apart, self.root = b"/".join(self.base), not name.startswith(b"/"), path
        self.priority = number(source.get("priority", 0), -1000, 1000)
        self.readings, self.source = readings, task["source"]
        self.nodes, stats = set(source.get("nodes") or []), task.get("stats") or {}
        self.caches, self.one = source.get("exclude_caches") is True, source.get("one_file_system") is True
        excludes = [text for text in source.get("excludes") or [] if text != ""]
        cut = any("\u2026" in text and len(text.encode()) > 1000 for text in unread(task))
        notes = [str(text) for text in task.get("warnings") or [] if str(text).endswith(RESTRICTED)]
        self.restricted = {text[:-len(RESTRICTED)] for text in notes}
        cut = cut or "" in self.restricted or any("\u2026" in text for text in notes)
        self.blind = cut or "rest" in stats or stats.get("unread", 0) > len(task.get("warnings") or []) or (
            stats.get("excluded", 0) > len(notes) and (
                bool(source.get("filters")) or (not (excludes or self.caches or self.one) and path != b"/")))
        try:
            self.patterns = [pattern(text) for text in excludes]
        except (Bad, re.error):
            self.patterns, self.blind = [], True
        self.entries, self.held = merged(sectors, chain, tell, self.lost, changes), {}
        self.last, self.head, self.path, self.as_of, self.paired = None, None, None, task.get("as_of_ms"), False
        self.advance()

    def advance(self):
        self.last = self.head and (self.path, self.head.type)
        try:
            self.head = next(self.entries, None)
        except Bad as e:
            self.tell.problem(e, "source %s: %s" % (self.shown, e))
            self.head, self.blind = None, True
        if self.head:
            self.path = b"/".join(filter(None, (self.at, self.head.path)))

    def leaves_out(self, path, folder):
        """Whether its patterns of today leave out a path inside it."""
        full = as_text(b"/".join((self.root.rstrip(b"/"), path)))
        if shown(path) in self.restricted or (folder and path.rsplit(b"/", 1)[-1].startswith(OWN)):
            return True
        database = re.fullmatch(rb"(.*[^/])-(?:wal|shm|journal)", path, re.S)
        if database and not folder and self.leaves_out(database.group(1), False):
            return True
        full = "/" + full.lstrip("/")
        for fits, only, negated in reversed(self.patterns):
            if fits.fullmatch(full) and (folder or not only):
                return not negated
            if negated and any(fits.fullmatch(full[:end]) for end in range(1, len(full)) if full[end] == "/"):
                return False
        return False

    def word(self, path, folder):
        """What it says of a path that comes before its next entry, or is that of it."""
        if self.head and self.path == path:
            return HOLDS
        if self.last is None or not is_in(path, self.at) or self.lost:
            return SILENT
        last, kind = self.last
        above = path
        while not is_in(last, above):
            above = above.rpartition(b"/")[0]
        if above == last and kind != "d":
            return GONE
        if self.blind:
            return SILENT
        empty, tag = above == last and not (self.head and is_in(self.path, above)), b"/".join(
            filter(None, (above, b"CACHEDIR.TAG")))
        if self.caches and (last == tag or (above == last and self.head and self.path == tag)) or self.one and empty:
            return SILENT
        inner = above[len(self.at):].strip(b"/")
        rest = path[len(above):].strip(b"/")
        missing = b"/".join(filter(None, (inner, rest.split(b"/")[0])))
        if self.leaves_out(missing, folder or b"/" in rest) or names_unread(self.readings[0][1], missing):
            return SILENT
        return GONE

    def saw(self, path):
        """When it last looked at a path: what it could not read it holds as it was before. None if nobody knows."""
        path = path[len(self.at):].strip(b"/")
        return next((at for at, told in self.readings if not names_unread(told, path)), None)

    def rank(self, path=None):
        """The smallest looked last, at all or at a path."""
        at, number_of = self.readings[0][0] if path is None else self.saw(path) or (-1, 0)
        return -at, -number_of, -len(self.base), -self.priority, self.source

    def reads_with(self, other):
        """Whether one disk was read for both."""
        return self.apart == other.apart and not (self.nodes and other.nodes and self.nodes.isdisjoint(other.nodes))

    def keep_back(self, entry):
        """Another source speaks for its path, or none. A further name of the file takes the content."""
        if entry.type not in "dh" and entry.line.get("n", 1) != 1:
            self.held[entry.path] = entry

    def let_through(self, entry):
        holder = self.held.get(entry.link) if entry.type == "h" else None
        if isinstance(holder, Entry):
            self.held[entry.link] = entry.path
            path, key = entry.path, entry.key
            entry = copy.copy(holder)
            entry.path, entry.key = path, key
        elif holder is not None:
            entry.link = holder
        return entry


def speaker(path, words, voices):
    """Of all sources that looked at a path the one that looked last, if it holds it."""
    said = list(zip(words, voices))
    if any(v.readings[0][1] for v in voices):
        said.sort(key=lambda both: both[1].rank(path))
    for i, (word, voice) in enumerate(said):
        later = (v for w, v in said[:i] if w == GONE and v.reads_with(voice))
        if word == HOLDS and (voice.saw(path) is None or not any(later)):
            return voice
    return None


def widest(path: bytes, speaks: Voice, holders: "list[Voice]") -> Voice:
    """For a file with several names the outermost source that saw the same file speaks: it knows most of the names."""
    seen = speaks.head

    def saw_it(voice: Voice) -> bool:
        a, b = voice.head.line, seen.line
        if a.get("w") or any(a.get(key) != b.get(key) for key in ("ct", "mt")):
            return False
        if a.get("i") and b.get("i"):
            return a["i"] == b["i"]
        if voice.saw(path) is not None and voice.saw(path) == speaks.saw(path) and voice.reads_with(speaks):
            return True
        equal = all(a.get(key) == b.get(key) for key in "t m u g n s r l l64 x x64".split())
        return equal and seen.type != "h" and voice.head.extents == seen.extents

    if seen.type == "d" or (seen.type != "h" and seen.line.get("n", 1) == 1):
        return speaks
    return min((v for v in holders if v is speaks or saw_it(v)), key=lambda v: len(v.at))


def one_tree(voices, top):
    """(voice, entry) for what sources that lie in each other hold at `top` and below, and for the folders above it: each
    path once, in order."""
    voices, above = sorted(voices, key=lambda v: v.rank()), []
    files = {}  # whose logs may still come: the entry, and the sources that hold it like that
    while any(v.head for v in voices):
        first = min((v for v in voices if v.head), key=lambda v: v.path.replace(b"/", b"\0"))
        path, words = first.path, [v.word(first.path, first.head.type == "d") for v in voices]
        speaks = speaker(path, words, voices) if is_in(path, top) or is_in(top, path) else None
        if speaks and not is_in(path, top):
            above += [(speaks, speaks.head)] * (speaks.head.type == "d")
            speaks = None
        if speaks:
            speaks = widest(path, speaks, [v for v, word in zip(voices, words) if word == HOLDS])
            yield from above
            above = []
        files = {at: known for at, known in files.items() if path.startswith(at)}
        if speaks and speaks.head.type == "f":
            file, (database, _, end) = speaks.head, path.rpartition(b"-")
            if end in (b"wal", b"journal") and database in files and not speaks.paired and speaks not in files[database][1]:
                file.newer = files[database][0]
            holders = (v for v, word in zip(voices, words) if word == HOLDS and v.head.type == "f")
            files[path] = file, [v for v in holders if (v.head.mtime_ns, v.head.size) == (file.mtime_ns, file.size)]
        for voice, word in zip(voices, words):
            if word == HOLDS:
                entry = voice.head
                if voice is speaks:
                    yield voice, voice.let_through(entry)
                else:
                    voice.keep_back(entry)
                voice.advance()


def groups(voices):
    """Sources that lie in each other, together; the most important group first."""
    out = []
    for voice in sorted(voices, key=lambda v: v.at.replace(b"/", b"\0")):
        if out and is_in(voice.at, out[-1][0].at):
            out[-1].append(voice)
        else:
            out.append([voice])
    return sorted(out, key=lambda group: -max(v.priority for v in group))


# ---- names and folders of each system ---------------------------------------------------------------------------

NAME_MAX, WINDOWS_PATH_MAX = 255, 259
FORBIDDEN = re.compile(r'[\x00-\x1f"*/:<>?\\|]')
DEVICE = re.compile(r"(CON|PRN|AUX|NUL|CONIN\$|CONOUT\$|(COM|LPT)[0-9\xb9\xb2\xb3]) *(\.|\Z)", re.I)
NO_UTF8 = re.compile("[\udc80-\udcff]")
# What disks answer to a name that they cannot hold. exFAT under FUSE and some shares say ENOENT.
REFUSED = errno.EINVAL, errno.EILSEQ, errno.ENAMETOOLONG, errno.ENOENT


def components(path):
    parts = path.split(b"/") if path else []
    check(not any(p in (b"", b".", b"..") or b"\0" in p for p in parts), "the path leads elsewhere: refused")
    return parts


def shortened(name: bytes, limit: int, mark: bytes = b"") -> bytes:
    """A name with a mark before its extension, in at most `limit` bytes."""
    dot = name.rfind(b".")
    stem, ending = (name[:dot], name[dot:]) if dot > 0 and len(name) - dot <= 16 else (name, b"")
    rest = mark + ending
    if len(stem + rest) > limit:
        stem = stem[:limit - len(rest)].decode("utf-8", "ignore").encode()
    return stem + rest


def percent(letter: str) -> str:
    return "".join("%%%02X" % byte for byte in letter.encode("utf-8", "surrogateescape"))


def windows_name(name: bytes, limit: int = NAME_MAX) -> bytes:
    """The name itself if Windows takes it as it is, or else one like it."""
    text = FORBIDDEN.sub("_", NO_UTF8.sub(lambda found: percent(found[0]), as_text(name)))
    name = shortened(text.encode(), limit)
    if DEVICE.match(name.decode()):
        name = shortened(b"_" + name, limit)
    if name.endswith((b".", b" ")):  # Windows drops these, so `.. ` would be the folder above
        name = name[:limit - 1] + b"_"
    return name


def spellings(name: bytes, for_windows: bool) -> "Iterator[bytes]":
    """The names to try on a disk, the most faithful first."""
    if not for_windows:
        yield name
    yield windows_name(name)
    # APFS refuses letters that are newer than its macOS, such as new emoji. eCryptfs takes only 143 bytes.
    letters = (percent(c) if c > "\uffff" or unicodedata.category(c) == "Cn" else c for c in as_text(name))
    yield windows_name("".join(letters).encode("utf-8", "surrogateescape"), 128)


def folded(name: str) -> str:
    """A name as Windows compares it: letter by letter, so that \xdf is not SS."""
    return "".join(c.upper() if len(c.upper()) == 1 else c for c in name)


def is_windows_disk(folder: str) -> bool:
    """Whether Linux has a folder on FAT, exFAT or NTFS. It would write names there that Windows cannot open."""
    if sys.platform != "linux" or not os.path.exists("/proc/self/mountinfo"):
        return False
    device = os.stat(folder).st_dev
    with open("/proc/self/mountinfo", "rb") as mounts:
        for line in mounts:
            if line.split()[2] == b"%d:%d" % (os.major(device), os.minor(device)):
                kind = line.partition(b" - ")[2].split()[0]  # `fuseblk` is ntfs-3g or exfat-fuse
                return kind in (b"vfat", b"msdos", b"exfat", b"ntfs", b"ntfs3", b"fuseblk")
    return False


def long_path(path: str) -> str:
    """A Windows path in the form that may have over 260 characters, and in which no name means a device."""
    path = os.path.abspath(path)
    if path.startswith(("\\\\?\\", "\\\\.\\")):
        return "\\\\?\\" + path[4:]
    return "\\\\?\\UNC" + path[1:] if path.startswith("\\\\") else "\\\\?\\" + path


class UnixFolder:
    """An open folder on Linux or macOS. Each call takes one name in it, and follows no symbolic link."""

    def __init__(self, fd: int) -> None:
        self.fd = fd

    def again(self) -> "UnixFolder":
        return UnixFolder(os.dup(self.fd))

    def enter(self, name: bytes) -> "UnixFolder":
        return UnixFolder(os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=self.fd))

    def close(self) -> None:
        os.close(self.fd)

    def itself(self) -> int:
        """What `os.listdir`, `os.stat` and `os.utime` take for this folder."""
        return self.fd

    def passes_path_limit(self, name: bytes) -> bool:
        return False

    def mkdir(self, name: bytes, mode: int) -> None:
        os.mkdir(name, mode, dir_fd=self.fd)
        if mode == PLAIN:
            with contextlib.suppress(OSError):  # a disk without modes
                os.chmod(name, mode, dir_fd=self.fd)

    def open(self, name: bytes, flags: int) -> int:
        return os.open(name, flags, 0o600, dir_fd=self.fd)

    def unlink(self, name: bytes) -> None:
        os.unlink(name, dir_fd=self.fd)

    def stat(self, name: bytes) -> os.stat_result:
        return os.stat(name, dir_fd=self.fd, follow_symlinks=False)

    def link(self, source: "UnixFolder", first: bytes, name: bytes) -> None:
        os.link(first, name, src_dir_fd=source.fd, dst_dir_fd=self.fd, follow_symlinks=False)

    def symlink(self, name: bytes, target: bytes) -> None:
        os.symlink(target, name, dir_fd=self.fd)

    def readlink(self, name: bytes) -> bytes:
        return os.readlink(name, dir_fd=self.fd)

    def special(self, name: bytes, kind: int, major: int = 0, minor: int = 0) -> None:
        """Makes a named pipe or a device."""
        try:
            if kind == stat.S_IFIFO:
                os.mkfifo(name, 0o600, dir_fd=self.fd)
            else:
                os.mknod(name, 0o600 | kind, os.makedev(major, minor), dir_fd=self.fd)
        except (NotImplementedError, OverflowError):  # macOS before 13 lacks both calls, and its numbers are smaller
            raise OSError(errno.ENOSYS, "a pipe or a device that this system cannot make") from None
        except OSError as e:
            if e.errno == errno.EIO:  # exfat-fuse has made an empty file instead
                with contextlib.suppress(OSError):
                    self.unlink(name)
            raise

    def attributes(self, name: bytes, entry: Entry) -> int:
        """Owner first (it clears bits), attributes while we may still write, then mode, then time. Counts what fails."""
        at, has_xattrs = self.fd, hasattr(os, "setxattr")  # Python has them only on Linux

        def owner():
            if ROOT:
                os.chown(name, *entry.owner, dir_fd=at, follow_symlinks=False)

        def inherited():
            """A folder may hand an access list on to what is made in it: nobody asked for that one."""
            lists = [b"system.posix_acl_access", b"system.posix_acl_default"][:2 if entry.type == "d" else 1]
            own = {key for key, _ in entry.xattrs}
            for key in [key for key in lists if entry.type != "l" and key not in own]:
                try:
                    os.removexattr(b"/proc/self/fd/%d/%s" % (at, name), key, follow_symlinks=False)
                except OSError as e:
                    if e.errno not in (errno.ENODATA, errno.ENOTSUP):
                        raise

        def xattr(key, value):
            os.setxattr(b"/proc/self/fd/%d/%s" % (at, name), key, value, follow_symlinks=False)

        def mode():
            if entry.type != "l":  # without the owner, set-user-id would speak for somebody else
                os.chmod(name, entry.mode if ROOT else entry.mode & 0o1777, dir_fd=at)

        def times():
            os.utime(name, ns=(entry.mtime_ns, entry.mtime_ns), dir_fd=at, follow_symlinks=False)

        xattrs = [inherited] + [lambda kv=kv: xattr(*kv) for kv in entry.xattrs] if has_xattrs else []
        unset = 0 if has_xattrs else len(entry.xattrs)
        for step in [owner, *xattrs, mode, times]:
            try:
                step()
            except (OSError, OverflowError, ValueError):
                unset += 1
        return unset


class WindowsFolder:
    """The same on Windows, where Python opens nothing relative to a folder. So this is a path. It stays below the
    destination because that was empty, no link is ever made in it, and `child` takes only plain names."""

    def __init__(self, path: str) -> None:
        self.path = path.rstrip("\\")

    def child(self, name: bytes) -> str:
        if not name or windows_name(name) != name:  # such as `..\x`, `C:x` or the stream `a:b`
            raise FileNotFoundError(errno.ENOENT, "nothing has such a name on Windows")
        return self.path + "\\" + name.decode()

    def again(self) -> "WindowsFolder":
        return self

    def enter(self, name: bytes) -> "WindowsFolder":
        return WindowsFolder(self.child(name))

    def close(self) -> None:
        pass

    def itself(self) -> str:
        return self.path + "\\"

    def passes_path_limit(self, name: bytes) -> bool:
        """Whether this is the first name on its path that is out of reach for many programs."""
        prefix = 6 if self.path.startswith("\\\\?\\UNC\\") else 4
        above = len(self.path.encode("utf-16-le", "surrogatepass")) // 2 - prefix
        return above <= WINDOWS_PATH_MAX < above + 1 + len(name.decode().encode("utf-16-le")) // 2

    def mkdir(self, name: bytes, mode: int) -> None:
        os.mkdir(self.child(name))  # it inherits the destination's access list

    def open(self, name: bytes, flags: int) -> int:
        path = self.child(name)
        try:
            return os.open(path, flags)
        except PermissionError:
            if flags == CREATE and os.path.lexists(path):  # that is the answer if a folder has the name
                raise FileExistsError(errno.EEXIST, "its name is taken") from None
            raise

    def unlink(self, name: bytes) -> None:
        os.unlink(self.child(name))

    def stat(self, name: bytes) -> os.stat_result:
        return os.lstat(self.child(name))

    def link(self, source: "WindowsFolder", first: bytes, name: bytes) -> None:
        os.link(source.child(first), self.child(name))

    def symlink(self, name: bytes, target: bytes) -> None:
        raise OSError(errno.ENOSYS, "a symbolic link to %s, which is not made on Windows" % shown(target))

    def special(self, name: bytes, kind: int, major: int = 0, minor: int = 0) -> None:
        raise OSError(errno.ENOSYS, "a pipe or a device, which Windows cannot make")

    def attributes(self, name: bytes, entry: Entry) -> int:
        """Only the time: owners and modes mean nothing here. Counts what is not set."""
        if not -11644473600 * 10**9 < entry.mtime_ns < 910692730085 * 10**9:  # the years 1601 to 30828
            return len(entry.xattrs) + 1
        try:
            os.utime(self.child(name), ns=(entry.mtime_ns, entry.mtime_ns))
        except OSError:
            return len(entry.xattrs) + 1
        return len(entry.xattrs)


Folder = WindowsFolder if WINDOWS else UnixFolder


# ---- writing files ----------------------------------------------------------------------------------------------

REPORT = b"rescue-report.txt"


def content_of(fd: int, size: int) -> "Iterator[bytes | int]":
    """The pieces of a file on the disk; a number stands for so many zeros."""
    for offset in range(0, size, MIB):
        data = read_at(fd, MIB, offset)
        if len(data) != min(MIB, size - offset):
            raise OSError(errno.EIO, "its first name cannot be read whole")
        yield data if data.strip(b"\0") else len(data)


class Output:
    """Makes entries below one folder and nowhere else: every parent is opened by name, one after the other, and a
    symbolic link among them is refused. `sectors` gives the content. With no folder nothing is written, only read.

    The folder was empty, and each path comes once. So a name that is taken belongs to another entry: the disk takes two
    names for one (`README` and `readme`, or é written in two ways), or another entry was renamed to it."""

    def __init__(self, folder, sectors, tell):
        self.sectors, self.tell, self.dirs, self.links, self.at, self.opened = sectors, tell, [], [], None, None
        self.root, self.for_windows = None, False
        if folder is not None:
            self.root = Folder(long_path(folder) if WINDOWS else os.open(folder, os.O_RDONLY | os.O_DIRECTORY))
            self.for_windows = WINDOWS or is_windows_disk(folder)
        self.folders = set()  # paths of the folders that may still get entries
        self.taken = {}       # by such a path: its names, folded, where the disk may not compare them as Windows does
        self.other = {}       # by path: the name that it has here, if that is not its own
        self.given = set()    # those names, each below the path of its folder
        self.refused = set()  # paths whose own name this disk, or Windows, cannot hold
        self.missing = set()  # paths that could not be made
        self.leaf = None      # the last path that is no folder
        self.copies = 0       # further names that became copies

    def claim(self, at: Folder, parts: "list[bytes]", make: "Callable[[bytes], object]") -> bytes:
        """Makes an entry under its name, or under the nearest one that the disk takes and has free. Returns that name."""
        name, database = parts[-1], re.fullmatch(b"(.+)(-wal|-journal|-shm)", parts[-1], re.S)
        if database and (*parts[:-1], database[1]) in self.other:  # SQLite would lay this log over the other database
            name = self.other[(*parts[:-1], database[1])] + database[2]
        errors = {}
        for spelling in spellings(name, self.for_windows):
            if spelling in errors:
                continue
            try:
                here = self.first_free(at, parts, spelling, make)
            except OSError as e:
                if e.errno not in REFUSED:
                    raise
                errors[spelling] = e
                continue
            if here != parts[-1]:
                self.other[tuple(parts)] = here
                self.given.add((*parts[:-1], here))
            if spelling != name:
                self.refused.add(tuple(parts))
            return here
        raise next(iter(errors.values()))

    def first_free(self, at: Folder, parts: "list[bytes]", name: bytes, make: "Callable[[bytes], object]") -> bytes:
        """Makes an entry under a name, or under the first free one with a number: `notes (2).txt`."""
        taken = None
        if self.for_windows and not WINDOWS:  # NTFS under Linux holds `a` beside `A`, and Windows then opens only one
            above = tuple(parts[:-1])
            if above not in self.taken:
                self.taken[above] = set(map(folded, os.listdir(at.itself())))
            taken = self.taken[above]
        for n in range(1, MAX_NAMES):
            here = shortened(name, NAME_MAX, b" (%d)" % n) if n > 1 else name
            if taken is not None and folded(as_text(here)) in taken:
                continue
            try:
                make(here)
            except FileExistsError:
                continue
            if taken is not None:
                taken.add(folded(as_text(here)))
            return here
        raise OSError(errno.EEXIST, "this disk has no name left for it")

    def name(self, parts: "list[bytes]") -> bytes:
        return self.other.get(tuple(parts), parts[-1])

    def path(self, parts: "list[bytes]") -> bytes:
        return b"/".join(self.name(parts[:i + 1]) for i in range(len(parts)))

    def tell_name(self, at: Folder, parts: "list[bytes]") -> None:
        if tuple(parts) in self.other:
            why = "its name is taken on this disk"
            if tuple(parts) in self.refused:
                why = "%s does not allow its name" % ("Windows" if self.for_windows else "this disk")
            self.tell.renamed(b"/".join(parts), self.path(parts), why)
        if at.passes_path_limit(self.name(parts)):
            self.tell.long(self.path(parts))

    def folder(self, at: Folder, parts: "list[bytes]", mode: int) -> None:
        """Makes a folder, unless this very one was made before."""
        if tuple(parts) not in self.folders:
            self.claim(at, parts, lambda name: at.mkdir(name, mode))
            self.folders.add(tuple(parts))
            self.tell_name(at, parts)

    def walk(self, parts: "list[bytes]", make: bool = False) -> Folder:
        """Opens a folder. `make` makes those on the way of which no catalog tells."""
        at = self.root.again()
        for i, name in enumerate(parts):
            try:
                if make:
                    self.folder(at, parts[:i + 1], PLAIN)
                inner = at.enter(self.name(parts[:i + 1]))
            except OSError as e:
                if e.errno in (errno.ELOOP, errno.ENOTDIR):
                    raise Bad("%s, on its way, is no folder: refused" % shown(name)) from None
                raise
            finally:
                at.close()
            at = inner
        return at

    def parent(self, parts: "list[bytes]", make: bool = False) -> Folder:
        """An open folder; it stays open until another one is asked for."""
        if self.at != parts:
            opened = self.walk(parts, make)
            if self.opened is not None:
                self.opened.close()
            self.at, self.opened = parts, opened
        return self.opened

    def put(self, base, entry, doubt=False):
        """`doubt`: a part of the catalog is lost, so the first name of a further name may never have come."""
        parts = base + components(entry.path)
        link = base + components(entry.link) if entry.type == "h" else None
        check(entry.type in ("f", "d", "l", "h", "p", "c", "b"), "unknown kind of entry: get a newer rescue.py")
        if entry.type == "f":
            check(sum(e[2] for e in entry.extents) == entry.size, "extents and size differ")
        if self.root is None:
            collections.deque(self.content(entry), maxlen=0)
            return
        self.leave(parts)
        if not parts:
            check(entry.type == "d", "the root of a source is no folder")
            return
        if self.leaf and parts[:len(self.leaf)] == self.leaf:
            raise Bad("%s, on its way, is no folder: refused" % shown(self.leaf[-1]))
        at = self.parent(parts[:-1], make=True)
        if entry.type == "d":
            self.folder(at, parts, 0o700)
            self.dirs.append((parts, entry))
            return
        self.leaf = parts
        if entry.type == "h" and link > parts:
            self.links.append((link, parts, entry))
        elif entry.type == "h":
            self.hard_link(link, parts, entry, doubt)
        else:
            name = self.claim(at, parts, lambda name: self.make(at, name, entry))
            if parts[-1].endswith(b"-shm") and entry.type == "f" and self.is_index(at, name):
                at.unlink(name)
                self.missing.add(tuple(parts))
                return
            self.tell.attributes_unset += at.attributes(name, entry)
            self.tell_name(at, parts)

    def lost(self, parts: "list[bytes]", why: Exception) -> None:
        if getattr(why, "errno", None) in FULL:
            raise Stop("cannot write (%s): make room and start again in an empty folder" % why.strerror)
        self.missing.add(tuple(parts))
        self.tell.lost(b"/".join(parts), why)

    def content(self, entry: Entry) -> "Iterator[bytes | int]":
        """The pieces of a stored file; a number is a hole."""
        short: "dict[tuple[str, int, int], list[bytes]]" = {}
        for i, extent in enumerate(entry.extents):
            sector, offset, length = extent
            if sector is None:
                yield length
                continue
            if length < MIB // 8 and extent not in short:  # patches of many sectors alternate: read them in stored order
                coming = {x for x in entry.extents[i:i + 512] if x[0] is not None and x[2] < MIB // 8}
                short.clear()
                short.update((x, list(self.sectors.read(*x))) for x in sorted(coming))
            for data in short.get(extent) or self.sectors.read(sector, offset, length):
                self.tell.bytes(len(data))
                yield data

    def write(self, at: Folder, name: bytes, pieces: "Iterable[bytes | int]", size: int) -> None:
        fd, ends_in_hole = at.open(name, CREATE), False
        try:
            try:
                for data in pieces:
                    if isinstance(data, int):
                        os.lseek(fd, data, os.SEEK_CUR)
                        ends_in_hole = True
                        continue
                    while data:
                        data = data[os.write(fd, data):]
                        ends_in_hole = False
                if ends_in_hole:
                    os.ftruncate(fd, size)
            finally:
                os.close(fd)  # Windows deletes no file that is open
        except BaseException:
            at.unlink(name)  # half a file is not kept
            raise

    def make(self, at, name, entry):
        if entry.type == "f":
            self.write(at, name, self.content(entry), entry.size)
        elif entry.type == "l":
            at.symlink(name, entry.link)
        elif entry.type == "p":
            at.special(name, stat.S_IFIFO)
        else:
            check(len(need(entry.line, "r", list)) == 2, "a device has no number")
            numbers = [number(x, 0, 2**32 - 1) for x in entry.line["r"]]
            at.special(name, stat.S_IFCHR if entry.type == "c" else stat.S_IFBLK, *numbers)

    def is_database(self, entry: Entry) -> bool:
        sector, offset, length = (entry.extents or [(None, 0, 0)])[0]
        return bool(sector) and b"".join(self.sectors.read(sector, offset, min(length, 16))) == b"SQLite format 3\0"

    def is_index(self, at, name):
        """The index of an SQLite log: SQLite makes it anew, and one of another time only misleads."""
        fd = at.open(name, READ)
        try:
            head = os.read(fd, 4)
            return 3007000 in (int.from_bytes(head, "little"), int.from_bytes(head, "big"))
        finally:
            os.close(fd)

    def leave(self, parts):
        """Gives folders their mode and time once nothing more goes into them."""
        while self.dirs and parts[:len(self.dirs[-1][0])] != self.dirs[-1][0]:
            done, entry = self.dirs.pop()
            self.folders.discard(tuple(done))
            self.taken.pop(tuple(done), None)
            try:
                self.tell.attributes_unset += self.parent(done[:-1]).attributes(self.name(done), entry)
            except (OSError, Bad):
                self.tell.attributes_unset += 1

    def is_listed(self, parts: "list[bytes]") -> bool:
        """Whether a path is there under its very names, and not only under those of another entry."""
        for i in range(len(parts)):
            if tuple(parts[:i + 1]) in self.given and tuple(parts[:i + 1]) not in self.other:
                return False
            with contextlib.closing(self.walk(parts[:i])) as at:
                if self.name(parts[:i + 1]) not in map(os.fsencode, os.listdir(at.itself())):
                    return False
        return True

    def hard_link(self, link: "list[bytes]", parts: "list[bytes]", entry: Entry, doubt: bool) -> None:
        """Makes a further name. Where the disk makes none, or no more, it becomes a copy."""
        def make(name: bytes) -> None:
            try:
                at.link(source, first, name)
            except OSError as e:
                if e.errno in (errno.EEXIST, errno.ENOENT, *FULL):
                    raise
                self.copy(source, first, at, name, entry)
                self.copies += 1

        gone = Absent("its content, %s, is lost" % shown(b"/".join(link)))
        if not link or tuple(link) in self.missing or (doubt and not self.is_listed(link)):
            raise gone
        at, first, source = self.parent(parts[:-1]), self.name(link), None
        try:
            source, before = self.walk(link[:-1]), os.stat(at.itself())
            self.claim(at, parts, make)
        except FileNotFoundError:
            raise gone from None
        finally:
            if source is not None:
                source.close()
        self.tell_name(at, parts)
        try:
            os.utime(at.itself(), ns=(before.st_atime_ns, before.st_mtime_ns))
        except OSError:
            self.tell.attributes_unset += 1

    def copy(self, source: Folder, first: bytes, at: Folder, name: bytes, entry: Entry) -> None:
        info, entry = source.stat(first), copy.copy(entry)
        check(not stat.S_ISDIR(info.st_mode), "it is a further name of a folder: refused")
        if stat.S_ISREG(info.st_mode):
            fd = source.open(first, READ)
            try:
                self.write(at, name, content_of(fd, info.st_size), info.st_size)
            finally:
                os.close(fd)
        elif stat.S_ISLNK(info.st_mode):
            at.symlink(name, source.readlink(first))
            entry.type = "l"
        else:
            at.special(name, stat.S_IFMT(info.st_mode), os.major(info.st_rdev), os.minor(info.st_rdev))
        self.tell.attributes_unset += at.attributes(name, entry)

    def finish(self, doubt: bool) -> None:
        self.leave([None])
        links, self.links = self.links, []
        for link, parts, entry in links:
            try:
                self.hard_link(link, parts, entry, doubt)
            except (OSError, Bad) as e:
                self.lost(parts, e)

    def close(self) -> None:
        for folder in filter(None, (self.opened, self.root)):
            folder.close()

    def report(self, lines: "list[str]") -> bytes:
        """Writes a text for Notepad or TextEdit beside what was restored, and returns its name."""
        data = "".join(line + "\r\n" for line in lines).encode("utf-8-sig", "backslashreplace")
        return self.claim(self.root, [REPORT], lambda name: self.write(self.root, name, [data], len(data)))


# ---- telling, and main ------------------------------------------------------------------------------------------

class Tell:
    """All that is said, and what it means for the exit code."""

    def __init__(self, as_json):
        self.code, self.entries, self.read, self.attributes_unset, self.as_json = 0, 0, 0, 0, as_json
        self.lost_entries, self.warnings, self.started, self.spoke = [], [], time.monotonic(), time.monotonic()
        self.renamed_entries, self.long_entries = [], []
        self.listed = []  # the lines about single entries

    def say(self, text):
        print(text, file=sys.stderr if self.as_json else sys.stdout, flush=True)

    def warn(self, text):
        self.warnings.append(text)
        print("WARNING: " + text, file=sys.stderr, flush=True)

    def problem(self, error, text):
        self.code = max(self.code, error.code)
        self.warn(text)

    def lost(self, path, why):
        self.code = max(self.code, getattr(why, "code", 3))
        text = getattr(why, "strerror", None) or str(why)
        self.lost_entries.append({"path": as_text(path), "why": text})
        self.entry("LOST: %s: %s" % (shown(path), text))

    def renamed(self, path: "bytes", here: "bytes", why: str) -> None:
        self.code = max(self.code, 3)
        self.renamed_entries.append({"path": as_text(path), "as": as_text(here)})
        self.entry("RENAMED: %s is %s: %s" % (shown(path), shown(here), why))

    def torn(self, path: "bytes") -> None:
        self.code = max(self.code, 3)
        self.warn("%s changed during its backup, and may be corrupt: for an earlier version, try --checkpoint"
                  % shown(path))

    def long(self, here: "bytes") -> None:
        self.long_entries.append(as_text(here))
        self.entry("LONG: %s: it is back, but many programs open no path of 260 characters: move its folder higher up"
                   % shown(here))

    def entry(self, line: str) -> None:
        self.listed.append(line)
        print(line, file=sys.stderr, flush=True)

    def bytes(self, count):
        self.read += count
        if time.monotonic() - self.spoke > 10:
            self.spoke = time.monotonic()
            speed = self.read / MIB / (self.spoke - self.started)
            self.say("  … %d entries, %d MiB, %.0f MiB/s" % (self.entries, self.read // MIB, speed))


def typed_time(text: str) -> int:
    form = "%Y-%m-%dT%H:%M:%S" + ".%f" * ("." in text) + "%z"
    try:
        return round(datetime.strptime(re.sub(r"(\.\d{3})\d+", r"\1", text.upper().replace(" ", "T")), form).timestamp() * 1000)
    except ValueError:
        raise argparse.ArgumentTypeError("write it like 2026-03-01T17:59:00+01:00, or with Z for UTC") from None


def arguments(argv):
    p = argparse.ArgumentParser(description="Restores files from a Zoneward target. See README.md beside this file.")
    path = os.path.expanduser if WINDOWS else str  # its shells pass `~` on as it is
    p.add_argument("--target", type=path, required=True, action="append",
                   help="the target's folder (it holds zones/), or its disk. "
                   "Of further ones, each with its own --target, comes what is damaged or missing in the first")
    p.add_argument("--words", action="store_true", help="ask for the 24 words (or set ZONEWARD_WORDS)")
    p.add_argument("--words-file", type=path, help="read the 24 words from this file")
    p.add_argument("--key", type=path, help="your own owner-key.json; without words, its passphrase is asked for "
                   "(or set ZONEWARD_PASSPHRASE). Or the text of the kit's third sheet, which the words open")
    p.add_argument("--to", type=path, help="an empty or new folder for what is restored")
    p.add_argument("--list", action="store_true", help="show checkpoints and sources, restore nothing")
    when = p.add_mutually_exclusive_group()
    when.add_argument("--checkpoint", help="number or id; without it the newest, and the newest moments since")
    when.add_argument("--at", type=typed_time, help="a time such as 2026-03-01T17:59:00Z: that moment of a continuous "
                      "source, and the last backup before it of any other")
    p.add_argument("--source", help="path, DEVICE:PATH or id of the only source to restore")
    p.add_argument("--zone", action="append", help="which folder of zones/, if there are several; once for each target")
    p.add_argument("--no-side", action="store_true", help="leave out journals, and the backups that a device made alone")
    p.add_argument("--verify-only", action="store_true", help="read and check everything, write nothing")
    p.add_argument("--json", action="store_true", help="end with one JSON object on standard output")
    args = p.parse_args(argv)
    if not (args.to or args.list or args.verify_only):
        p.error("say where to restore with --to, or use --list or --verify-only")
    return args


def key_files(folder: str) -> "list[list[str]]":
    """Where the sealed key may lie: both files, then what was replaced, the newest first."""
    now = [os.path.join(folder, name) for name in ("owner-key.json", "owner-key.2.json")]
    on_webdav = versions(folder, r"owner-key(?:\.2)?\.json\.([0-9]{20})\.[0-9a-f]{64}")
    removed = versions(os.path.join(folder, "removed"), r"owner-key(?:\.2)?\.json\.([0-9a-f]{16})")
    return [[path for path in now if os.path.lexists(path)] + on_webdav, removed]


def find_owner(folder: str, words: "str | None", passphrase: "str | None") -> Owner:
    """The first key file that opens: each whole, then each with one bit turned."""
    door, tried, first, shown_keys = Door(words, passphrase), set(), None, set()
    for group in key_files(folder):
        for mend in (False, True):
            for path in group:
                try:
                    data = small_file(path)
                    if (data, mend) in tried:
                        continue
                    tried.add((data, mend))
                    shown_keys.update(re.findall(rb'"fingerprint": ?"([0-9a-f]{64})"', data))
                    return Owner(path, words, passphrase, door, mend)
                except (Bad, Stop, OSError) as e:
                    if first is None or getattr(e, "code", 0) > getattr(first, "code", 0):
                        first = e
    if first is None:
        raise Stop("there is no owner-key.json in %s: give your own copy, or the kit's third sheet, with --key" % folder)
    files = len({data for data, _ in tried})
    if getattr(first, "code", 0) == 12:
        raise Stop("none of the %d key files here opens with these %s. Compare the owner key fingerprint on the kit with "
                   "theirs (%s): another one there means another zone's folder, the same one a typing error, or damage: "
                   "then take another copy or the kit's third sheet with --key"
                   % (files, door.kind, ", ".join(sorted(k.decode() for k in shown_keys)) or "none can be read"), 12)
    raise first


def ask(what: str) -> str:
    if WINDOWS and not sys.stdin.isatty():  # getpass would wait for a console, also behind a pipe
        print("%s: " % what, end="", file=sys.stderr, flush=True)
        return typed_text(sys.stdin.buffer.readline()).rstrip("\r\n")
    return getpass.getpass("%s (not shown): " % what)


def open_owner(args, folder):
    words = passphrase = None
    if args.words_file:
        with open(args.words_file, "rb") as file:
            words = typed_text(file.read())
    elif args.words or not (args.key or "ZONEWARD_PASSPHRASE" in os.environ) or "ZONEWARD_WORDS" in os.environ:
        words = os.environ.get("ZONEWARD_WORDS") or ask("The 24 words")
    else:
        passphrase = os.environ.get("ZONEWARD_PASSPHRASE") or ask("The passphrase")
    return Owner(args.key, words, passphrase) if args.key else find_owner(folder, words, passphrase)


def zones_in(target: str) -> "list[str]":
    home = os.path.join(target, "zones")
    return sorted(z for z in (os.listdir(home) if os.path.isdir(home) else []) if re.fullmatch("[0-9a-f]{32}", z))


def target_near(folder: str, tell: Tell) -> str:
    """The target that is meant: the folder itself, one that it lies in (up to zones/<alias>/sectors), or one in it."""
    def targets(folders: "list[str]") -> "list[str]":
        return [f for f in folders if os.access(os.path.join(f, "zones"), os.R_OK) and zones_in(f)]

    if not os.path.isdir(folder) or zones_in(folder):
        return folder
    above = [os.path.abspath(os.path.join(folder, *[os.pardir] * up)) for up in (1, 2, 3)]
    found = targets(above)[:1] or targets([os.path.join(folder, name) for name in sorted(os.listdir(folder))])
    if len(found) > 1:
        raise Stop("%d targets lie in %s: choose by --target %s" % (len(found), folder, " | ".join(found)))
    for target in found:
        tell.say("the target is " + target)
    return found[0] if found else folder


def zone_folder(target, chosen, is_first):
    home, zones = os.path.join(target, "zones"), zones_in(target)
    if not os.path.isdir(target) and sys.platform != "linux":
        raise Stop("%s is no folder that this computer can read. If it offers to format or initialize the disk, CANCEL: "
                   "that erases the backups. The disk then needs Linux: see README.md, or the recovery kit" % target)
    if WINDOWS and len(os.path.abspath(home)) > 100:  # with the names in it, that may pass 260 characters
        home = long_path(home)
    if chosen and (is_first or len(zones) > 1):
        zones = [z for z in zones if z in chosen]
    if len(zones) != 1:
        raise Stop("%s holds %s: %s" % (home, "several zones" if zones else "no such zone",
                   "choose by --zone " + " | ".join(zones) if zones else "give the folder in which zones/ lies"))
    return os.path.join(home, zones[0]), zones[0]


def warn_of_alarms(state: State, voice: Voice, tell: Tell) -> None:
    """Warns if an alarm doubts the files of this time, as after ransomware (§6)."""
    causes = {"ruined": "files of %s look ruined", "unrestored": "%s may be an older copy"}
    at_ms = voice.readings[0][0][0] if voice.readings else 0
    for alarm in state.zone.get("alarms") or []:
        if need(alarm, "source", str) != voice.source:
            continue
        answer = alarm.get("answer") or {}
        if answer.get("verdict") == "signed":
            continue
        if answer.get("verdict") == "undone" and at_ms > need(answer, "at_ms", int):
            continue
        good = alarm.get("good")
        if good and at_ms <= need(good, "at_ms", int):
            continue
        cause = causes.get(need(need(alarm, "evidence", dict), "cause", str), "most of %s has changed at once")
        advice = "No earlier backup is left"
        if good:
            advice = "For the last good backup, restore again with --checkpoint %d" % need(good, "seq", int)
        tell.warn("an alarm was raised: %s. %s" % (cause % voice.shown, advice))


def choose_sources(args, state, timeline, layers, sectors, tell):
    """The sources of the checkpoint that have a catalog here, and the place of the only one that is wanted."""
    voices, top, known = [], None, []
    meant = [source for name, source in state.sources.items() if state.is_meant(name, args.source)]
    for task in state.chosen["tasks"]:
        source, wanted = state.sources.get(task["source"], {}), state.is_meant(task["source"], args.source)
        if "path" not in source:
            continue
        try:
            name, own = state.name(source), source_path(source).strip(b"/")
            paths = (source_path(other).strip(b"/") for other in meant)
            if not wanted and not any(is_in(own, path) or is_in(path, own) for path in paths):
                continue
            known += [shown(name)] * wanted
            rest = (task.get("stats") or {}).get("rest")
            if wanted and rest:
                tell.warn("this backup holds only a part of %s: it lacks %d of its files, with %d bytes"
                          % (shown(name), need(rest, "files", int), need(rest, "bytes", int)))
            chain = chain_of(task, layers)
            voice = Voice(source, name, task, chain, sectors, tell, *timeline.view(task["source"], chain, layers))
            voices.append(voice)
            if wanted:
                warn_of_alarms(state, voice, tell)
            if wanted and args.source is not None:
                top = voice.at
        except Bad as e:
            if wanted:
                tell.problem(e, "source %s: %s" % (source["path"], e))
    if not known:
        raise Stop("checkpoint %s holds no such source: look with --list" % state.chosen["seq"])
    if args.source is not None:
        if len(known) > 1:
            raise Stop("several devices have this path: choose by --source " + " | ".join(sorted(known)), 2)
        voices = [v for v in voices if top is not None and (is_in(v.at, top) or is_in(top, v.at))]
    return voices, top or b""


def mark_logs(voices: "list[Voice]") -> None:
    """A source may be the log of another. It fits only a database that was read with it, is no whole copy, and is not newer."""
    files = [v for v in voices if v.head and v.head.type == "f" and not v.head.path]
    for log in (v for v in files if v.at.endswith((b"-wal", b"-journal"))):
        for other in (v for v in files if v.at == log.at.rpartition(b"-")[0] and v.reads_with(log)):
            db, log.paired = other.head, True
            changed = db.line.get("ct")
            is_time = isinstance(changed, list) and all(isinstance(part, int) for part in changed)
            is_copy = not db.line.get("i") and is_time and db.line["mt"] > changed
            if is_copy or other.as_of != log.as_of or db.mtime_ns > log.head.mtime_ns:
                log.head.newer = db


def restore_group(voices, top, out, tell):
    for voice in voices:
        tell.say("source %s: %d layers" % (voice.shown, voice.layers))
    for voice, entry in one_tree(voices, top):
        tell.entries += 1
        # A share, a drive or a bucket may tell no time for a folder: it gets the backup's. A local folder's 1970 is real.
        if entry.type == "d" and entry.mtime_ns < 10**9 and not voice.root.startswith(b"/"):
            entry.mtime_ns = (voice.readings[0][0][0] * 10**6 if voice.readings else 0) or time.time_ns()
        try:
            if entry.newer and out.is_database(entry.newer):
                tell.warn("%s is left out: it is the log of another state of its database, and would damage it"
                          % shown(b"/".join(voice.base + [entry.path])))
                continue
            out.put(voice.base, entry, bool(voice.lost))
            if entry.line.get("w") == 1:
                tell.torn(b"/".join(filter(None, voice.base + [entry.path])))
        except (Bad, OSError) as e:
            out.lost(voice.base + entry.path.split(b"/") * bool(entry.path), e)
    out.finish(any(voice.lost for voice in voices))
    for voice in voices:
        if voice.lost:
            tell.warn("%s is incomplete or missing: add another --target. An older backup here may have all of it, as "
                      "with disks in turns: look with --list, and try --checkpoint with --source" % voice.shown)


def write_report(to: str, out: Output, tell: Tell) -> None:
    """Keeps the lines about single entries, of which a window shows only the last, and not in every alphabet."""
    try:
        name = out.report(tell.listed + ["WARNING: " + text for text in tell.warnings])
    except OSError as e:
        tell.warn("the list above could not be saved in %s: %s" % (to, e.strerror))
        return
    counts = len(tell.renamed_entries), len(tell.lost_entries), len(tell.long_entries)
    tell.say("%d renamed, %d lost, %d long paths: the list is in %s" % (*counts, os.path.join(to, name.decode())))


def run(args, tell):
    targets = [target_near(folder, tell) for folder in args.target]
    (folder, alias), *more = (zone_folder(target, args.zone, i == 0) for i, target in enumerate(targets))
    owner = open_owner(args, folder)
    tell.say("zone folder %s: the owner key is open" % alias)
    sectors, state = Sectors(folder, owner, [other for other, _ in more]), None
    for sector in system_sectors(sectors, tell):
        try:
            found = State(sector, args.checkpoint, sectors)
            check_roster(owner, found.zone, sector.signer)
            state = found
            break
        except Bad as e:
            tell.problem(e, "system sector %s: %s" % (sector.path, e))
    if state is None:
        for error in sectors.broken.values():
            tell.problem(error, str(error))
        raise Stop("no system data could be read here: try another target", max(tell.code, 1))
    sectors.zone = sector.zone
    records = [] if args.no_side else side_backups(state, sectors, tell)
    tell.say("zone %r, %d checkpoints" % (state.zone.get("name"), len(state.checkpoints)))
    timeline = Timeline(state, records, sectors, tell, args.at)
    for place in () if args.no_side or args.checkpoint else sectors.folders:
        timeline.read_journals(os.path.join(place, "journal"))
    if args.list:
        names = {i: shown(state.name(s)) for i, s in state.sources.items() if "path" in s}
        for seq, name, held in sorted(state.checkpoints):
            tell.say("checkpoint %d  %s  %s" % (seq, name, ", ".join(names.get(s, s) for s in held)))
        for source in timeline.bases:
            tell.say(timeline.covered(source))
        return {"zone": state.zone, "sources": [dict(s, name=names.get(i)) for i, s in state.sources.items()],
                "checkpoints": [{"seq": q, "id": i, "sources": s} for q, i, s in sorted(state.checkpoints)]}
    if state.chosen is None:
        raise Stop("there is no checkpoint %s here: look with --list" % (args.checkpoint or ""))
    if not args.checkpoint and args.at is None:
        fall_back(timeline, records, args.source)
    folds = [] if args.checkpoint else timeline.choose(args.source)
    layers, sectors.copies, sectors.known = state.layers_and_copies({alias, *(other for _, other in more)}, records, folds)
    sectors.copies.setdefault(sector.id, []).append(copy_id(sector.path))
    later = [c[0] for c in state.checkpoints if c[0] > state.chosen["seq"]]
    if args.at is None:
        tell.say("checkpoint %d, %s%s" % (state.chosen["seq"], state.chosen["id"],
                                          "; there are later ones: %s" % later if later else ""))
    if not args.verify_only:
        os.makedirs(args.to, mode=0o700, exist_ok=True)
        if os.listdir(args.to):
            raise Stop("%s is not empty: give a new folder" % args.to)
    out = Output(None if args.verify_only else args.to, sectors, tell)
    voices, top = choose_sources(args, state, timeline, layers, sectors, tell)
    mark_logs(voices)
    for group in groups(voices):
        restore_group(group, top, out, tell)
    if out.copies:
        tell.warn("%d further names of files became copies: this disk makes no hard links, or no more" % out.copies)
    if args.verify_only:
        verify_rest(sectors, tell)
    for error in {**sectors.wrong, **sectors.broken}.values():
        if error.code == Bad.code:
            tell.problem(error, str(error))
    if out.root and tell.listed and (out.for_windows or sys.platform != "linux"):
        write_report(args.to, out, tell)
    out.close()
    return {"zone": state.zone, "checkpoint": {"seq": state.chosen["seq"], "id": state.chosen["id"]}}


def verify_rest(sectors, tell):
    """Reads what the checkpoint did not need: every other segment of every sector in the folder."""
    for path in sectors.files():
        try:
            sector = sectors.open(path)
        except Bad:
            continue  # told by `run`
        try:
            check(sector.zone == sectors.zone, path + " is of another zone")
            sector.seek_table()
            for i in range(sector.n):
                if (path, i) not in SEEN:
                    tell.bytes(len(sector.segment(i)))
        except Bad as e:
            if path not in sectors.wrong:  # told by `run`
                tell.problem(e, str(e))


def main(argv=None):
    for stream in (sys.stdout, sys.stderr):
        if hasattr(stream, "reconfigure"):
            stream.reconfigure(errors="backslashreplace")
    args = arguments(argv)
    tell, result, VERIFY[0] = Tell(args.json), {}, args.verify_only
    for cache in (SEGMENTS, FRAMES, SEEN, MENDED):
        cache.clear()
    try:
        result = run(args, tell)
        for path in sorted(MENDED):
            tell.warn("%s is damaged, and was mended from its parity: the disk may be failing" % path)
            tell.code = max(tell.code, Bad.code * args.verify_only)
        if not args.list:
            tell.say("%s: %d entries, %d MiB read, %d lost, %d warnings, %d attributes not set" % (
                "verified" if args.verify_only else "restored to " + args.to, tell.entries, tell.read // MIB,
                len(tell.lost_entries), len(tell.warnings), tell.attributes_unset))
    except (Stop, Bad) as e:
        tell.code = e.code
        result["error"] = str(e)
        print("rescue: %s" % e, file=sys.stderr)
    except OSError as e:
        tell.code, result["error"] = 1, str(e)
        print("rescue: %s" % e, file=sys.stderr)
    except KeyboardInterrupt:
        return 130
    if args.json:
        result.update(exit=tell.code, entries=tell.entries, bytes=tell.read, lost=tell.lost_entries,
                      renamed=tell.renamed_entries, long=tell.long_entries, warnings=tell.warnings,
                      attributes_unset=tell.attributes_unset)
        print(json.dumps(result))
    return tell.code


if __name__ == "__main__":
    sys.exit(main())
