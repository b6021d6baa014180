//! Erasures that daemons carry out: with journals, offline backups, and backups that run meanwhile.

use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::Value;

use crate::support::markers::{self, CONTENT};
use crate::support::{Bench, Zone, daemon, files_below, last_json, noise, text, until, until_or_tell, write_file};

fn state_of(status: &Value) -> &str {
    status["erasures"][0]["state"].as_str().unwrap()
}

fn journals(b: &Bench) -> Vec<PathBuf> {
    let all = ["target", "zone/journal"].into_iter().flat_map(|folder| files_below(&b.path(folder)));
    all.filter(|file| file.extension().is_some_and(|extension| extension == "zwj")).collect()
}

#[test]
fn a_file_that_only_a_journal_has_is_erased_and_the_other_recovery_points_stay() {
    let b = Bench::with_zone();
    b.write("src/film", noise(1, 500_000));
    b.expect(0, &["source", "add", "src", "--continuous"]);
    b.expect(0, &["backup"]);
    let _daemon = daemon(&b);
    b.write("src/erased-name", CONTENT);
    b.write("src/note", "between two backups");
    let has_at = |at: &str, name: &str| b.run(&["cat", "latest", &b.arg(name), "--at", at]).status.success();
    let at = until("a recovery point has both", || {
        Some(jiff::Timestamp::now().to_string()).filter(|now| has_at(now, "src/erased-name") && has_at(now, "src/note"))
    });
    let older_journals = journals(&b);
    assert!(!older_journals.is_empty());
    b.write("src/note", "later");

    b.says(3, &["erase", "src/erased-name", "--apply", "--now"], "zoneward backup");
    b.expect(0, &["backup"]);
    let is_erased = || (state_of(&b.json(&["erase", "--status"])) == "erased").then_some(());
    until_or_tell("the daemon has erased it", is_erased, || text(&b.run(&["erase", "--status"])));
    let places = || markers::places(|args| b.run(args), &[&b.path("target")], &[&b.path("zone")]);
    until_or_tell("no cache has it", || places().is_empty().then_some(()), || places().join(", "));
    assert!(older_journals.iter().all(|journal| !journal.exists()), "{:?}", journals(&b));
    assert!(!has_at(&at, "src/erased-name"));
    b.says(0, &["cat", "latest", &b.arg("src/note"), "--at", &at], "between two backups");
}

#[test]
fn an_erasure_waits_for_a_node_that_is_off_and_covers_its_offline_backup() {
    let mut zone = Zone::three();
    let source = zone.path("source");
    let secret = source.join("erased-name");
    write_file(&source.join("photo"), noise(1, 300_000));
    write_file(&secret, format!("{CONTENT} 1"));
    zone.ok(2, &["backup", source.to_str().unwrap()]);
    zone.kill(0);
    zone.kill(1);
    write_file(&secret, format!("{CONTENT} 2"));
    write_file(&source.join("letter"), "written on a trip");
    assert_eq!(zone.run(2, &["backup"]).status.code(), Some(3));
    zone.kill(2);
    zone.start(0);
    zone.start(1);

    let ordered = until("a leader takes the order", || {
        Some(zone.run(0, &["erase", secret.to_str().unwrap(), "--apply", "--now"]))
            .filter(|it| it.status.code() == Some(3))
    });
    assert!(text(&ordered).contains("is offline"), "{}", text(&ordered));
    zone.start(2);
    let is_erased = || (state_of(&last_json(&zone.run(0, &["--json", "erase", "--status"]))) == "erased").then_some(());
    until_or_tell("the zone has erased it", is_erased, || text(&zone.run(0, &["erase", "--status"])));
    let homes = [0, 1, 2].map(|node| zone.home(node));
    let places =
        || markers::places(|args| zone.run(0, args), &[&zone.path("target")], &homes.each_ref().map(PathBuf::as_path));
    until_or_tell("no node has it", || places().is_empty().then_some(()), || places().join(", "));
    fs::remove_file(&secret).unwrap();
    assert!(zone.ok(0, &["cat", "latest", source.join("letter").to_str().unwrap()]).contains("written on a trip"));
    zone.ok(0, &["check", "--read-data"]);
}

#[test]
fn backups_that_run_during_an_erasure_neither_bring_the_file_back_nor_lose_anything() {
    let b = Bench::with_zone();
    b.write("src/film", noise(1, 8 << 20));
    b.write("src/erased-name/0", CONTENT);
    b.expect(0, &["backup", "src"]);
    let _daemon = daemon(&b);
    let is_done = AtomicBool::new(false);
    let made = std::thread::scope(|scope| {
        let backups = scope.spawn(|| {
            let mut made = Vec::new();
            while !is_done.load(Ordering::Relaxed) && made.len() < 12 {
                b.write(&format!("src/erased-name/{}", made.len()), format!("{CONTENT} {}", made.len()));
                b.write("src/counter", made.len().to_string());
                made.push(b.json(&["backup"])["checkpoint"].as_str().unwrap().to_owned());
            }
            made
        });
        let ordered = b.run(&["erase", "src/erased-name", "--apply", "--now"]);
        is_done.store(true, Ordering::Relaxed);
        assert!(matches!(ordered.status.code(), Some(0 | 3)), "{}", text(&ordered));
        backups.join().unwrap()
    });
    let is_erased = || (state_of(&b.json(&["erase", "--status"])) == "erased").then_some(());
    until_or_tell("the daemon has erased it", is_erased, || text(&b.run(&["erase", "--status"])));
    let places = || markers::places(|args| b.run(args), &[&b.path("target")], &[&b.path("zone")]);
    until_or_tell("no cache has it", || places().is_empty().then_some(()), || places().join(", "));
    for (n, checkpoint) in made.iter().enumerate() {
        assert_eq!(b.expect(0, &["cat", checkpoint, &b.arg("src/counter")]), n.to_string());
    }
    b.expect(0, &["check", "--read-data"]);
}
