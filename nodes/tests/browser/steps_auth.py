"""The way into the console: links, cookies, the lock, proxies and TLS."""

import hashlib
import math
import shutil
import ssl
import subprocess
from pathlib import Path

import looks
from browser import ENTER, SPACE, Browser
from servers import fetch, free_port, serve
from steps_files import folder_page, with_server
from stopwatch import within
from waiting import wait
from zone import Device, Zone

PASSWORD = "cobalt meadow"
MENU = ["Files", "Activity", "Setup", "Recovery", "Overview"]


def set_password(browser: Browser) -> None:
    browser.fill("New password", PASSWORD)
    browser.fill("Enter it again", PASSWORD)
    browser.press("Set the password")
    browser.see("Password saved")


def unlock(browser: Browser) -> None:
    browser.see("home is locked", "h1")
    browser.fill("Password or code", PASSWORD)
    browser.press("Unlock")


def walk_the_menu(browser: Browser, base: str) -> None:
    """Each page is there with its style, and has asked nothing outside `base`."""
    for entry in MENU:
        browser.press(entry, "nav")
        browser.arrive(base + ("" if entry == "Overview" else entry.lower()))
        assert browser.run("return performance.getEntriesByType('navigation')[0].responseStatus") == 200, entry
        assert browser.run("return getComputedStyle(document.querySelector('main')).display") == "grid"
        asked = browser.run("return performance.getEntriesByType('resource').map((entry) => entry.name)")
        assert asked and all(url.startswith(base) for url in asked), asked


def listening(device: Device) -> set[str]:
    """The TCP addresses on which a daemon listens."""
    assert device.daemon
    rows = subprocess.run(["ss", "-Hltnp"], capture_output=True, text=True, check=True).stdout.splitlines()
    return {row.split()[3] for row in rows if f"pid={device.daemon.process.pid}," in row}


