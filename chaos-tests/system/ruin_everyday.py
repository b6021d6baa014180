"""Further everyday changes for ruin.py, by real programs. Each fills a folder, and calls `backup` before and after."""

import csv
import json
import os
import pickle
from pathlib import Path
from random import Random

from PIL import Image
from ruin_files import Backup, call, fill, text


def convert(path: Path, new: Path, *command: str | Path) -> None:
    """Runs a command that makes `new`, and deletes the original."""
    call(*command)
    assert new.exists(), command
    path.unlink()


def rows(random: Random) -> list[dict[str, object]]:
    count = int(10 ** random.uniform(0.5, 3.5))
    return [{"day": n, "meter": random.randrange(40), "value": round(random.uniform(0, 999), 2)} for n in range(count)]


def pdfs_are_optimised(random: Random, folder: Path, backup: Backup) -> None:
    paths = fill(random, folder, "pdf", 24)
    backup()
    for option in ("--linearize", "--object-streams=generate", "--rotate=90"):
        for path in paths:
            call("qpdf", "--warning-exit-0", option, "--replace-input", path)
        backup()


def pictures_are_optimised_and_converted(random: Random, folder: Path, backup: Backup) -> None:
    for n in range(32):
        side = random.randrange(60, 500)
        small = Image.frombytes("RGB", (12, 12), random.randbytes(3 * 12 * 12))
        small.resize((side, side), Image.Resampling.BICUBIC).save(folder / f"{n}.{('png', 'jpg')[n % 2]}")
    drawings = sorted(folder.glob("*.png"))
    photos = sorted(folder.glob("*.jpg"))
    backup()
    call("optipng", "-o1", *drawings)
    call("jpegoptim", "--all-progressive", "--force", *photos)
    backup()
    for path in drawings:
        convert(path, Path(f"{path}.webp"), "cwebp", path, "-o", f"{path}.webp")
    for path in photos:
        convert(path, Path(f"{path}.jxl"), "cjxl", path, f"{path}.jxl")
    backup()


def text_gets_other_encodings(random: Random, folder: Path, backup: Backup) -> None:
    paths = fill(random, folder, "txt")
    backup()
    for n, path in enumerate(paths):
        encoding = ("UTF-16", "UTF-16LE", "UTF-16BE", "UTF-32", "GB18030")[n % 5]
        path.write_bytes(call("iconv", "-f", "UTF-8", "-t", encoding, path))
    backup()


def programs_are_rebuilt(random: Random, folder: Path, backup: Backup) -> None:
    for n in range(10):
        functions = [f"int f{n}_{k}(int x) {{ return x * {random.randrange(999)} + {k}; }}\n" for k in range(9 * n + 1)]
        (folder / f"{n}.c").write_text("".join(functions))
    for options in (["-O0", "-g"], ["-O2", "-g", "-gz"], ["-O2", "-flto"]):
        for n in range(10):
            call("gcc", *options, "-fPIC", "-c", f"{n}.c", cwd=folder)
            call("ar", "rcs", f"lib{n}.a", f"{n}.o", cwd=folder)
            call("gcc", "-shared", "-o", f"lib{n}.so", f"{n}.o", cwd=folder)
        backup()
    call("strip", *folder.glob("*.so"))
    backup()


def old_files_are_archived(random: Random, folder: Path, backup: Backup) -> None:
    paths = fill(random, folder, "txt", 24) + fill(random, folder, "wav", 8) + fill(random, folder, "pdf", 8)
    backup()
    for path in paths[0::4]:
        call("7zr", "a", "-sdel", f"{path}.7z", path)
    for path in paths[1::4]:
        convert(path, Path(f"{path}.zpaq"), "zpaq", "add", f"{path}.zpaq", path)
    for path in paths[2::4]:
        call("lrzip", "--quiet", "--delete", path)
    for path in paths[3::4]:
        convert(path, Path(f"{path}.bz3"), "bzip3", "-e", path)
    backup()


