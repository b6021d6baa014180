"""Finding photos by eye. These steps compare the pixels on the screen with those of the stored photo."""

import base64
import io
import re
import subprocess
from pathlib import Path

import looks
from browser import Browser
from photos import encoded, landscape, with_thumbnail
from PIL import Image, ImageChops, ImageOps, ImageStat
from waiting import wait
from zone import Zone

RIGHT_ARROW = "\ue014"


def is_shown(browser: Browser, selector: str, photo: Image.Image) -> bool:
    """Compares the square in the middle of an element, without its upper quarter, where a tile has its label."""
    box = browser.run(
        "const e = document.querySelector(arguments[0]); e?.scrollIntoView({block: 'nearest'});"
        "return e?.naturalWidth && e.getBoundingClientRect()",
        selector,
    )
    if not box:
        return False
    screen = Image.open(io.BytesIO(base64.b64decode(browser.call("/screenshot")))).convert("RGB")
    shown = screen.crop((box["left"], box["top"], box["right"], box["bottom"]))
    if "#viewer" in selector:
        shown = ImageOps.fit(shown, photo.size)
    squares = [ImageOps.fit(one, (32, 32)).crop((1, 8, 31, 31)) for one in (shown, photo)]
    return max(ImageStat.Stat(ImageChops.difference(*squares)).mean) < 6


def see_photo(browser: Browser, selector: str, photo: Image.Image) -> None:
    wait(f"the photo in {selector}", lambda: is_shown(browser, selector, photo))


def first_tile_ends(browser: Browser) -> float:
    """The pixels from the top of the page to the lower edge of its first picture. A phone's screen has about 800."""
    script = "return document.querySelector('.tiles a > *')?.getBoundingClientRect().bottom + scrollY"
    return float(wait("a tile", lambda: browser.run(script)))


def of_iphone(photo: Image.Image, file: Path) -> None:
    """Writes an upright photo as an iPhone does: on its side, with the turn both in a property and in the Exif data."""
    exif = Image.Exif()
    exif[0x112] = 6
    lying = file.with_suffix(".jpg")
    lying.write_bytes(encoded(photo.rotate(90, expand=True), exif=exif))
    subprocess.run(["heif-enc", "-t", "320", "-o", file, lying], check=True, capture_output=True)
    lying.unlink()
    # Older encoders write no turn. It takes the place of a property that nothing needs.
    if b"irot" not in file.read_bytes():
        file.write_bytes(file.read_bytes().replace(b"pixi\0", b"irot\3"))


def film(frame: Image.Image, file: Path, unused_len: int) -> None:
    """Writes an upright film as a phone does: on its side, and with its index at the end, behind so many more bytes."""
    plain = file.with_suffix(".mp4")
    ffmpeg = ["ffmpeg", "-v", "error", "-i"]
    lying = encoded(frame.rotate(-90, expand=True))
    subprocess.run([*ffmpeg, "-", "-pix_fmt", "yuv420p", plain], input=lying, check=True)
    subprocess.run([*ffmpeg, plain, "-c", "copy", "-metadata:s:v", "rotate=90", "-f", "mov", file], check=True)
    plain.unlink()
    stored = file.read_bytes()
    index = stored.rindex(b"moov") - 4
    file.write_bytes(stored[:index] + (unused_len + 8).to_bytes(4) + b"free" + b"\1" * unused_len + stored[index:])


def swipe(browser: Browser, start: int, end: int) -> None:
    browser.cdp("Input.dispatchTouchEvent", type="touchStart", touchPoints=[{"x": start, "y": 400}])
    browser.cdp("Input.dispatchTouchEvent", type="touchMove", touchPoints=[{"x": end, "y": 410}])
    browser.cdp("Input.dispatchTouchEvent", type="touchEnd", touchPoints=[])


