"""Seeded files of real kinds, and the ways in which ruin.py changes them. It touches only files that it has made."""

import io
import mailbox
import math
import os
import shutil
import sqlite3
import struct
import subprocess
import sys
import wave
import zipfile
from collections.abc import Callable
from contextlib import closing
from email.message import EmailMessage
from pathlib import Path
from random import Random

from PIL import Image

ENDINGS = [
    "jpg",
    "jpg",
    "jpg",
    "png",
    "pdf",
    "pdf",
    "docx",
    "zip",
    "txt",
    "txt",
    "md",
    "csv",
    "wav",
    "mp3",
    "flac",
    "sqlite",
    "",
]
WORDS = ["the", "roof", "garden", "tax", "letter", "school", "屋顶", "花园", "Grüße", "été", "2024", "17.50", "paid", "due"]


def call(*command: str | Path, cwd: Path | None = None, data: bytes = b"") -> bytes:
    done = subprocess.run(command, cwd=cwd, input=data, capture_output=True, check=False)
    assert done.returncode == 0, f"{command}: {done.stderr.decode()}"
    return done.stdout


def text(random: Random) -> bytes:
    return " ".join(random.choices(WORDS, k=int(10 ** random.uniform(1, 3.7)))).encode() + b"\n"


def content(random: Random, ending: str) -> bytes:
    out = io.BytesIO()
    if ending in ("jpg", "png", "pdf"):
        # One in twenty is larger than 1 MiB, so that the packer reads it in pieces.
        side = 1500 if random.random() < 0.05 else random.randrange(40, 300)
        Image.frombytes("RGB", (side, side), random.randbytes(3 * side * side)).save(out, ending.replace("jpg", "jpeg"))
    elif ending in ("docx", "zip"):
        with zipfile.ZipFile(out, "w", zipfile.ZIP_DEFLATED) as archive:
            archive.writestr("word/document.xml", b"<document>" + text(random) + b"</document>")
    elif ending == "wav":
        pitch = random.uniform(0.03, 0.3)
        with wave.open(out, "wb") as sound:
            sound.setparams((1, 2, 44100, 0, "NONE", ""))
            sound.writeframes(
                b"".join(
                    struct.pack("<h", int(9000 * math.sin(n * pitch))) for n in range(random.randrange(5000, 20000))
                )
            )
    elif ending == "mp3":
        return call("lame", "-", "-", data=content(random, "wav"))
    elif ending == "flac":
        return call("flac", "--stdout", "-", data=content(random, "wav"))
    elif ending == "sqlite":
        with closing(sqlite3.connect(":memory:")) as database:
            database.execute("create table notes as select ?", [text(random)])
            return database.serialize()
    else:
        return text(random)
    return out.getvalue()


def write(random: Random, path: Path) -> bytes:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content(random, path.suffix[1:]))
    return path.read_bytes()


def fill(random: Random, folder: Path, ending: str, count: int = 40) -> list[Path]:
    paths = [folder / f"{n}.{ending}" for n in range(count)]
    for path in paths:
        write(random, path)
    return paths


def in_place(random: Random, path: Path) -> None:
    path.write_bytes(random.randbytes(path.stat().st_size + 16))


def new_ending(random: Random, path: Path) -> None:
    in_place(random, path)
    path.rename(f"{path}.locked")


