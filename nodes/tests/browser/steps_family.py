"""People with their own sign-in, and getting a file back in one step."""

import io
import os
import zipfile
from urllib.parse import quote

from browser import ENTER, Browser
from photos import encoded, landscape
from waiting import wait
from zone import Zone

PASSWORD = "cobalt meadow ferry"


def photo() -> bytes:
    return encoded(landscape(1, 800), "PNG")


def test_a_members_deleted_photo_comes_back_on_her_laptop_from_a_phone(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    laptop, lake = zone.add("laptop"), zone.write("Photos/lake.png", photo())
    nas.run("backup", zone.write("Taxes/lake house.txt", "private").parent)
    laptop.run("backup", lake.parent)
    lake.unlink()
    laptop.run("backup", lake.parent, "--allow-empty")
    laptop.sign_in(browser, "setup")
    browser.press("laptop", "#devices")
    browser.press("Allow")
    browser.see("can restore files in place on this node")

    nas.sign_in(browser, "setup")
    browser.press("User accounts")
    browser.press("Add a person")
    browser.fill("Name", "Ann")
    browser.tick("Photos on laptop")
    for password in ("password1234", PASSWORD):
        browser.fill("New password", password)
        browser.fill("Enter it again", password + ENTER)
        browser.see("Saved" if password == PASSWORD else "too easy to guess")

    browser.forget_cookies()
    browser.resize(320)
    browser.open(nas.url)
    browser.fill("Your name", "ann")
    browser.fill("Password or code", PASSWORD + ENTER)
    browser.see("Photos on laptop", "#sources")
    assert browser.texts("header nav a") == ["Overview", "Files", "My account"]
    browser.fill("q", "lake" + ENTER)
    browser.see("1 name matches")
    browser.press("Restore options")
    browser.press("Preview")
    wait("the photo", lambda: browser.run("return document.querySelector('main img')?.naturalWidth") == 800)
    assert browser.run("return document.querySelector('main img').getBoundingClientRect().height") > 100
    assert browser.run("return document.documentElement.scrollWidth") <= 320
    browser.tab_to("Restore in place")
    browser.keys(ENTER)
    browser.see("Your files were restored")
    assert lake.read_bytes() == photo()
    browser.press("My account")
    browser.press("Sign out")
    browser.see("Sign in to home")

    nas.sign_in(browser, "deeds")
    browser.see(f"Ann: Restoring to the original location\n{lake}")


def test_a_preview_runs_nothing_and_a_folder_comes_as_an_archive(zone: Zone, browser: Browser) -> None:
    nas, page = zone.start(), "</pre><h1>Stored</h1><script>document.title = 'it ran'</script>"
    file, picture = zone.write("Site/<b>页面.html", page), zone.write("Site/more/lake.png", photo())
    nas.run("backup", file.parent)
    nas.sign_in(browser, f"files?at={quote(str(file.parent))}")
    browser.press("Download folder as ZIP")
    with zipfile.ZipFile(io.BytesIO(browser.downloaded("Site.zip"))) as archive:
        found = {name: archive.read(name) for name in archive.namelist() if not name.endswith("/")}
    assert "<b>页面.html → Site/_b_页面.html" in found.pop("Site-left-out.txt").decode()
    assert found == {"Site/_b_页面.html": page.encode(), "Site/more/lake.png": photo()}
    browser.press("<b>页面.html")
    browser.press("Preview")
    browser.see(page, "pre")
    assert browser.texts("h1") == ["<b>页面.html"] and "it ran" not in browser.run("return document.title")
    assert not browser.complaints()
    browser.open(f"{nas.url}files/picture?of={quote(str(picture))}")
    assert browser.run("return window.origin") == "null"
    # The policy also keeps Chromium from styling its own frame around a picture.
    assert all("inline style" in line for line in browser.complaints())


def test_a_large_folder_comes_in_parts(zone: Zone, browser: Browser) -> None:
    nas, film = zone.start(), zone.write("Videos/film.mkv", "")
    os.truncate(film, 3 << 30)
    zone.write("Videos/a.txt", "first")
    zone.write("Videos/more/z.txt", "last")
    nas.run("backup", film.parent)
    nas.sign_in(browser, f"files?at={quote(str(film.parent))}")
    browser.press("Download folder as ZIP")
    browser.see("Videos is split into 3 parts")
    browser.tab_to("Part 3")
    browser.keys(ENTER)
    with zipfile.ZipFile(io.BytesIO(browser.downloaded("Videos-part-3.zip"))) as archive:
        assert archive.namelist() == ["Videos/", "Videos/more/", "Videos/more/z.txt"]
    browser.press("10 GiB")
    browser.see("Download Videos as ZIP")