def test_04_the_link_opens_in_chinese_and_only_once(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    link = nas.run("ui")["link"]
    browser.prefer("zh-CN")
    browser.open(link)
    browser.press("登录", "main")
    browser.see("概览", "nav")
    within(4, 1, "the link leads to a Chinese page")
    assert looks.english(browser) == []
    browser.press("设置", "nav")
    browser.see("请选择要备份的内容", "h1")
    assert looks.english(browser) == []
    browser.open(nas.url + "nowhere")
    browser.see("没有这个地址的页面")
    assert looks.english(browser) == []
    browser.forget_cookies()
    browser.open(link)
    browser.see("已经用过")
    within(4, 1, "the link is refused the second time")
    browser.press("English")
    browser.see("already used")


def test_after_signing_in_one_is_on_the_page_that_was_asked_for(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    browser.open(nas.url + "sources/new?at=%2F")
    browser.fill("Code", "0000-0000-0000")
    browser.press("Sign in", "main")
    browser.see("does not recognise this code")
    browser.fill("Code", nas.run("ui")["code"].lower())
    browser.press("Sign in", "main")
    browser.arrive(nas.url + "sources/new?at=%2F")
    assert browser.run("return document.cookie") == ""


def test_two_devices_on_one_host_keep_their_own_sign_ins(zone: Zone, browser: Browser) -> None:
    devices = [zone.start(), zone.add("laptop")]
    for device in devices:
        device.sign_in(browser)
    for device in devices:
        browser.open(device.url + "browsers")
        browser.see("Only this browser is signed in")


def test_a_form_from_another_port_is_refused(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    nas.sign_in(browser)
    fields = "".join(f'<input name="{name}" value="{PASSWORD}">' for name in ("password", "again"))
    page = f'<form method="post" action="{nas.url}browsers">{fields}<button>Send</button></form>'
    browser.open(serve(zone.stack, lambda _: ({"content-type": "text/html"}, page.encode())))
    browser.press("Send")
    browser.see("ZW-3020")
    assert not nas.api("browsers")["password"]


def test_a_cookie_opens_nothing_of_the_api_and_a_token_no_page(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    nas.sign_in(browser)
    assert browser.run("return fetch('api/v1/zone').then((answer) => answer.status)") == 401
    browser.forget_cookies()
    script = "return fetch('setup', {headers: arguments[0]}).then((answer) => answer.url)"
    assert "/login" in browser.run(script, {"Authorization": f"Bearer {nas.token}", "Accept": "text/html"})


def test_all_works_without_script(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    with browser.without_script():
        nas.sign_in(browser, "browsers")
        assert browser.run("return document.documentElement.dataset.script") is None
        set_password(browser)
        browser.press("Lock now")
        unlock(browser)
        browser.arrive(nas.url)
        walk_the_menu(browser, nas.url)
        browser.open(nas.url + "browsers")
        browser.press("Sign out")
        browser.see("Sign in to home")
    assert nas.api("browsers")["items"] == []


def test_39_the_keyboard_alone_signs_in_and_sets_a_password(zone: Zone, browser: Browser) -> None:
    nas = zone.start()
    browser.resize(320)
    browser.open(nas.url + "browsers")
    wait("the focus in the field", lambda: browser.focused() == "Code")
    browser.keys(nas.run("ui")["code"] + ENTER)
    browser.arrive(nas.url + "browsers")
    browser.tab_to("Skip to content")
    browser.keys(ENTER)
    for label, keys in (("New password", PASSWORD), ("Enter it again", PASSWORD + ENTER)):
        browser.tab_to(label)
        browser.keys(keys)
    browser.see("Password saved")
    assert list(looks.faults(browser)) == []


def test_39_the_keyboard_alone_adds_a_target_and_restores(zone: Zone, browser: Browser) -> None:
    def reach(words: str, keys: str = ENTER) -> None:
        browser.tab_to(words)
        browser.keys(keys)

    nas, file = zone.start(target=False), zone.write("Documents/letter.txt", "Dear Bo")
    browser.resize(320)
    nas.sign_in(browser, "setup")
    reach("Add a target")
    browser.arrive("targets/new")
    reach("Address or code", str(zone.folder / "disk") + ENTER)
    browser.see("Test and add")
    reach("Use this folder anyway", SPACE)
    reach("Test and add")
    browser.see("was added", "h1")
    nas.run("backup", file.parent)
    browser.open(nas.url + folder_page(file.parent))
    browser.see(file.name, "table")
    reach(file.name, SPACE)
    reach("Restore selected")
    to = Path(browser.value("New folder"))
    reach("Start the restore")
    browser.see("Your files were restored")
    assert (to / file.name).read_text() == "Dear Bo"


def test_38_the_lock_hides_a_restore_that_goes_on(zone: Zone, browser: Browser) -> None:
    zone.first.environment["ZONEWARD_TEST_LOCK_DAY_MS"] = str(96 * 20_000)
    nas, line = with_server(zone)
    film, to = zone.write("films/summer.mkv", 96 << 20), zone.folder / "back"
    nas.run("backup", film.parent)
    line.quick = 0
    restore = "restores/" + nas.api("restores", {"checkpoint": "latest", "to": str(to)})["id"]
    nas.sign_in(browser, "browsers")
    set_password(browser)
    browser.open(nas.url + restore)
    browser.see("You can close this page")
    # The page is busy and looks all the time, and yet it locks.
    browser.see("home is locked", "h1")
    assert "films" not in browser.run("return document.documentElement.outerHTML")
    assert nas.api(restore)["ended"] is None
    line.quick = math.inf
    wait("the end of the restore", lambda: nas.api(restore)["ended"])
    assert (to / film.relative_to("/")).read_bytes() == film.read_bytes()
    unlock(browser)
    browser.arrive(nas.url + restore)
    within(38, 1, "unlocking leads back")
    browser.press("Activity", "nav")
    browser.see("A browser was locked")
    assert browser.text().count("A browser signed in") == 2


def test_the_checks_of_pages_find_planted_faults(zone: Zone, browser: Browser) -> None:
    page = """<!doctype html><html lang="zh-CN"><meta charset="utf-8"><title>页</title><main><h1>标题 Forgotten</h1>
        <p translate="no">Name</p><p>3 GiB</p>
        <p class="told" translate="no">无法读取 /a/my files：权限不足（系统错误 13）</p>
        <p class="told" translate="no">请输入 zoneward node confirm</p>
        <p class="told" translate="no">原因：it is empty</p><p class="told" lang="en">not found</p>
        <p class="told" translate="no"><span lang="en">Is a directory (os error 21)</span></p>
        <input><p style="width: 350px">宽</p>
        <p style="width: 11em; white-space: nowrap; overflow: hidden">一二三四五六七八九十</p>
        <style>@media (prefers-color-scheme: dark) { h1 { color: #eee } }</style></main>"""
    browser.open(serve(zone.stack, lambda _: ({"content-type": "text/html"}, page.encode())))
    faults = list(looks.faults(browser))
    planted = ["标题 Forgotten", "原因：it is empty", "not found", "Is a directory (os error 21)"]
    assert [fault for fault in faults if fault.startswith("English")] == [f"English: {text!r}" for text in planted]
    for start in ("390 px, light: label", "1280 px, dark: color-contrast", "320 px: too", "1280 px, longer texts: too"):
        assert any(fault.startswith(start) for fault in faults), (start, faults)
    assert not any(fault.startswith(("390 px: too", "1280 px, light: color")) for fault in faults), faults


def test_the_console_in_use_costs_less_than_10_mib(zone: Zone, browser: Browser) -> None:
    for n in range(5000):
        zone.write(f"Documents/{n % 50}/{n}.txt", str(n))
    zone.init().run("backup", zone.files / "Documents")
    nas = zone.first
    nas.up()

    def own_kib() -> int:
        """Without the program's code, which the kernel can drop."""
        assert nas.daemon
        return int(Path(f"/proc/{nas.daemon.process.pid}/status").read_text().split("RssAnon:")[1].split()[0])

    nas.api("zone")
    before = own_kib()
    nas.sign_in(browser, "browsers")
    set_password(browser)
    browser.press("Lock now")
    unlock(browser)
    browser.arrive(nas.url)
    for _ in range(3):
        walk_the_menu(browser, nas.url)
    browser.open(nas.url + "files?q=4999")
    browser.see("4999.txt", "table")
    print(f"the daemon's own memory: {before} KiB, and {own_kib()} KiB with the console in use")
    assert own_kib() - before < 10 << 10


def start_nginx(zone: Zone, nas: Device) -> str:
    """Serves the console below /good/, with TLS and under a name."""
    folder, port = zone.folder / "nginx", free_port()
    folder.mkdir()
    chain, key = certificate(folder)
    temporary = "".join(
        f"{kind}_temp_path {folder}/{kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    )
    (folder / "conf").write_text(f"""
        daemon off; master_process off; error_log stderr; pid {folder}/pid; events {{}}
        http {{ access_log off; {temporary} server {{
            listen 127.0.0.1:{port} ssl; ssl_certificate {chain}; ssl_certificate_key {key};
            location /good/ {{ proxy_pass {nas.url}; proxy_http_version 1.1; proxy_set_header Host $host; }}
            location / {{ return 404; }}
        }} }}""")
    nginx = zone.stack.enter_context(
        subprocess.Popen([shutil.which("nginx") or "/usr/sbin/nginx", "-c", folder / "conf"])
    )
    zone.stack.callback(nginx.kill)
    wait("nginx", (folder / "pid").exists)
    return f"https://backup.test:{port}/good/"


def certificate(folder: Path) -> tuple[Path, Path]:
    chain, key = folder / "chain.pem", folder / "key.pem"
    make = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=backup.test"
    subprocess.run([*make.split(), "-keyout", key, "-out", chain], capture_output=True, check=True)
    return chain, key


def test_behind_nginx_under_a_sub_path(zone: Zone, browser: Browser) -> None:
    nas = zone.start("--host", "backup.test")
    base = start_nginx(zone, nas)
    browser.open(base + "browsers")
    browser.fill("Code", nas.run("ui")["code"])
    browser.press("Sign in", "main")
    browser.see("Only this browser is signed in")
    sign_in_elsewhere(nas)
    browser.see("2 browsers are signed in")
    browser.press("Sign out", "tbody tr:first-child")
    browser.see("Only this browser is signed in")
    walk_the_menu(browser, base)
    # The language that is chosen on a deep page holds for all.
    browser.open(base + "sources/new")
    browser.press("中文")
    browser.press("概览", "nav")
    browser.arrive(base)
    browser.see("概览", "nav")
    cookies = {cookie["name"] == "zoneward-lang": cookie for cookie in browser.cookies()}
    assert [cookie["path"] for cookie in cookies.values()] == ["/good", "/good"] and cookies[False]["secure"]
    assert browser.run("return fetch('metrics').then((answer) => answer.status)") == 401


def sign_in_elsewhere(device: Device) -> None:
    form = f"secret={device.run('ui')['code']}".encode()
    assert fetch(device.url + "login", {"Sec-Fetch-Site": "same-origin"}, "POST", form).status == 303


def shown_certificate(port: int) -> bytes:
    return ssl.PEM_cert_to_DER_cert(ssl.get_server_certificate(("127.0.0.1", port)))


def test_nothing_listens_beyond_loopback_unless_asked(zone: Zone, browser: Browser) -> None:
    nas, port = zone.start(), free_port()
    assert listening(nas) == {f"127.0.0.1:{nas.port}"}
    assert nas.run("ui", "--phone", codes=(1,))["code"] == "ZW-3022"
    nas.stop()
    nas.up("--tls", f"0.0.0.0:{port}", "--host", "nas.test")
    assert listening(nas) == {f"127.0.0.1:{nas.port}", f"0.0.0.0:{port}"}
    told = nas.run("ui", "--phone")
    assert told["fingerprint"] == hashlib.sha256(shown_certificate(port)).hexdigest()
    browser.open(told["link"])
    browser.press("Sign in", "main")
    browser.arrive(f"https://nas.test:{port}/")
    assert [cookie["secure"] for cookie in browser.cookies()] == [True]
    browser.open(told["url"] + "browsers")
    sign_in_elsewhere(nas)
    browser.see("2 browsers are signed in")
    nas.stop()
    nas.up("--tls", f"127.0.0.1:{port}")
    assert nas.run("ui", "--phone")["fingerprint"] == told["fingerprint"]


def test_a_given_certificate_is_served_and_follows_its_files(zone: Zone, browser: Browser) -> None:
    (chain, key), port = certificate(zone.folder), free_port()
    nas = zone.start("--tls", f"127.0.0.1:{port}", "--tls-cert", chain, "--tls-key", key)
    for _ in range(2):
        assert shown_certificate(port) == ssl.PEM_cert_to_DER_cert(chain.read_text())
        certificate(zone.folder)
    told = nas.run("ui", "--phone")
    assert told["fingerprint"] is None
    browser.open(told["link"])
    browser.see("Sign in to home")


def test_a_wipe_leaves_nothing_of_the_console(zone: Zone, browser: Browser) -> None:
    nas, laptop = zone.start(), zone.add("laptop")
    laptop.stop()
    laptop.up("--tls", "127.0.0.1:0")
    laptop.sign_in(browser, "browsers")
    assert len(list(laptop.home.glob("secrets/console*"))) == 3
    nas.run("node", "standby", "laptop")
    nas.run("node", "wipe", "laptop", "--confirm", "laptop")
    assert laptop.daemon and laptop.daemon.end()["left"] == []
    assert list(laptop.home.iterdir()) == []
