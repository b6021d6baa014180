"""Applications and mirrors, without a terminal."""

import secrets
import shlex
import subprocess
from pathlib import Path

from browser import Browser
from waiting import wait
from zone import Device, Zone


def output(*words: str) -> str:
    return subprocess.run(words, text=True, capture_output=True, check=False).stdout.strip()


def test_a_compose_application_is_ticked_and_yesterdays_table_comes_back(zone: Zone, browser: Browser) -> None:
    name = f"zwshop{secrets.token_hex(4)}"
    script = Path(__file__).with_name("shop.sh")
    zone.stack.callback(output, str(script), "down", name)
    subprocess.run([script, "up", name], cwd=zone.files, check=True, capture_output=True)

    def sql(database: str, text: str) -> str:
        return wait(text, lambda: output("docker", "exec", f"{name}-db", "psql", "-XAt", database, "-c", text))

    sql("postgres", "create database shop")
    sql("shop", "create table orders as select 'teapot' as thing; create table buyers as select 'Ann' as name")
    nas = zone.start()
    nas.sign_in(browser, "sources/new")
    browser.press("Find applications")
    browser.press("Protect selected")
    browser.see("Select at least one")
    browser.tick(f"docker://{name}")
    browser.tick(f"postgres://{name}-db")
    browser.press("Protect selected")
    browser.see("Back up now")
    nas.run("backup")
    sql("shop", "update orders set thing = 'mistake'")
    nas.run("backup", f"postgres://{name}-db")

    browser.press("Setup")
    browser.see(f"docker://{name}", "#sources")
    browser.press(f"postgres://{name}-db")
    browser.see("One database name per line")
    assert "marked as caches" not in browser.text()
    source = browser.url()
    for verdict in ("Restored public.orders to the new database shop_old", "failed"):
        browser.open(source if verdict == "failed" else f"{nas.url}files?at=postgres://{name}-db")
        browser.press("Restore a table")
        browser.click(".choices li:last-child a")
        browser.choose("Table", "public.orders")
        browser.fill("Name of the new database", "shop_old")
        browser.press("Restore the data")
        browser.see(verdict, "h1")
    assert [sql(one, "select thing from orders") for one in ("shop_old", "shop")] == ["teapot", "mistake"]
    assert sql("shop_old", "select count(*) from pg_tables where schemaname = 'public'") == "1"

    browser.press("Choose again")
    browser.press("Start a test instance")
    browser.see("is running", "h1")
    client = shlex.split(browser.text(".command code").removeprefix("sudo "))
    assert output(*client, "-XAt", "shop", "-c", "select thing from orders") == "teapot"
    browser.press("Stop and remove the instance")
    browser.see("was removed", "h1")
    assert not Path(client[-1]).exists()
    browser.open(source)
    browser.press("Run a drill now")
    browser.see("passed its drill", "h1")
    browser.press("Activity")
    browser.see("Restored public.orders")


def test_a_mirror_is_added_switched_taken_over_and_rejoined(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    attic = zone.add("attic")
    zone.add("desk")
    wait("three votes", lambda: all(node["voter"] for node in nas.api("nodes")["items"]))
    first = zone.write("shop/orders", "one")
    second = zone.files / "mirror/orders"
    nas.run("backup", first.parent)

    def open_mirrors(device: Device, link: str = "Switch, take over or add") -> None:
        device.sign_in(browser, "setup")
        browser.click("tbody a", within="#sources")
        browser.press(link)

    open_mirrors(attic, "Keep a mirror")
    browser.press("Add this mirror")
    browser.see("is not an empty folder")
    browser.press("Show the mirrors")
    browser.fill("A new or empty folder", str(second.parent))
    browser.press("Add this mirror")
    browser.press("Show the mirrors")
    browser.see("Up to date")
    browser.press("Prepare the takeover")
    browser.see("a takeover would lose its latest changes")

    first.write_text("one, two")
    open_mirrors(nas)
    browser.press("Switch to attic")
    browser.see("mirror is live on attic", "h1")
    assert second.read_text() == "one, two"

    attic.kill()
    second.write_text("one, two, and one that no backup has")
    wait("the loss", lambda: not all(node["up"] for node in nas.api("nodes")["items"]))
    browser.press("Show the mirrors")
    browser.press("Prepare the takeover")
    browser.see("The takeover has not started yet")
    assert nas.api("sources")["items"][0]["devices"] == ["attic"]
    browser.press("Take over now")
    browser.see("shop is live on this node", "h1")

    attic.up()
    wait("the news", lambda: attic.run("mirror", "ls")["mirrors"][1]["state"] == "apart")
    open_mirrors(attic)
    browser.press("Compare the folders")
    browser.see("Changed on this node: 1 file")
    browser.press("Move them aside")
    browser.see("is a mirror again", "h1")
    assert second.read_text() == "one, two" and Path(browser.text(".paths")).read_text().endswith("no backup has")