def random_name(random: Random, path: Path) -> None:
    path.with_name(random.randbytes(8).hex()).write_bytes(random.randbytes(path.stat().st_size // 16 * 16 + 272))
    path.unlink()


def first_4_kib(random: Random, path: Path) -> None:
    """Keeps the file's size and its time."""
    before = path.stat()
    with path.open("r+b") as file:
        file.write(random.randbytes(min(before.st_size, 4096)))
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


def behind_512_bytes(random: Random, path: Path) -> None:
    """Files that are too short to show that are encrypted from their start."""
    good = path.read_bytes()
    kept = good[:512] if len(good) > 1024 else b""
    path.write_bytes(kept + random.randbytes(len(good) - len(kept) + 334))
    path.rename(f"{path}.qepi")


def cut_to_nothing(_: Random, path: Path) -> None:
    path.write_bytes(b"")


# Everyday changes. Each fills a folder, and calls `backup` before and after its changes.
Backup = Callable[[], None]


def photos_are_tagged_and_sorted(random: Random, folder: Path, backup: Backup) -> None:
    fill(random, folder, "jpg")
    backup()
    call("exiftool", "-overwrite_original", "-keywords=holiday", "-DateTimeOriginal=2024:07:01 12:00:00", folder)
    backup()
    call("exiftool", "-Directory<DateTimeOriginal", "-d", f"{folder}/%Y/%m", folder)
    backup()


def git_checks_out_and_packs(random: Random, folder: Path, backup: Backup) -> None:
    git = ["git", "-C", str(folder), "-c", "user.name=test", "-c", "user.email=test@example.org"]
    call(*git, "init")
    for branch, count in (("one", 60), ("two", 30)):
        call(*git, "switch", "--orphan", branch)
        fill(random, folder, "py", count)
        fill(random, folder / branch, "png", 10)
        call(*git, "add", ".")
        call(*git, "commit", "-m", branch)
        backup()
    call(*git, "checkout", "one")
    backup()
    call(*git, "gc", "--prune=now")
    backup()


def programs_are_upgraded(_: Random, folder: Path, backup: Backup) -> None:
    for version in ("10.0.1", "11.3.0"):
        call(
            sys.executable,
            "-m",
            "pip",
            "install",
            "--upgrade",
            "--target",
            folder,
            "--only-binary",
            ":all:",
            "--python-version",
            "3.11",
            f"pillow=={version}",
        )
        backup()


def music_is_converted(random: Random, folder: Path, backup: Backup) -> None:
    songs = fill(random, folder, "wav")
    backup()
    call("flac", "--delete-input-file", *songs[:20])
    for song in songs[20:]:
        call("lame", song, f"{song}.mp3")
        song.unlink()
    backup()


def logs_rotate(random: Random, folder: Path, backup: Backup) -> None:
    rules = folder.parent / "rules"
    for way in ("create", "copytruncate", "create\ndelaycompress", "nocreate"):
        fill(random, folder, "log")
        backup()
        rules.write_text(f"{folder}/*.log {{\nrotate 2\ncompress\n{way}\n}}\n")
        call("logrotate", "--force", "--state", folder.parent / "rotated", rules)
        backup()


def files_were_always_encrypted(random: Random, folder: Path, backup: Backup) -> None:
    for _ in range(2):
        for old in folder.glob("*.enc"):
            old.unlink()
        for n in range(20):
            # Some programs keep the names, and some hide them.
            for name in (f"{n}.txt", f"{random.randbytes(8).hex()}.enc"):
                call(
                    "openssl",
                    "enc",
                    "-aes-256-cbc",
                    "-iter",
                    "1",
                    "-k",
                    "key",
                    "-out",
                    folder / name,
                    data=text(random),
                )
        backup()


def all_moves_to_a_new_disk(random: Random, folder: Path, backup: Backup) -> None:
    for ending in ("jpg", "txt", "docx"):
        fill(random, folder, ending, 15)
    for n in range(15):
        (folder / f"secret-{n}.pdf").write_bytes(random.randbytes(3000))
    backup()
    for option in ("-a", "-r"):
        old = folder.rename(folder.with_name("old-disk"))
        call("cp", option, old, folder)
        shutil.rmtree(old)
        backup()


def secrets_change(random: Random, folder: Path, backup: Backup) -> None:
    home = folder.parent
    call("age-keygen", "-o", home / "age-key")
    (home / "gnupg").mkdir(0o700)
    gpg = ["gpg", "--homedir", str(home / "gnupg"), "--batch", "--yes", "--passphrase", "key"]
    call(*gpg, "--quick-generate-key", "test@example.org", "future-default")
    keepass = "import pykeepass, sys; pykeepass.create_database(sys.argv[1], password='key')"
    for _ in range(2):
        for n in range(6):
            note = f"note {random.random():.9f}\n".encode() * 90
            call("age", "-e", "-i", home / "age-key", "-o", folder / f"{n}.txt.age", *["-a"] * (n % 2), data=note)
            call(*gpg, "-c", "-o", folder / f"{n}.txt.gpg", *["-a"] * (n % 2), data=note)
            call(*gpg, "-e", "-r", "test@example.org", "-o", folder / f"password-{n}.gpg", data=note)
            call("/usr/bin/python3", "-c", keepass, folder / f"{n}.kdbx")
            key = ["-newkey", "rsa:2048", "-nodes", "-keyout", str(folder / f"{n}.example.org.key")]
            call("openssl", "req", "-x509", *key, "-subj", "/CN=example.org", "-out", folder / f"{n}.example.org.crt")
        backup()
    call("gpgconf", "--homedir", home / "gnupg", "--kill", "all")


def repository(folder: Path) -> list[str]:
    git = ["git", "-C", str(folder)]
    call(*git, "init")
    call(*git, "config", "user.name", "test")
    call(*git, "config", "user.email", "test@example.org")
    return git


def git_crypt_locks(random: Random, folder: Path, backup: Backup) -> None:
    git = repository(folder)
    call(*git, "crypt", "init")
    (folder / ".gitattributes").write_text("secret/* filter=git-crypt diff=git-crypt\n")
    for ending in ("txt", "jpg"):
        fill(random, folder / "secret", ending, 15)
    call(*git, "add", ".")
    call(*git, "commit", "-m", "secrets")
    backup()
    call(*git, "crypt", "lock")
    backup()


def git_annex_drops(random: Random, folder: Path, backup: Backup) -> None:
    git = repository(folder)
    call(*git, "annex", "init")
    photos = fill(random, folder, "jpg")
    call(*git, "annex", "add", ".")
    call(*git, "annex", "unlock", *photos[:20])
    call(*git, "commit", "-m", "photos")
    backup()
    call(*git, "annex", "drop", "--force", ".")
    backup()


def media_get_other_containers(random: Random, folder: Path, backup: Backup) -> None:
    sound = content(random, "wav")
    containers = ["mpegts", "adts", "flv", "matroska", "caf", "mp3", "ac3"] * 2
    for formats in (["ipod"] * len(containers), containers):
        for n, container in enumerate(formats):
            call("ffmpeg", "-y", "-i", "-", "-f", container, folder / f"{n}.m4a", data=sound)
        backup()


def mail_arrives_and_is_read(random: Random, folder: Path, backup: Backup) -> None:
    box = mailbox.Maildir(folder / "Maildir")
    archive = mailbox.mbox(folder / "inbox.2024.mbox")
    for _ in range(2):
        for _ in range(20):
            mail = EmailMessage()
            mail.set_content(text(random).decode())
            mail.add_attachment(content(random, "jpg"), "image", "jpeg")
            box.add(mail)
            archive.add(mail)
        archive.flush()
        backup()
    for path in (folder / "Maildir/new").iterdir():
        path.rename(folder / f"Maildir/cur/{path.name}:2,S")
    backup()


def tables_are_compressed(random: Random, folder: Path, backup: Backup) -> None:
    commands = [
        "brotli -j",
        "brotli -j -S .packed",
        "bzip2",
        "compress -f",
        "lz4 -q --rm -m",
        "lz4 -q --rm -m -l",
        "lzip",
        "lzma -9",
        "lzop -U",
        "pigz -z",
        "xz --format=raw --lzma2 -S .raw",
        "zstd -q --rm",
    ]
    tables = [fill(random, folder / str(n), "csv", 8) + fill(random, folder / str(n), "jpg", 2) for n in range(len(commands))]
    backup()
    for command, paths in zip(commands, tables, strict=True):
        call(*command.split(), *paths)
    backup()


def archives_are_padded_and_signed(random: Random, folder: Path, backup: Backup) -> None:
    for ending in ("zip", "pdf", "png", "jpg", "sqlite"):
        fill(random, folder, ending, 8)
    call("gzip", *fill(random, folder, "txt", 8))
    backup()
    for n, path in enumerate(sorted(folder.iterdir())):
        with path.open("ab") as file:
            file.write(random.randbytes(256) if n % 2 else bytes(10240 - path.stat().st_size % 10240))
    backup()


EVERYDAY = [
    tables_are_compressed,
    archives_are_padded_and_signed,
    secrets_change,
    git_crypt_locks,
    git_annex_drops,
    media_get_other_containers,
    mail_arrives_and_is_read,
    photos_are_tagged_and_sorted,
    git_checks_out_and_packs,
    programs_are_upgraded,
    music_is_converted,
    logs_rotate,
    files_were_always_encrypted,
    all_moves_to_a_new_disk,
]