def songs_are_tagged(random: Random, folder: Path, backup: Backup) -> None:
    sounds = fill(random, folder, "wav", 10)
    call("oggenc", *sounds)
    mp3s = fill(random, folder, "mp3", 10)
    flacs = fill(random, folder, "flac", 10)
    backup()
    for title in ("Rain", "Rain on the roof (live)"):
        for sound in sounds:
            call("vorbiscomment", "-w", "-t", f"TITLE={title}", sound.with_suffix(".ogg"))
        call("id3v2", "--song", title, *mp3s)
        call("metaflac", f"--set-tag=TITLE={title}", *flacs)
        backup()


def tables_become_databases(random: Random, folder: Path, backup: Backup) -> None:
    for n in range(12):
        (folder / f"{n}.json").write_text(json.dumps(rows(random)))
        with (folder / f"{n}.csv").open("w") as file:
            writer = csv.DictWriter(file, ["day", "meter", "value"])
            writer.writeheader()
            writer.writerows(rows(random))
    backup()
    for path in sorted(folder.glob("*.csv")):
        convert(path, Path(f"{path}.db"), "sqlite3", f"{path}.db", f".import --csv {path} readings")
    for path in sorted(folder.glob("*.json")):
        Path(f"{path}.pickle").write_bytes(pickle.dumps(json.loads(path.read_text())))
        path.unlink()
    backup()
    for path in folder.glob("*.db"):
        call("sqlite3", path, "delete from readings where day % 3 = 0; create index meters on readings(meter); vacuum")
    backup()


def disk_images_are_converted(random: Random, folder: Path, backup: Backup) -> None:
    content = folder.parent / "content"
    images = [folder / f"{n}.img" for n in range(8)]
    for image in images:
        for ending in ("txt", "docx", "wav"):
            fill(random, content, ending, 5)
        call("mke2fs", "-q", "-d", content, image, "2M")
    backup()
    for image in images:
        convert(image, Path(f"{image}.qcow2"), "qemu-img", "convert", "-O", "qcow2", image, f"{image}.qcow2")
    backup()
    for image in images:
        call("qemu-img", "convert", "-c", "-O", "qcow2", f"{image}.qcow2", folder / "smaller")
        (folder / "smaller").rename(f"{image}.qcow2")
    backup()


def old_versions_become_deltas(random: Random, folder: Path, backup: Backup) -> None:
    first = folder / "thesis.tex"
    first.write_bytes(b"".join(text(random) for _ in range(9)))
    paths = [folder / f"thesis-{n}.tex" for n in range(16)]
    for path in paths:
        path.write_bytes(text(random) + first.read_bytes() + text(random))
    backup()
    for path in paths[:8]:
        convert(path, Path(f"{path}.vcdiff"), "xdelta3", "-e", "-s", first, path, f"{path}.vcdiff")
    for path in paths[8:]:
        convert(path, Path(f"{path}.bsdiff"), "bsdiff", first, path, f"{path}.bsdiff")
    backup()


def other_backups_are_pruned(random: Random, folder: Path, backup: Backup) -> None:
    content = folder.parent / "content"
    env = ["env", "RESTIC_PASSWORD=key", "BORG_PASSPHRASE=key", f"HOME={folder.parent}", f"PATH={os.defpath}"]
    restic = [*env, "restic", "--no-cache", "--repo", str(folder / "restic")]
    call(*restic, "init")
    call(*env, "borg", "init", "--encryption", "repokey", folder / "borg")
    for day in range(4):
        fill(random, content, "txt", 20)
        call(*restic, "backup", content)
        call(*env, "borg", "create", f"{folder / 'borg'}::{day}", content)
        if day >= 2:
            call(*restic, "forget", "--keep-last", "2", "--prune")
            call(*env, "borg", "prune", "--keep-last", "2", folder / "borg")
            call(*env, "borg", "compact", folder / "borg")
        backup()


EVERYDAY = [
    pdfs_are_optimised,
    pictures_are_optimised_and_converted,
    text_gets_other_encodings,
    programs_are_rebuilt,
    old_files_are_archived,
    songs_are_tagged,
    tables_become_databases,
    disk_images_are_converted,
    old_versions_become_deltas,
    other_backups_are_pruned,
]
