//! `assistant`: the first day and the day after a disaster, without a terminal.

use std::fs;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Arc;

use serde_json::Value;
use zoneward_restore::recover::pending_items::note_successor;
use zoneward_sectors::ids::NodeId;

use super::console::{cookie_of, led_to, says};
use super::weekly::{between, body};
use super::{Daemon, command};
use crate::support::{files_below, start, text, until};

const PASSPHRASE: &str = "walnut+ferry+cobalt+trumpet";

/// Starts the assistant of a state directory, and follows its link. Returns it with its cookie.
fn assistant(dir: &Arc<tempfile::TempDir>, home: &'static str) -> (Daemon, String) {
    let mut command = command(&dir.path().join(home), &["--json", "assistant"]);
    command.env_remove("ZONEWARD_PASSPHRASE").env("PKEXEC_UID", "40001");
    let (running, told) = start(command);
    let (address, page) = told["link"].as_str().unwrap().trim_start_matches("http://").split_once('/').unwrap();
    let served = Daemon { _up: running, dir: dir.clone(), home, api: address.parse().unwrap() };
    let cookie = cookie_of(&served.page("", &format!("/{page}")));
    (served, cookie)
}

fn words_of(kit: &str) -> Vec<String> {
    (1..=24).map(|n| zoneward_ops::access::kit::word_in(kit, n).unwrap().to_owned()).collect()
}

