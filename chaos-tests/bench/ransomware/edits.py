"""Ordinary changes by real programs. Each fills a folder, calls `backup`, and changes the files."""

import gzip
import shutil
import sqlite3
import subprocess
import sys
import zipfile
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from random import Random

from corpus import call, half_of, unpacked
from PIL import Image

Backup = Callable[[], None]
Change = Callable[[Path, Backup], None]

# Those of which the archive has two versions are used.
DEBIAN = """apache2-bin bind9-libs chromium-common ffmpeg firefox-esr ghostscript git git-man imagemagick-6-common
    libc6 libc6-dev libgs10 libnss3 libperl5.36 libpython3.11-stdlib libreoffice-common libreoffice-java-common libssl3
    libtomcat10-java libxml2 locales mariadb-server openjdk-17-jre-headless openssl perl-doc php8.2-common
    postgresql-15 postgresql-doc-15 samba-libs systemd thunderbird tzdata vim-runtime wordpress xserver-xorg-core"""
PYPI = {
    "babel": ("2.14.0", "2.15.0"),
    "botocore": ("1.34.100", "1.34.130"),
    "certifi": ("2024.2.2", "2024.7.4"),
    "django": ("5.0.6", "5.1"),
    "jupyterlab": ("4.2.0", "4.2.5"),
    "matplotlib": ("3.8.4", "3.9.0"),
    "numpy": ("1.26.3", "1.26.4"),
    "pillow": ("10.3.0", "10.4.0"),
    "pytz": ("2023.3", "2024.1"),
    "scikit-learn": ("1.4.2", "1.5.0"),
    "scipy": ("1.13.0", "1.13.1"),
    "sphinx": ("7.2.6", "7.3.7"),
}


def wheel(cache: Path, name: str, version: str) -> Path:
    folder = cache / "pypi" / f"{name}-{version}"
    if not folder.exists():
        call(
            sys.executable,
            "-m",
            "pip",
            "install",
            "--no-deps",
            "--only-binary=:all:",
            "-t",
            folder,
            f"{name}=={version}",
        )
    return folder


def upgrade(versions: list[Path], folder: Path, backup: Backup) -> None:
    shutil.copytree(versions[0], folder, symlinks=True, dirs_exist_ok=True)
    backup()
    call("find", folder, "-mindepth", "1", "-delete")
    shutil.copytree(versions[1], folder, symlinks=True, dirs_exist_ok=True)


def upgrades(cache: Path, half: str) -> Iterator[tuple[str, Change]]:
    for name in DEBIAN.split():
        listed = call("apt-cache", "madison", name).decode().splitlines()
        versions = list(dict.fromkeys(line.split("|")[1].strip() for line in listed))
        if half_of(name) == half and len(versions) > 1:
            yield (
                f"{name} (Debian)",
                partial(
                    upgrade, [unpacked(cache, f"{name}={it}") for it in versions[1::-1]]
                ),
            )
    for name, pair in PYPI.items():
        if half_of(name) == half:
            yield (
                f"{name} (PyPI)",
                partial(upgrade, [wheel(cache, name, version) for version in pair]),
            )


def tag(option: str, path: Path) -> None:
    # It refuses some files, which then stay as they are.
    subprocess.run(
        ["exiftool", "-m", "-overwrite_original", option, path],
        capture_output=True,
        check=False,
    )


def crop(path: Path) -> None:
    with Image.open(path) as picture:
        picture.crop((0, 0, max(1, picture.width - 1), picture.height)).save(
            path, picture.format
        )


