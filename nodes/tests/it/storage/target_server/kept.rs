//! `recover --kept` after an intruder has used a device and its login. `locked_bucket` runs the same on a bucket.

use std::fs;

use serde_json::Value;
use zoneward_ops::text::time_input::exact;
use zoneward_targets::{Credentials, ObjectName};
use zoneward_zone::util::clock::now_ms;

use crate::support::{Bench, assert_same, copy_all, daemon, files_below, target_server, text, until};

fn init(b: &Bench, url: &str, login: &str) {
    b.write("src/letter", "good");
    b.expect(0, &["init", "--target", url, "--sector-min", "1MiB", "--credentials-file", login]);
    b.expect(0, &["target", "add", &b.arg("second"), "--name", "second"]);
}

/// Runs `recover` with the 24 words, on a device without a state directory.
fn after_wipe(b: &Bench, url: &str, login: &str, more: &[&str]) -> (Option<i32>, String) {
    let mut command = b.command(&["--home", "wiped", "recover", "--target", url, "--credentials-file", login]);
    fs::create_dir_all(b.path("tmp")).unwrap();
    let done = command.args(more).env("ZONEWARD_PASSPHRASE", b.words()).env("TMPDIR", b.path("tmp")).output().unwrap();
    assert!(files_below(&b.path("tmp")).is_empty() && !b.path("wiped").exists(), "a home is left");
    (done.status.code(), text(&done))
}

/// Deletes all that the login can, and puts junk under the same names.
fn raid(b: &Bench, url: &str, login: &str) {
    let credentials = Credentials::from_json(&fs::read(b.path(login)).unwrap()).unwrap();
    let target = zoneward_targets::open(&url.parse().unwrap(), None, Some(&credentials)).unwrap();
    let alias = target.list_zones().unwrap()[0];
    for (copy, _) in target.list(alias).unwrap().sectors {
        target.remove(alias, copy).unwrap();
        let junk = target.open(alias, copy).unwrap();
        junk.write_at(0, b"junk").unwrap();
        junk.seal(4).unwrap();
    }
    for (id, _) in target.journals().lengths(alias).unwrap() {
        target.journals().delete(alias, id).unwrap();
    }
    for name in ObjectName::ALL {
        target.put_object(alias, name, b"junk").unwrap();
    }
}

/// Runs the command that a text advises. N is 1, and DIR is `advised`.
fn follow(b: &Bench, said: &str) -> String {
    let rest = said.split_once("recover --kept").expect(said).1.lines().next().unwrap_or_default();
    let line = format!("recover --kept{}", rest.replace(" N ", " 1 ").replace("DIR", "advised"));
    b.expect(0, &Vec::from_iter(line.split_whitespace()))
}

/// `stored` tells all that is on the target.
pub fn deleted_backups_come_back(b: &Bench, url: &str, login: &str, stored: impl Fn() -> Value) {
    init(b, url, login);
    b.expect(0, &["backup", "src"]);
    copy_all(&b.path("src"), &b.path("good"));
    let before = exact(now_ms());
    b.write("src/letter", "ruined");
    b.expect(0, &["backup", "--full"]);
    b.expect(0, &["forget", "1", "--apply", "--now"]);
    b.expect(0, &["prune", "--apply", "--owner"]);
    b.expect(0, &["backup"]);

    let refusal = b.expect(1, &["undelete", "1"]);
    let was = stored();
    let list = follow(b, &refusal);
    assert!(list.contains("checkpoint 1 (") && !list.contains("warning"), "{list}");
    let said = follow(b, &follow(b, &b.expect(0, &["target", "ls"])));
    assert!(!said.contains("warning"), "{said}");
    assert_same(&b.path("good"), &b.restored("advised"));
    b.says(0, &["recover", "--kept", "--to", "newest"], "an intruder may have created");
    assert_same(&b.path("src"), &b.restored("newest"));
    b.says(1, &["recover", "--kept", "--at", "2020-01-01", "--to", "none"], "no zone metadata from before");
    b.says(1, &["recover", "--kept", "--at", &before, "--checkpoint", "2", "--to", "none"], "no retained checkpoint");
    assert_eq!(stored(), was);
    b.expect(0, &["check", "--read-data"]);

    raid(b, url, login);
    let (code, said) = after_wipe(b, url, login, &["--to", "none"]);
    assert!(code != Some(0) && said.contains("recover --kept --target"), "{said}");
    let (code, said) = after_wipe(b, url, login, &["--kept", "--at", &before, "--to", "then"]);
    assert_eq!(code, Some(0), "{said}");
    assert_same(&b.path("good"), &b.restored("then"));
    let (code, said) = after_wipe(b, url, login, &["--kept", "--to", "overwritten"]);
    assert_eq!(code, Some(0), "{said}");
    assert_same(&b.path("src"), &b.restored("overwritten"));
}

#[ignore = "slow"]
#[test]
fn a_server_gives_deleted_backups_back() {
    let b = Bench::new();
    let (server, url, _) = target_server(&b);
    deleted_backups_come_back(&b, &url, "credentials", || {
        let mut all = files_below(&b.path("server/zones"));
        all.sort();
        serde_json::json!(all)
    });
    // The way round a server of an older release.
    drop(server);
    let mut from_disk = b.command(&["recover", "--kept", "--target", "server", "--checkpoint", "1", "--to", "disk"]);
    crate::support::exits(0, from_disk.env("ZONEWARD_PASSPHRASE", b.words()));
    assert_same(&b.path("good"), &b.restored("disk"));
}

#[ignore = "slow"]
#[test]
fn a_server_gives_deleted_moments_back() {
    let b = Bench::new();
    let (_server, url, _) = target_server(&b);
    init(&b, &url, "credentials");
    b.expect(0, &["source", "add", "src", "--continuous"]);
    let running = daemon(&b);
    b.expect(0, &["backup"]);
    let journaled = || -> u64 {
        let all = files_below(&b.path("server/zones"));
        all.iter().filter(|path| path.extension() == Some("zwj".as_ref())).flat_map(fs::metadata).map(|m| m.len()).sum()
    };
    let change = |content: &str| {
        let len = journaled();
        b.write("src/letter", content);
        let name = format!("latest:{}", b.arg("src/letter"));
        until("the moment", || {
            (journaled() > len && b.run(&["cat", &name]).stdout == content.as_bytes()).then_some(())
        });
    };
    change("later work");
    let before = exact(now_ms());
    change("ruined");
    drop(running);
    raid(&b, &url, "credentials");
    let (code, said) = after_wipe(&b, &url, "credentials", &["--kept", "--at", &before, "--to", "then"]);
    assert_eq!(code, Some(0), "{said}");
    assert_eq!(fs::read_to_string(b.restored("then").join("letter")).unwrap(), "later work", "{said}");
}

#[test]
fn a_folder_says_that_it_keeps_nothing() {
    let b = Bench::new();
    b.write("src/letter", "good");
    b.init_and_back_up();
    b.says(1, &["recover", "--kept"], "only a target server or a bucket with versioning");
    b.says_all(0, &["recover", "--kept", "--target", "first"], &["retains no deleted data", "checkpoint 1 ("]);
    b.expect(2, &["recover", "--kept", "--in-place"]);
    b.expect(2, &["recover", "--target", "target", "--at", "2h ago", "--in-place"]);
    b.expect(2, &["recover", "--target", "target", "--at", "2h ago", "--to", "out"]);
}