/// Types the words that the page asks for.
fn prove(a: &Daemon, cookie: &str, words: &[String]) -> super::Answer {
    let page = body(&a.page(cookie, "/kit"));
    let asked = (1..=24).filter(|n| page.contains(&format!(r#"name="word-{n}""#)));
    let fields: Vec<_> = asked.map(|n| format!("word-{n}=+{}", words[n - 1].to_uppercase())).collect();
    assert_eq!(fields.len(), 3);
    a.form(cookie, "/kit", &fields.join("&"))
}

fn kit_issues(d: &Daemon) -> Vec<String> {
    let all = d.answer_of(&["status"])["troubles"].as_array().unwrap().clone();
    all.iter()
        .filter_map(|issue| issue["kind"].as_str())
        .filter(|kind| kind.starts_with("kit"))
        .map(Into::into)
        .collect()
}

/// The record that names a new computer as the heir of a lost one may come after the join has ended.
fn offers_the_list_to_a_late_heir(assistant: &Daemon, cookie: &str) {
    let joined = Daemon::start(assistant.dir.clone(), assistant.home);
    assert!(says(&assistant.page(cookie, "/joining"), "Choose folders"));
    let heir = until("the new computer in its own list", || {
        let listed = joined.answer_of(&["node", "ls"]);
        let own = listed["nodes"].as_array()?.iter().find(|node| node["name"] == "laptop")?;
        own["id"].as_str()?.parse().ok()
    });
    drop(joined);
    note_successor(&assistant.home(), NodeId([1; 16]), heir).unwrap();
    assert!(says(&assistant.page(cookie, "/joining"), "See what is missing"), "the page needs the daemon");
}

#[test]
fn nobody_else_takes_the_first_step() {
    let dir = Arc::new(tempfile::tempdir().unwrap());
    let (a, cookie) = assistant(&dir, "home");
    let new = format!("passphrase={PASSPHRASE}&again={PASSPHRASE}");
    assert!(says(&a.page(&cookie, "/"), "Welcome"));
    let wrong = format!("{}=0", cookie.split_once('=').unwrap().0);
    for (cookie, path) in [("", "/"), ("", "/?key=0"), (&*wrong, "/"), ("", "/sheets")] {
        assert_eq!((a.page(cookie, path).status, a.form(cookie, "/new", &new).status), (403, 403), "{path}");
    }
    let from = |headers: &str| {
        let head = format!("POST /new HTTP/1.1\r\n{headers}\r\nConnection: close\r\nCookie: {cookie}");
        a.raw(format!("{head}\r\nContent-Length: {}\r\n\r\n{new}", new.len()).as_bytes()).status
    };
    assert_eq!(from("Host: localhost\r\nSec-Fetch-Site: same-site"), 403);
    assert!((400..500).contains(&from("Host: other.test\r\nSec-Fetch-Site: same-origin")));
    assert!(!dir.path().join("home").exists());
    assert_eq!(a.run(&["assistant", "--listen", "0.0.0.0:0"]).status.code(), Some(4));

    if rustix::process::geteuid().is_root() {
        // Another user has read the link in the arguments of the browser.
        let link = format!("http://{}/?key={}", a.api, cookie.split_once('=').unwrap().1);
        let status_for = |user| {
            let curl = ["-q", "-s", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", &link];
            text(&Command::new("curl").args(curl).uid(user).output().unwrap())
        };
        assert_eq!([40_001, 40_002].map(status_for).map(|status| status.trim().to_owned()), ["303", "403"]);
    } else {
        zoneward_support::skip("it needs root to be another user");
    }
    assert!(says(&a.form(&cookie, "/close", ""), "is closed"));
    let mut running = a._up;
    assert!(running.wait().unwrap().success());
}

#[test]
fn a_zone_is_made_its_kit_proven_and_a_second_computer_let_in() {
    let dir = Arc::new(tempfile::tempdir().unwrap());
    let (a, cookie) = assistant(&dir, "home");
    let new = format!("passphrase={PASSPHRASE}&again={PASSPHRASE}&thin=on");
    for (fields, words) in [
        ("passphrase=password1234&again=password1234", "too easy to guess"),
        (&format!("passphrase={PASSPHRASE}&again=other"), "passphrases do not match"),
        (&format!("{new}&disk={}", dir.path().display()), "no longer mounted"),
    ] {
        assert!(says(&a.form(&cookie, "/new", fields), words), "{words}");
    }
    assert!(!dir.path().join("home").exists());
    assert_eq!([(); 2].map(|()| a.takes(&cookie, "/new", &new)), ["./kit"; 2]);
    assert_eq!(a.form(&cookie, "/new", &new.replace("walnut", "hazel")).status, 422, "the first passphrase counts");
    let d = Daemon::start(dir.clone(), "home");
    assert_eq!(d.answer_of(&["retention", "show"])["rules"]["monthly"], 12);

    // The kit is older than the target.
    d.ok(&["target", "add", dir.path().join("usb").to_str().unwrap()]);
    let mut words = words_of(&body(&a.page(&cookie, "/sheets")));
    assert!(says(&prove(&a, &cookie, &vec!["other".into(); 24]), "does not match the kit"));
    assert_eq!(kit_issues(&d), ["kit-in-home"]);
    assert!(says(&a.page(&cookie, "/kit"), r#"href="./folders">Remind me later"#));
    assert!(says(&a.page(&cookie, "/"), "The recovery kit is still on"));
    assert_eq!(led_to(&prove(&a, &cookie, &words)), (303, "./folders"));
    assert_eq!((kit_issues(&d), a.page(&cookie, "/sheets").status), (vec!["kit-outdated".into()], 409));
    assert_eq!(a.form(&cookie, "/words", "secret=not+the+words").status, 422);
    a.takes(&cookie, "/words", &format!("secret={}", words.join("%0D%0A")));
    assert_eq!((prove(&a, &cookie, &words).status, kit_issues(&d).len()), (303, 0));
    a.takes(&cookie, "/words", &format!("secret={PASSPHRASE}&anew=on"));
    assert_eq!(prove(&a, &cookie, &words).status, 422);
    words = words_of(&body(&a.page(&cookie, "/sheets")));
    assert_eq!((prove(&a, &cookie, &words).status, kit_issues(&d).len()), (303, 0));

    assert!(says(&a.form(&cookie, "/folders", "other=letters"), "starting with /"));
    assert_eq!(a.form(&cookie, "/folders", &format!("folder={}&other=/no/such", d.source("letters"))).status, 422);
    assert_eq!(d.answer_of(&["source", "ls"])["sources"][0], Value::Null);
    a.takes(&cookie, "/folders", &format!("other={}", d.source("letters")));
    until("the first backup", || {
        d.run(&["cat", "latest", &format!("{}/file", d.source("letters"))]).status.success().then_some(())
    });
    assert!(says(&a.page(&cookie, "/"), "is set up"));
    d.ok(&["target", "add", dir.path().join("second").to_str().unwrap()]);
    assert!(says(&a.page(&cookie, "/"), "Print the kit again"));
    let to_console = a.page(&cookie, "/console?next=phones");
    assert_eq!(d.enter(led_to(&to_console).1.split(['=', '&']).nth(1).unwrap()).status, 303);

    assert!(says(&a.form(&cookie, "/invite", "name=laptop&secret=wrong"), "does not unlock"));
    for (home, is_ours) in [("stranger", false), ("laptop", true)] {
        let (b, theirs) = assistant(&dir, home);
        a.takes(&cookie, "/invite", &format!("name=laptop&secret={PASSPHRASE}"));
        let code = format!("zw1-{}", between(&a.page(&cookie, "/invitation"), "zw1-", "<"));
        assert!(says(&b.form(&theirs, "/join", &format!("code={}", &code[..60])), "Paste the complete"));
        b.takes(&theirs, "/join", &format!("code=Dear+Bo,%0A{code}"));
        let shown = |page| between(&page, r#"class="words">"#, "</p>");
        let asked = a.comes_to(&cookie, "/invitation", "show these words");
        let visitor = between(&asked, r#"name="visitor" value=""#, "\"");
        assert_eq!(shown(b.comes_to(&theirs, "/joining", "go to the other computer")), shown(asked));
        a.takes(&cookie, "/invitation", &format!("visitor={}", if is_ours { &visitor } else { "" }));
        b.comes_to(&theirs, "/joining", if is_ours { "This computer has joined" } else { "could not join" });
        a.comes_to(&cookie, "/invitation", if is_ours { "</span> has joined" } else { "No computer has joined" });
        if is_ours {
            offers_the_list_to_a_late_heir(&b, &theirs);
        }
    }
    let nodes = d.answer_of(&["node", "ls"])["nodes"].as_array().unwrap().clone();
    assert!(nodes.len() == 2 && nodes.iter().any(|node| node["name"] == "laptop"), "{nodes:?}");
    for file in files_below(dir.path()).into_iter().filter_map(|file| fs::read(file).ok()) {
        let text = String::from_utf8_lossy(&file);
        assert!(!text.contains("cobalt trumpet") && !text.contains(&format!("<span>24</span>{}", words[23])));
    }
}

#[test]
fn the_kit_and_one_target_bring_the_files_back() {
    let d = Daemon::new();
    let (dir, folder) = (d.dir.clone(), d.source("letters"));
    d.ok(&["backup", &folder]);
    let words = words_of(&fs::read_to_string(d.home().join("recovery-kit.html")).unwrap()).join("+");
    drop(d);
    fs::remove_dir_all(&folder).unwrap();

    let (a, cookie) = assistant(&dir, "new");
    let open = |place: &str, words: &str| a.form(&cookie, "/open", &format!("place={place}&secret={words}"));
    let disk = dir.path().to_str().unwrap();
    let wrong = open(disk, &words.replacen(words.split('+').next().unwrap(), "xyzzy", 1));
    let last_words = words[words.len() - 20..].replace('+', " ");
    assert!(says(&wrong, "word 1 is not") && says(&wrong, &format!("{last_words}</textarea>")), "{}", body(&wrong));
    assert!(!says(&open(disk, "a+wrong+passphrase"), "a wrong passphrase"));
    let cut = open("zwt1-cut", &words);
    assert!(
        says(&cut, "not a folder or a complete credentials code")
            && says(&cut, "zwt1-cut</textarea>")
            && !says(&cut, &last_words)
    );
    assert_eq!(a.takes(&cookie, "/return", ""), "./loss");
    let found = open(disk, &words);
    assert!(says(&found, "Found your backups") && says(&found, &folder), "{}", body(&found));
    assert!(!dir.path().join("new/zone.redb").exists());
    a.takes(&cookie, "/return", &format!("replaces={}", between(&found, r#"name="replaces" value=""#, "\"")));
    a.comes_to(&cookie, "/return", "Your files were restored");
    assert_eq!(fs::read_to_string(format!("{folder}/file")).unwrap(), "the content of letters");
    assert_ne!(a.answer_of(&["source", "ls"])["sources"][0], Value::Null);
    assert!(!says(&a.page(&cookie, "/"), "not yet restored"));
    a.ok(&["backup"]);

    let new = format!("passphrase={PASSPHRASE}&again={PASSPHRASE}");
    let refused = a.form(&cookie, "/passphrase", &format!("secret=the+old+passphrase&{new}"));
    assert!(says(&refused, "does not unlock") && says(&refused, "<textarea"), "{}", body(&refused));
    for secret in [&*words, PASSPHRASE] {
        assert!(says(
            &a.form(&cookie, "/passphrase", &format!("secret={secret}&{new}")),
            "Your passphrase was changed"
        ));
    }
}

#[test]
fn a_computer_in_the_place_of_another_gets_its_files_back() {
    let d = Daemon::new();
    let (dir, folder) = (d.dir.clone(), d.source("letters"));
    let laptop = d.join("laptop");
    laptop.ok(&["backup", &folder]);
    let heir = d.join("heir");
    d.ok(&["source", "set", &folder, "--node", "heir"]);
    fs::remove_file(format!("{folder}/file")).unwrap();
    fs::write(format!("{folder}/.bashrc"), "new").unwrap();

    let (a, cookie) = assistant(&dir, "heir");
    for page in ["/", "/folders"] {
        a.comes_to(&cookie, page, "Some items are not yet restored on <");
    }
    a.comes_to(&cookie, "/rest", "in place, move aside the files that this would replace");
    a.takes(&cookie, "/rest/agree", "");
    a.comes_to(&cookie, "/rest/work", "This step is finished");
    a.comes_to(&cookie, "/rest", "Everything is restored");
    assert_eq!(fs::read_to_string(format!("{folder}/file")).unwrap(), "the content of letters");
    until("the next backup", || {
        heir.run(&["cat", "latest", &format!("{folder}/.bashrc")]).status.success().then_some(())
    });
    assert!(!says(&a.page(&cookie, "/"), "not yet restored"));
}
