//! People with their own sign-in: what each role may do, and what a member never sees.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::os::unix::fs::{lchown, symlink};
use std::path::Path;

use serde_json::Value;

use super::console::{cookie_of, led_to, says};
use super::getting_back::unpacked;
use super::{Answer, Daemon};
use crate::support::{LIMIT, files_below};

const PASSWORD: &str = "cobalt+meadow+ferry";

/// The routes of those who are no owners, written apart from the program's table. All others need an owner.
const OF_ANYBODY: [&str; 3] = ["GET /assets/{name}", "GET /login", "POST /login"];
const OF_SIGNED_IN: [&str; 6] =
    ["GET /account", "POST /account", "POST /account/out", "GET /language", "GET /live", "POST /live"];
const OF_MEMBERS: [&str; 17] = [
    "GET /files",
    "GET /files/archive",
    "GET /files/content",
    "GET /files/parts",
    "GET /files/picture",
    "GET /files/preview",
    "GET /files/thumbnail",
    "GET /files/versions",
    "GET /restores/new",
    "GET /restores/{id}",
    "GET /sources/{id}/alarm",
    "GET /sources/{id}/alarm/archive",
    "GET /sources/{id}/history",
    "GET /sources/{id}/moments",
    "POST /restores/back",
    "POST /restores/{id}/retry",
    "POST /restores/{id}/stop",
];

impl Daemon {
    pub(super) fn source_id(&self, path: &str) -> String {
        let all = self.get(&self.token(&["admin"]), "/api/v1/sources").ok(200);
        all["items"].as_array().unwrap().iter().find(|s| s["path"] == path).unwrap()["id"].as_str().unwrap().into()
    }

    fn try_person(&self, owner: &str, name: &str, more: &str) -> Answer {
        self.form(owner, "/people/new", &format!("name={name}&password={PASSWORD}&again={PASSWORD}&{more}"))
    }

    /// Adds a person, and returns the address of their page.
    pub(super) fn person(&self, owner: &str, name: &str, more: &str) -> String {
        let made = self.try_person(owner, name, more);
        assert_eq!(made.status, 303, "{}", String::from_utf8_lossy(&made.body));
        led_to(&made).1.trim_start_matches('.').replace("?saved", "")
    }

    fn enter_as(&self, name: &str, password: &str) -> Answer {
        self.form("", "/login", &format!("name={name}&secret={password}"))
    }

    pub(super) fn cookie_of(&self, name: &str) -> String {
        cookie_of(&self.enter_as(name, PASSWORD))
    }

    /// The lines of the live stream that carry an event.
    fn live(&self, cookie: &str) -> impl Iterator<Item = String> + use<> {
        let mut stream = TcpStream::connect(self.api).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        write!(stream, "GET /live HTTP/1.1\r\nHost: localhost\r\nAccept: text/html\r\nCookie: {cookie}\r\n\r\n")
            .unwrap();
        BufReader::new(stream).lines().map(Result::unwrap).filter(|line| line.starts_with("data:"))
    }

    /// Starts the daemon again, with every password 31 days older.
    fn a_month_later(self) -> Self {
        let file = self.home().join("secrets/console.json");
        let mut all: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
        for person in all["people"].as_array_mut().unwrap() {
            person["password_ms"] = (person["password_ms"].as_u64().unwrap() - 31 * 86_400_000).into();
        }
        self.again_after(|| fs::write(&file, all.to_string()).unwrap(), &[]).0
    }
}

/// Each route that a handler of the console has.
fn routes() -> BTreeSet<String> {
    let of_line = |line: &str| {
        let (method, path) = line.strip_prefix("#[")?.strip_suffix("\")]")?.split_once("(\"/")?;
        Some(format!("{} /{path}", method.to_uppercase()))
    };
    let files = files_below(&Path::new(env!("CARGO_MANIFEST_DIR")).join("console/src"));
    files
        .iter()
        .flat_map(|file| fs::read_to_string(file).unwrap().lines().filter_map(of_line).collect::<Vec<_>>())
        .collect()
}

