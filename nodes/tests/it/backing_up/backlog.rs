//! A target with a backlog: tonight's letters get there first, and a fire gives what `status` said.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;

use serde_json::Value;

use crate::support::{
    Bench, Running, daemon, ends, exits, largest_sector, noise, pointer, rescue_script, settled, target_server, until,
};

const MIB: usize = 1 << 20;

fn write(b: &Bench, name: &str, content: impl AsRef<[u8]>) {
    b.write(name, content);
    settled(&b.path(name));
}

/// The disk `target` and a cloud have backup 1, of the letters.
fn begin(b: &Bench, cloud: &[&str]) {
    b.expect(0, &["init", "--target", "target", "--sector-min", "1MiB"]);
    b.expect(0, &[&["target", "add", "--name", "cloud"], cloud].concat());
    b.write("words", b.words());
    write(b, "src/letters/note", "old");
    b.expect(0, &["backup", "src/letters"]);
}

/// Makes a backup for each film, which only the disk gets. Then a letter changes.
fn pile_up(b: &Bench, films: u8, len: usize) {
    b.expect(0, &["target", "pause", "cloud"]);
    for n in 0..films {
        write(b, &format!("src/films/{n}"), noise(n.into(), len));
        b.run(&["backup", "src/films"]);
    }
    b.expect(0, &["target", "resume", "cloud"]);
    write(b, "src/letters/note", "newer");
}

/// Backups 2 to 4 have films. Backup 5, of the letters, is killed at a point. `None` if it ends before.
fn cut_at(point: &str) -> Option<Bench> {
    let b = Bench::new();
    begin(&b, &["cloud"]);
    pile_up(&b, 3, MIB);
    let cut = b.command(&["backup", "src/letters"]).env("ZONEWARD_POINT", point).output().unwrap();
    cut.status.code().is_none().then_some(b)
}

/// The number of the backup that `status` says the cloud restores of a source, or 0.
fn claim(b: &Bench, source: &str) -> u64 {
    claim_for(b, "cloud", source)
}

fn claim_for(b: &Bench, target: &str, source: &str) -> u64 {
    let status = b.status();
    let row = status["restores"].as_array().unwrap().iter().find(|it| it["target"] == target).unwrap();
    let mut sources = row["sources"].as_array().unwrap().iter();
    let found = sources.find(|it| it["source"].as_str().unwrap().ends_with(source));
    found.and_then(|it| it["checkpoint"].as_u64()).unwrap_or(0)
}

fn burn(b: &Bench) {
    for folder in ["zone", "target", "src"] {
        fs::remove_dir_all(b.path(folder)).unwrap();
    }
}

const RECOVER: [&str; 7] = ["--passphrase-file", "words", "recover", "--target", "cloud", "--to", "out"];

fn rescue(b: &Bench) -> Option<std::process::Command> {
    let mut command = rescue_script()?;
    command.args(["--target", &b.arg("cloud"), "--words-file", &b.arg("words"), "--to", &b.arg("rescued")]);
    Some(command)
}

/// The letter and the number of films in a restored tree.
fn content(tree: PathBuf) -> (String, u64) {
    let films = fs::read_dir(tree.join("films")).map_or(0, Iterator::count);
    (fs::read_to_string(tree.join("letters/note")).unwrap(), films as u64)
}

#[ignore = "slow"]
#[test]
fn a_fire_after_any_copy_or_head_gives_what_status_said() {
    for point in ["copy-recorded:after", "publish:after"] {
        let mut claims = Vec::new();
        for b in (1..).map_while(|n| cut_at(&format!("{point}:{n}"))) {
            let letters = claim(&b, "letters");
            let films = claim(&b, "films");
            claims.push((letters, films));
            burn(&b);
            let code = b.run(&RECOVER).status.code().unwrap();
            let got = content(b.restored("out"));
            assert!((got.0 == "newer" || letters < 5) && got.1 + 1 >= films.min(4), "{point} {claims:?} {got:?}");
            assert_eq!(code, if got == ("newer".into(), 0) { 3 } else { 0 }, "{point} {claims:?}");
            if let Some(mut script) = rescue(&b) {
                exits(code, &mut script);
                assert_eq!(content(b.restored("rescued")), got);
            }
        }
        claims.dedup();
        // Below level 5, the checkpoint of an older head is not on record.
        let expected: &[_] = &[(1, 0), (5, 0), (5, 2), (5, 3)];
        assert_eq!(claims, expected, "{point}");
    }
}

/// The cloud has the new letter, the system data, the first film, and a head that says so.
fn with_one_film() -> Bench {
    cut_at("copy-seal:before:4").unwrap()
}