def test_a_deleted_photo_is_found_by_its_look_on_a_phone(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    photos = [with_thumbnail(encoded(landscape(n)), encoded(landscape(n, 160))) for n in range(130)]
    files = [zone.write(f"Photos/IMG_{n:04}.JPG", photo) for n, photo in enumerate(photos)]
    nas.run("backup", files[0].parent)
    files[0].write_bytes(encoded(landscape(500)))
    for n in (2, 120):
        files[n].unlink()
    nas.run("backup")
    browser.resize(360)
    nas.sign_in(browser, f"files?at={files[0].parent}")
    assert first_tile_ends(browser) <= 400
    see_photo(browser, ".tiles img", landscape(500))
    assert not is_shown(browser, ".tiles img", landscape(0))
    browser.press("Earlier")
    see_photo(browser, ".tiles img", landscape(0))
    browser.press("Newest")
    browser.press("Show deleted files")
    browser.press("Show other files too")
    see_photo(browser, ".tiles li:has(strong) img", landscape(2))

    # The next page joins the grid, and the viewer passes its border.
    browser.press("IMG_0099.JPG")
    wait("the next page", lambda: len(browser.texts(".tiles li")) == 130)
    browser.keys(RIGHT_ARROW)
    see_photo(browser, "#viewer .whole", landscape(100))
    assert not looks.axe(browser) and not looks.overflow(browser)
    browser.press("Close")

    browser.press("Only deleted files")
    browser.see("only files that were deleted")
    assert [name.strip() for name in browser.texts(".tiles a")] == ["IMG_0002.JPG", "IMG_0120.JPG"]
    browser.press("IMG_0002.JPG")
    for start, end, number in ((300, 60, 120), (60, 300, 2), (300, 60, 120)):
        swipe(browser, start, end)
        see_photo(browser, "#viewer .whole", landscape(number))
    browser.press("Restore options")
    browser.press("Restore in place")
    wait("the photo", lambda: files[120].exists() and files[120].read_bytes() == photos[120])
    browser.open(f"{nas.url}files?at={files[0].parent}&deleted=only")
    browser.click(".tiles input")
    browser.press("Restore selected")
    browser.see("IMG_0002.JPG")
    assert "on=1" in browser.url()
    assert not any(b"JFIF\0" in file.read_bytes() for file in nas.home.rglob("*") if file.is_file())


def test_each_format_has_its_picture_and_a_bad_one_its_reason(zone: Zone, browser: Browser) -> None:
    forms = ["JPEG", "PNG", "GIF", "WEBP", "PDF"]
    for number, form in enumerate(forms):
        zone.write(f"Photos/a.{form}", encoded(landscape(number), form, progressive=True))
    folder = zone.files / "Photos"
    plain = zone.write("plain.png", encoded(landscape(len(forms)), "PNG"))
    subprocess.run(["heif-enc", "-t", "320", "-o", folder / "a.HEIC", plain], check=True, capture_output=True)
    zone.write("Photos/torn.pdf", "%PDF-1.4 and no more")
    nas = zone.init()
    nas.run("backup", folder)
    # As the hardened service, which cannot become another user, and then with all rights.
    for launcher in (("setpriv", "--bounding-set=-setuid,-setgid"), ()):
        nas.launcher = launcher
        nas.up()
        nas.sign_in(browser, f"files?at={folder}")
        for number, form in enumerate(forms[:-1] if launcher else [*forms, "HEIC"]):
            see_photo(browser, f'.tiles img[src*="a.{form}"]', landscape(number))
        if launcher:
            nas.stop()
    for name, number in (("a.PDF", 4), ("a.HEIC", 5)):
        browser.open(f"{nas.url}files/preview?of={folder}/{name}")
        see_photo(browser, "main img", landscape(number))
    browser.open(f"{nas.url}files?at={folder}")
    has_sign = "return document.querySelector('img[src*=torn]').naturalWidth"
    wait("a sign in the place of the picture", lambda: browser.run(has_sign))
    browser.press("torn.pdf")
    browser.see("cannot be shown", "#viewer")
    browser.press("Restore options")
    browser.see("it exited with code")

    nas.stop()
    nas.environment["PATH"] = str(zone.logs)
    nas.up()
    browser.open(f"{nas.url}files?at={folder}")
    browser.see("require these packages on this node: heif-thumbnailer, poppler-utils")
    assert len(browser.texts(".tiles .icon")) == 3
    browser.open(f"{nas.url}files/preview?of={folder}/a.PDF")
    browser.see(re.compile(r"[Pp]dftoppm \(package poppler-utils\) is not installed"))


def test_upright_photos_and_long_films_of_a_phone_stand_upright(zone: Zone, browser: Browser) -> None:
    folder = zone.write("Camera/IMG_0001.JPG", encoded(landscape(0))).parent
    photo = ImageOps.fit(landscape(1), (360, 480))
    frame = ImageOps.fit(landscape(2), (360, 480))
    of_iphone(photo, folder / "IMG_0002.HEIC")
    film(frame, folder / "IMG_0003.MOV", 130 << 20)
    nas = zone.init()
    nas.run("backup", folder)
    nas.up()
    nas.sign_in(browser)
    for name, picture in (("IMG_0002.HEIC", photo), ("IMG_0003.MOV", frame)):
        browser.open(f"{nas.url}files?at={folder}&view=grid")
        see_photo(browser, f'.tiles img[src*="{name}"]', picture)
        browser.press(name)
        see_photo(browser, "#viewer .whole", picture)