#[test]
fn every_route_is_tried_in_every_role() {
    let d = Daemon::new();
    let link = d.cookie();
    for (name, more) in [
        ("owner", "role=owner"),
        ("member", "role=member"),
        ("viewer", "role=viewer"),
        ("expired", "role=owner&days=30"),
    ] {
        d.person(&link, name, more);
    }
    let (d, routes) = (d.a_month_later(), routes());
    assert!(routes.len() > 60 && OF_MEMBERS.iter().chain(&OF_SIGNED_IN).all(|route| routes.contains(*route)));
    let api = d.get(&d.token(&["admin"]), "/api/v1/openapi.json").ok(200);
    for who in ["stranger", "expired", "viewer", "member", "owner", "link"] {
        let sign_in = || match who {
            "stranger" => String::new(),
            "link" => d.cookie(),
            name => d.cookie_of(name),
        };
        let mut cookie = sign_in();
        for route in routes.iter().map(String::as_str) {
            let expected = match who {
                _ if OF_ANYBODY.contains(&route) => "served",
                "stranger" => "login",
                _ if OF_SIGNED_IN.contains(&route) => "served",
                "expired" => "account",
                "viewer" | "member" if route == "GET /" => "served",
                "member" if OF_MEMBERS.contains(&route) => "served",
                "viewer" | "member" => "refused",
                _ => "served",
            };
            let (method, path) = route.split_once(' ').unwrap();
            let path = path.replace("{id}", "0").replace("{name}", "0");
            let answer = match method {
                "GET" if path == "/live" => {
                    let first = if expected == "served" { "data: look" } else { "data: out" };
                    assert_eq!(d.live(&cookie).next().unwrap(), first, "{who}");
                    continue;
                }
                "GET" => d.page(&cookie, &path),
                _ => d.form(&cookie, &path, ""),
            };
            let found = match led_to(&answer) {
                (303, to) if to.ends_with("/account") => "account",
                (303, to) if to.contains("/login?") || (route == "GET /" && to == "./login") => "login",
                (403, _) if says(&answer, "ZW-3025") => "refused",
                _ => "served",
            };
            assert_eq!(found, expected, "{who}: {route} answered {}", answer.status);
            if expected == "refused" && path.len() > 1 {
                // The router reads an escaped letter as the letter.
                let spelled = format!("{}%{:x}", &path[..path.len() - 1], path.as_bytes()[path.len() - 1]);
                let answer = if method == "GET" { d.page(&cookie, &spelled) } else { d.form(&cookie, &spelled, "") };
                assert!(says(&answer, "ZW-3025") || says(&answer, "no page at this address"), "{who}: {spelled}");
            }
            if ["/account/out", "/browsers/lock"].contains(&path.as_str()) {
                cookie = sign_in();
            }
        }
        for (path, item) in api["paths"].as_object().unwrap().iter().filter(|(path, _)| path.starts_with("/api/")) {
            // Too many failures of one address are answered with 429.
            for (method, _) in
                item.as_object().unwrap().iter().filter(|(_, op)| who == "member" && !op["security"].is_null())
            {
                let answer = d.send(&method.to_uppercase(), &path.replace("{id}", "0"), &[("Cookie", &cookie)], None);
                assert!([401, 429].contains(&answer.status), "{method} {path}");
            }
        }
    }
}