def edit_member(path: Path) -> None:
    if not zipfile.is_zipfile(path):
        return
    with zipfile.ZipFile(path) as old:
        members = [(info, old.read(info)) for info in old.infolist()]
    with zipfile.ZipFile(path, "w") as new:
        for number, (info, content) in enumerate(members):
            new.writestr(info, content + b" a word" * (number == len(members) // 2))


def edit_gzip(path: Path) -> None:
    path.write_bytes(
        gzip.compress(
            b"A new first line\n" + gzip.decompress(path.read_bytes()), mtime=0
        )
    )


def edit_text(path: Path) -> None:
    content = path.read_bytes()
    path.write_bytes(
        content[: len(content) // 2]
        + "Grüße, 屋顶\n".encode()
        + content[len(content) // 2 :]
    )


def retitle(path: Path) -> None:
    new = path.with_name(f"new{path.suffix}")
    command = [
        "ffmpeg",
        "-i",
        str(path),
        "-c",
        "copy",
        "-metadata",
        "title=Holiday",
        str(new),
    ]
    if (
        subprocess.run(command, input=b"", capture_output=True, check=False).returncode
        == 0
    ):
        new.rename(path)
    new.unlink(missing_ok=True)


def strip(path: Path) -> None:
    subprocess.run(
        ["objcopy", "--remove-section=.comment", path], capture_output=True, check=False
    )


def of_corpus(
    corpus: Path,
    formats: str,
    edit: Callable[[Path], None],
    folder: Path,
    backup: Backup,
) -> None:
    for name in formats.split():
        for path in sorted(corpus.glob(f"{name}/*"))[:60]:
            shutil.copy(path, folder)
    backup()
    for path in sorted(folder.iterdir()):
        edit(path)


def databases_get_blobs(folder: Path, backup: Backup) -> None:
    random = Random(1)
    for number in range(120):
        with closing(
            sqlite3.connect(folder / f"{number}.db", isolation_level=None)
        ) as database:
            database.execute(f"pragma journal_mode={('wal', 'delete')[number % 2]}")
            database.execute("create table notes(content)")
            database.executemany(
                "insert into notes values(?)",
                [[f"note {n} " * 9] for n in range(number * 3)],
            )
            database.execute("delete from notes where rowid > ?", [number])
    backup()
    for path in folder.iterdir():
        with closing(sqlite3.connect(path, isolation_level=None)) as database:
            blobs = [
                [random.randbytes(random.choice([200, 1000, 5000]))]
                for _ in range(random.randrange(1, 6))
            ]
            database.executemany("insert into notes values(?)", blobs)


def songs_get_covers(corpus: Path, folder: Path, backup: Backup) -> None:
    covers = sorted(corpus.glob("jpg/*"), key=lambda path: path.stat().st_size)[5:]
    for song, cover in zip(sorted(corpus.glob("ogg/*"))[:40], covers, strict=False):
        call(
            "ffmpeg",
            "-i",
            song,
            "-vn",
            "-metadata_header_padding",
            "99999",
            folder / f"{song.stem}.flac",
        )
        call("metaflac", f"--import-picture-from={cover}", folder / f"{song.stem}.flac")
    backup()
    for song, cover in zip(sorted(folder.iterdir()), covers[1:], strict=False):
        call("metaflac", "--remove", "--block-type=PICTURE", song)
        call("metaflac", f"--import-picture-from={cover}", song)


def edits(corpus: Path) -> Iterator[tuple[str, Change]]:
    by_program: list[tuple[str, str, Callable[[Path], None]]] = [
        ("keywords are added", "jpg png pdf gif", partial(tag, "-keywords=holiday")),
        ("photos are rotated by their tag", "jpg", partial(tag, "-Orientation#=6")),
        ("pictures are cropped", "jpg png gif", crop),
        (
            "a member of an archive is edited",
            "odt ott ots otp otg zip jar",
            edit_member,
        ),
        ("compressed text is edited", "gz", edit_gzip),
        ("text is edited", "txt html xml py js json css svg h po", edit_text),
        ("songs get titles", "ogg wav mp3", retitle),
        ("programs are stripped", "so a o", strip),
    ]
    for name, formats, edit in by_program:
        yield name, partial(of_corpus, corpus, formats, edit)
    yield "databases get blobs", databases_get_blobs
    yield "songs get other covers", partial(songs_get_covers, corpus)
