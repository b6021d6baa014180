"""The three sources, and their changes in each night. Making a night twice gives the same files."""

import hashlib
import os
import random
import shutil
from pathlib import Path

PER_FOLDER = 100
PHOTOS_A_NIGHT = 32


class Data:
    def __init__(self, work: Path, scale: float) -> None:
        self.notes = work / "source/notes"
        self.photos = work / "source/photos"
        self.films = work / "films"
        self.folder_count = max(10, round(30_000 * scale))
        self.film_count = max(4, round(8000 * scale))
        # With less, a prune would end before it can be killed.
        self.photo_len = max(1 << 20, round((4 << 20) * scale))

    def films_after(self, night: int) -> range:
        first = night * max(1, self.film_count // 4000)
        return range(first, first + self.film_count)

    def folders_after(self, night: int) -> range:
        first = night * max(1, self.folder_count // 150)
        return range(first, first + self.folder_count)

    def folder(self, number: int) -> str:
        """Neighbouring numbers lie far apart, so a night's changes touch the whole tree."""
        return f"{self.notes}/share {number % 30:02}/year {number // 30 % 20:02}/letters of day {number:05}"

    def write_notes(self, folder: int, count: int, night: int) -> None:
        os.makedirs(self.folder(folder), exist_ok=True)
        parent = os.open(self.folder(folder), os.O_DIRECTORY)
        for number in range(folder * PER_FOLDER, folder * PER_FOLDER + count):
            name = f"note_{number:08}_{number * 2654435761 % 2**24:06x}.txt"
            digest = hashlib.blake2s(b"%d %d" % (number, night)).hexdigest()
            file = os.open(name, os.O_CREAT | os.O_WRONLY, 0o644, dir_fd=parent)
            os.write(file, digest[:48].encode())
            os.utime(file, ns=(0, 12 * 10**17 + int(digest[48:], 16) % (5 * 10**17)))
            os.close(file)
        os.close(parent)

    def create(self) -> None:
        self.photos.mkdir(exist_ok=True)
        for folder in sorted(self.folders_after(0), key=self.folder):
            self.write_notes(folder, PER_FOLDER, 0)

    def change(self, night: int) -> None:
        before = self.folders_after(night - 1)
        after = self.folders_after(night)
        for folder in range(before.start, after.start):
            if os.path.exists(self.folder(folder)):
                shutil.rmtree(self.folder(folder))
        for folder in range(before.stop, after.stop):
            self.write_notes(folder, PER_FOLDER, night)
        dice = random.Random(night)
        for folder in dice.sample(after, len(after) // 10):
            self.write_notes(folder, 1, night)
        for photo in range(PHOTOS_A_NIGHT):
            (self.photos / f"{night:02}-{photo:02}").write_bytes(dice.randbytes(self.photo_len))
            if photo % 2:
                (self.photos / f"{night - 1:02}-{photo:02}").unlink(missing_ok=True)