#[ignore = "slow"]
#[test]
fn the_older_backup_is_named_and_the_zone_goes_on_from_it() {
    let b = with_one_film();
    b.says_all(0, &["status"], &["checkpoint on target cloud: 2, from", "letters it has the newer checkpoint 5 of"]);
    crate::support::copy_all(&b.path("target"), &b.path("spared"));
    burn(&b);
    let in_place = [&RECOVER[..5], &["--in-place"]].concat();
    b.says_all(0, &in_place, &["films comes from checkpoint 2 of 20", "restore 5 "]);
    assert_eq!(content(b.path("src")), ("newer".into(), 1));
    fs::rename(b.path("spared"), b.path("target")).unwrap();
    b.expect(0, &["restore", "5", &b.arg("src/films"), "--to", "later"]);
    assert!(b.restored("later").join("films/2").exists());
    b.expect(0, &["backup"]);
    b.expect(0, &["check", "--read-data"]);
}

#[ignore = "slow"]
#[test]
fn a_promised_sector_that_is_gone_is_damage() {
    let b = with_one_film();
    fs::remove_file(largest_sector(&b.path("cloud"))).unwrap();
    burn(&b);
    let done = b.run(&RECOVER);
    assert!(matches!(done.status.code(), Some(5 | 7)), "{done:?}");
    assert_eq!(content(b.restored("out")), ("newer".into(), 0));
}

#[ignore = "slow"]
#[test]
fn a_changed_statement_excuses_nothing() {
    let b = with_one_film();
    let path = pointer(&b.path("cloud"));
    let mut head: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    head["behind"]["text"] = head["behind"]["text"].as_str().unwrap().replace(":2}", ":0}").into();
    fs::write(&path, head.to_string()).unwrap();
    burn(&b);
    b.says(7, &RECOVER, "checkpoint 5 is missing 2 sectors");
    if let Some(mut script) = rescue(&b) {
        assert!(exits(3, &mut script).contains("incomplete or missing"));
    }
}

#[ignore = "slow"]
#[test]
fn letters_share_no_sector_with_films() {
    let b = Bench::new();
    begin(&b, &["cloud"]);
    write(&b, "src/letters/note", "newer");
    write(&b, "src/films/long", noise(1, 9 * MIB));
    b.command(&["backup", "src/films", "src/letters"]).env("ZONEWARD_POINT", "copy-seal:before:3").output().unwrap();
    // Both targets are folders, so either may have got the first copies.
    let mut claims =
        ["first", "cloud"].map(|target| [claim_for(&b, target, "letters"), claim_for(&b, target, "films")]);
    claims.sort_unstable();
    assert_eq!(claims, [[2, 0], [2, 2]]);
}

/// One film waits for a server, to which it takes over four minutes.
fn behind_a_slow_line() -> (Bench, Running) {
    let b = Bench::new();
    let (server, url, _) = target_server(&b);
    begin(&b, &[&url, "--credentials-file", "credentials"]);
    pile_up(&b, 1, 16 * MIB);
    b.expect(0, &["schedule", "limit", "--window", "00:00-24:00", "--upload", "64KiB"]);
    (b, server)
}

fn back_up_letters(b: &Bench) -> Running {
    Running(b.command(&["backup", "src/letters"]).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap())
}

#[ignore = "slow"]
#[test]
fn a_daemon_sends_letters_beside_a_long_sector() {
    let (b, _server) = behind_a_slow_line();
    let _daemon = daemon(&b);
    until("the film is on its way", || b.expect(0, &["status"]).find(" to cloud "));
    let _backup = back_up_letters(&b);
    until("the letters are safe", || (claim(&b, "letters") >= 3).then_some(()));
    assert_eq!(claim(&b, "films"), 0);
}

#[ignore = "slow"]
#[test]
fn a_typed_backup_takes_the_home_from_one_that_only_copies() {
    let (b, _server) = behind_a_slow_line();
    let first = back_up_letters(&b);
    until("the film is on its way", || fs::metadata(b.path("zone/copy.lock")).ok());
    // These would make no copies in its place.
    b.expect(11, &["backup", "--dry-run"]);
    b.expect(11, &["backup", "--stop"]);
    write(&b, "src/letters/note", "the newest");
    let _second = back_up_letters(&b);
    ends(&first.wait_with_output(), 3, "another backup is waiting for this state directory");
    until("the letters are safe", || (claim(&b, "letters") == 4).then_some(()));
    assert_eq!(claim(&b, "films"), 0);
}