#[test]
fn a_member_sees_and_gets_back_only_their_own_files() {
    let d = Daemon::new();
    let [all, ann, bo] = ["all", "all/ann", "all/hidden-bo"].map(|name| d.source(name));
    for file in
        [format!("{bo}/letter-private.txt"), format!("{all}/letter-private.txt"), format!("{bo}/letter-private-gone")]
    {
        fs::write(file, "GIF89a undisclosed").unwrap();
    }
    fs::write(format!("{ann}/letter.txt"), "Dear Bo").unwrap();
    d.ok(&["backup", &all, &ann, &bo]);
    fs::remove_file(format!("{bo}/letter-private-gone"))
        .and_then(|()| fs::remove_file(format!("{ann}/letter.txt")))
        .unwrap();
    d.ok(&["backup"]);
    let (owner, [all_id, ann_id]) = (d.cookie(), [&all, &ann].map(|path| d.source_id(path)));
    let her_page = d.person(&owner, "Ann", &format!("role=member&source={ann_id}"));
    d.person(&owner, "Gran", &format!("role=viewer&source={all_id}"));
    assert!(says(&d.try_person(&owner, "Bo", &format!("role=member&source={all_id}")), "would also see"));
    let (hers, viewer) = (d.cookie_of("ann"), d.cookie_of("Gran"));
    let (restore, _) = d.put_back(&owner, &format!("{bo}/letter-private-gone"), 1);

    // The owner asks first, so that each answer is kept.
    let top = Path::new(&all).parent().unwrap().display();
    let mut pages = ["/", "/files?q=letter&deleted", "/files?q=*", "/files?q=i&on=1"].map(String::from).to_vec();
    pages.extend([
        format!("/files?at={all}"),
        format!("/files?at={all}&deleted&on=latest"),
        format!("/files/archive?of={top}"),
        restore.clone(),
    ]);
    let tells = |answer: &Answer| ["hidden-bo", "private", "undisclosed"].iter().any(|word| says(answer, word));
    for page in &pages {
        assert!(tells(&settled(&d, &owner, page)), "{page}");
        assert!(!tells(&settled(&d, &hers, page)) && !tells(&d.page(&viewer, page)), "{page}");
    }
    assert!(!says(&d.page(&viewer, "/"), "ann") && says(&d.page(&hers, "/"), &ann));
    assert!(says(&settled(&d, &hers, &pages[1]), "letter.txt"));
    assert!(says(&settled(&d, &hers, &format!("/restores/new?on=1&path={all}")), "Restore 2 files"));
    let files: Vec<_> =
        unpacked(&d.page(&hers, &format!("/files/archive?of={all}&on=1"))).into_iter().map(|(name, _)| name).collect();
    assert_eq!(files, ["all/", "all/ann/", "all/ann/file", "all/ann/letter.txt"]);

    // Another's file gets the same answer as one that does not exist.
    for page in [
        "files?at",
        "files/versions?of",
        "files/content?of",
        "files/preview?of",
        "files/picture?of",
        "files/thumbnail?of",
        "files/archive?of",
        "files/parts?of",
        "restores/new?path",
    ] {
        for (real, made_up) in [
            ("letter-private.txt", "letter-unknown.txt"),
            ("hidden-bo", "nobody-it"),
            ("hidden-bo/letter-private.txt", "nobody-it/letter-unknown.txt"),
        ] {
            let ask = |cookie: &str, name: &str| settled(&d, cookie, &format!("/{page}={all}/{name}&on=1"));
            ask(&owner, real);
            let plain = |name: &str| {
                name.split('/').fold(String::from_utf8_lossy(&ask(&hers, name).body).into_owned(), |page, part| {
                    page.replace(&format!("/{part}"), "/").replace(&format!(">{part}"), ">")
                })
            };
            assert_eq!(plain(real), plain(made_up), "{page} {real}");
        }
    }
    for path in [&bo, &all, &format!("{ann}/file&path={bo}/file")] {
        assert_eq!(d.form(&hers, &format!("/restores/back?path={path}"), "on=1").status, 422, "{path}");
    }
    assert_eq!(["stop", "retry"].map(|verb| d.form(&hers, &format!("{restore}/{verb}"), "").status), [404, 404]);
    let device = d.get(&d.token(&["admin"]), "/api/v1/nodes").ok(200)["items"][0]["id"].as_str().unwrap().to_owned();
    assert_eq!([&owner, &hers].map(|who| d.page(who, &format!("{restore}?device={device}")).status), [200, 404]);
    let too_early = settled(&d, &hers, "/files?on=2020-01-01T00:00:00Z");
    assert!(says(&too_early, "ZW-1434") && !tells(&too_early));

    d.put_back(&hers, &format!("{ann}/letter.txt"), 1);
    assert_eq!(fs::read_to_string(format!("{ann}/letter.txt")).unwrap(), "Dear Bo");
    let audit_log = String::from_utf8_lossy(&d.page(&owner, "/deeds").body).into_owned();
    let newest = audit_log.split("<tr>").nth(1).unwrap();
    assert!(
        ["Ann", "Restoring to the original location", "ann/letter.txt"].iter().all(|words| newest.contains(words)),
        "{newest}"
    );
    assert!(audit_log.contains("Refused") && audit_log.contains("Adding a person"));
    assert!(!d.get(&d.token(&["status:read"]), "/api/v1/activity").ok(200).to_string().contains("letter.txt"));

    // A change holds at once, also for a page that is open.
    let mut events = d.live(&hers);
    assert_eq!(events.next().unwrap(), "data: look");
    assert_eq!(d.form(&owner, &her_page, "name=Ann&role=member").status, 303);
    assert!(!says(&settled(&d, &hers, &pages[1]), "letter.txt"));
    assert_eq!(d.form(&owner, &format!("{her_page}/remove"), "").status, 303);
    assert_eq!(events.filter(|event| event != "data: look").collect::<Vec<_>>(), ["data: out"]);
    assert_eq!(d.enter_as("Ann", PASSWORD).status, 403);
}

