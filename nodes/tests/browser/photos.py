"""Made-up photos of hills, each with colours of its own."""

import colorsys
import io
import math
import random
import struct

from PIL import Image, ImageDraw


def landscape(seed: int, width: int = 480) -> Image.Image:
    dice = random.Random(seed)
    hue = seed * 0.381966
    height = width * 3 // 4

    def colour(turn: float, light: float) -> tuple[int, ...]:
        return tuple(round(255 * part) for part in colorsys.hls_to_rgb((hue + turn) % 1, light, 0.5))

    photo = Image.new("RGB", (width, height))
    draw = ImageDraw.Draw(photo)
    for y in range(height):
        draw.line((0, y, width, y), colour(0.15 * y / height, 0.6 + 0.38 * y / height))
    draw.circle((width * dice.uniform(0.25, 0.75), height * dice.uniform(0.2, 0.4)), width / 15, "#fff6dc")
    for row in range(3):
        phase = dice.uniform(0, 6)
        pace = dice.uniform(4, 11) / width
        ridge = [(x, height * (0.55 + 0.14 * row + 0.07 * math.sin(phase + pace * x))) for x in range(width + 1)]
        draw.polygon([*ridge, (width, height), (0, height)], colour(-0.05, 0.45 - 0.13 * row))
    return photo


def encoded(photo: Image.Image, form: str = "JPEG", **options: object) -> bytes:
    file = io.BytesIO()
    photo.save(file, form, **options)
    return file.getvalue()


def with_thumbnail(jpeg: bytes, thumbnail: bytes) -> bytes:
    """Adds Exif data as a camera does."""
    first = struct.pack("<HHHIII", 1, 0x112, 3, 1, 1, 26)
    second = struct.pack("<HHHIIHHIII", 2, 0x201, 4, 1, 56, 0x202, 4, 1, len(thumbnail), 0)
    exif = b"Exif\0\0II*\0\x08\0\0\0" + first + second + thumbnail
    return jpeg[:2] + b"\xff\xe1" + struct.pack(">H", len(exif) + 2) + exif + jpeg[2:]