/// A page once its lists are read.
pub(super) fn settled(d: &Daemon, cookie: &str, page: &str) -> Answer {
    crate::support::until(page, || Some(d.page(cookie, page)).filter(|answer| !says(answer, "data-busy")))
}

#[test]
fn a_members_link_does_not_lead_a_restore_into_anothers_folder() {
    if !rustix::process::geteuid().is_root() {
        return zoneward_support::skip("it needs root");
    }
    let d = Daemon::new();
    let [ann, sub, other] = ["ann", "ann/sub", "other"].map(|name| d.source(name));
    [&ann, &sub, &format!("{sub}/file")].into_iter().for_each(|path| lchown(path, Some(1234), Some(1234)).unwrap());
    d.ok(&["backup", &ann]);
    d.person(&d.cookie(), "Ann", &format!("role=member&source={}", d.source_id(&ann)));
    fs::remove_dir_all(&sub)
        .and_then(|()| symlink(&other, &sub))
        .and_then(|()| lchown(&sub, Some(1234), Some(1234)))
        .unwrap();
    d.put_back(&d.cookie_of("Ann"), &format!("{sub}/file"), 1);
    assert_eq!(fs::read_to_string(format!("{other}/file")).unwrap(), "the content of other");
}

#[test]
fn a_password_is_strong_expires_and_has_a_count_of_guesses_of_its_own() {
    let d = Daemon::new();
    let owner = d.cookie();
    for (fields, words) in [
        ("name=Annabelle&password=annabelle2026&again=annabelle2026", "too easy to guess"),
        ("name=Ann&password=&again=", "must have 12"),
        ("name=Ann&password=walnut+ferry&again=walnut", "passwords do not match"),
        ("name=&password=walnut+ferry&again=walnut+ferry", "The name must have"),
    ] {
        let answer = d.form(&owner, "/people/new", &format!("{fields}&role=member"));
        assert!(answer.status == 422 && says(&answer, words) && !says(&answer, "walnut"), "{fields}");
    }
    d.person(&owner, "Ann", "role=member&days=30");
    d.person(&owner, "Bo", "role=owner&days=90");
    assert!(says(&d.try_person(&owner, "ANN", "role=member"), "Another person already has this name"));
    assert_eq!([d.enter(PASSWORD).status, d.enter_as("Nobody", PASSWORD).status], [403, 403]);
    assert!(!fs::read_to_string(d.home().join("secrets/console.json")).unwrap().contains("cobalt"));

    let (other, d) = (d.cookie_of("Ann"), d.a_month_later());
    let hers = d.cookie_of("Ann");
    assert_eq!([&hers, &other].map(|cookie| led_to(&d.page(cookie, "/files")).1.to_owned()), ["./account"; 2]);
    assert_eq!(d.page(&d.cookie_of("Bo"), "/files").status, 200);
    let change = |old: &str, new: &str| d.form(&hers, "/account", &format!("old={old}&password={new}&again={new}"));
    assert!(
        says(&change(PASSWORD, PASSWORD), "the old password")
            && says(&change("wrong", "walnut+ferry"), "password is incorrect")
    );
    assert_eq!(change(PASSWORD, "walnut+ferry").status, 303);
    assert_eq!([&hers, &other].map(|cookie| d.page(cookie, "/files").status), [200, 303]);

    (0..5).for_each(|_| assert_eq!(d.enter_as("Bo", "guess").status, 403));
    assert_eq!(d.enter_as("Ann", "walnut+ferry").status, 303);
    assert_eq!(d.enter_as("Bo", PASSWORD).status, 429, "Ann's own sign-in does not end the wait");
    assert_eq!(d.page(&d.cookie(), "/people").status, 200, "a link of zoneward ui keeps its rights");
}
