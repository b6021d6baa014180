//! System data as a base and a difference: what a fire finds after losses, crashes and changes of the zone.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};
use zoneward_support::locking_server::Locking;

use crate::support::{
    Bench, Disk, assert_same, copy_all, file_of_copy, flip, noise, rescue_script, rot_at, set_mode, text,
    write_credentials,
};

fn note(b: &Bench) -> usize {
    fs::read(b.path("src/note")).map_or(0, |note| note.len())
}

/// Makes the note a byte longer.
fn change(b: &Bench) {
    b.write("src/note", "x".repeat(note(b) + 1));
}

/// Backs up a change, and returns the new system sector.
#[track_caller]
fn back_up(b: &Bench) -> Value {
    change(b);
    b.expect(0, &["backup", "src"]);
    newest(b)
}

fn newest(b: &Bench) -> Value {
    b.sectors().into_iter().rfind(|s| s["system"] == true).unwrap()
}

/// Backs up until two differences in a row were written.
fn age(b: &Bench) {
    let is_difference = || back_up(b)["base"].is_string();
    assert!((0..40).any(|_| is_difference() && is_difference()), "no differences");
}

/// A zone with these targets, each named as its folder.
fn aged(more: &[&str]) -> Bench {
    let b = Bench::new();
    init(&b, &["--target", "first"]);
    for name in more {
        b.expect(0, &["target", "add", name, "--name", name]);
    }
    age(&b);
    b
}

fn init(b: &Bench, args: &[&str]) {
    b.expect(0, &[&["init", "--passphrase-on-targets", "--retention", "none"], args].concat());
}

fn file_of(b: &Bench, sector: &Value, target: &str) -> PathBuf {
    let sector = b.sectors().into_iter().find(|s| s["id"] == *sector).unwrap();
    let copy = sector["copies"].as_array().unwrap().iter().find(|c| c["target"] == target && c["state"] == "stored");
    file_of_copy(&b.path(target), copy.unwrap()["id"].as_str().unwrap())
}

/// Recovers from one target into a new state directory. Returns the length of the note, and all that was printed.
#[track_caller]
fn fire(b: &Bench, target: &str) -> (usize, String) {
    for old in ["new", "out"] {
        let _ = fs::remove_dir_all(b.path(old));
    }
    let said = text(&b.run(&["--home", "new", "recover", "--target", target, "--only-this-target", "--to", "out"]));
    (fs::read(b.restored("out").join("note")).expect(&said).len(), said)
}

/// Both readers must give the note of `behind` backups ago, and warn if that is not the newest.
#[track_caller]
fn gives(b: &Bench, target: &str, behind: usize) {
    let (len, said) = fire(b, target);
    assert_eq!((note(b) - len, said.contains("cannot be read there")), (behind, behind > 0), "{said}");
    let Some(mut script) = rescue_script() else { return };
    fs::remove_dir_all(b.path("out")).unwrap();
    script.args(["--target", &b.arg(target), "--words", "--to", &b.arg("out")]).env("ZONEWARD_WORDS", b.words());
    let done = script.output().unwrap();
    assert_eq!(done.status.success(), behind == 0, "{}", text(&done));
    assert_eq!(fs::read(b.restored("out").join("note")).unwrap().len(), len);
}

#[test]
#[ignore = "slow"]
fn one_lost_file_of_system_data_costs_at_most_one_backup() {
    let b = aged(&[]);
    let last = newest(&b);
    for sector in b.sectors().iter().filter(|s| s["system"] == true) {
        let file = file_of(&b, &sector["id"], "first");
        fs::rename(&file, b.path("taken")).unwrap();
        gives(&b, "first", usize::from(sector["id"] == last["id"] || sector["id"] == last["base"]));
        fs::rename(b.path("taken"), &file).unwrap();
    }
    // Parity repairs this.
    rot_at(&file_of(&b, &last["base"], "first"), 9000);
    gives(&b, "first", 0);
}

#[test]
#[ignore = "slow"]
fn no_backup_builds_on_a_base_that_went_bad_unnoticed() {
    let b = aged(&[]);
    let bases: Vec<Value> = b.sectors().iter().map(|s| s["base"].clone()).filter(Value::is_string).collect();
    flip(&file_of(&b, &bases[bases.len() - 1], "first"));
    fs::remove_file(file_of(&b, &bases[bases.len() - 2], "first")).unwrap();
    for _ in 0..2 {
        assert!(back_up(&b)["base"].is_null());
        gives(&b, "first", 0);
    }
    b.expect(0, &["check", "--read-data"]);
}

#[test]
#[ignore = "slow"]
fn each_target_gets_the_base_before_its_head() {
    let b = aged(&["second"]);
    for target in ["first", "second"] {
        age(&b);
        fs::remove_file(file_of(&b, &newest(&b)["base"], target)).unwrap();
        for _ in 0..2 {
            back_up(&b);
            gives(&b, target, 0);
        }
    }
    b.expect(0, &["target", "add", "third", "--name", "third"]);
    b.expect(0, &["source", "set", "src", "--copies", "3"]);
    age(&b);
    gives(&b, "third", 0);
    b.expect(0, &["check", "--read-data"]);
    fs::remove_file(file_of(&b, &newest(&b)["base"], "third")).unwrap();
    b.expect(5, &["check"]);
}

#[test]
#[ignore = "slow"]
fn a_disk_keeps_its_base_while_it_is_away_or_swapped() {
    let b = aged(&["second"]);
    for (disk, code) in [("first", 3), ("second", 0)] {
        age(&b);
        let then = note(&b);
        let base = newest(&b)["base"].clone();
        fs::rename(b.path(disk), b.path("away")).unwrap();
        let is_replaced = |_| {
            change(&b);
            b.expect(code, &["backup"]);
            b.sectors().iter().all(|s| s["id"] != base)
        };
        assert!((0..30).any(is_replaced));
        fs::rename(b.path("away"), b.path(disk)).unwrap();
        assert_eq!(fire(&b, disk).0, then);
        back_up(&b);
        gives(&b, disk, 0);
        for name in ["first", "second"] {
            b.expect(0, &["target", "set", name, "--swap-every", "7d"]);
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_full_disk_is_pruned_and_its_bases_go() {
    let b = Bench::new();
    let Some(_disk) = Disk::small(&b.path("first"), "12m") else { return };
    init(&b, &["--target", "first", "--sector-min", "1MiB"]);
    b.write("src/film", noise(1, 2_000_000));
    age(&b);
    fs::remove_file(b.path("src/film")).unwrap();
    b.expect(0, &["forget", "3", "--apply", "--now"]);
    age(&b);
    gives(&b, "first", 0);
    fs::write(b.path("first/other"), vec![1; 12 << 20]).unwrap_err();
    b.expect(0, &["forget", "--keep-last", "1", "--apply", "--now"]);
    b.expect(0, &["prune", "--apply", "--owner"]);
    assert!(newest(&b)["base"].is_null());
    assert!(back_up(&b)["base"].is_null());
    gives(&b, "first", 0);
}

#[test]
#[ignore = "slow"]
fn new_keys_forgotten_keys_and_a_recovery_bring_whole_states() {
    let b = aged(&[]);
    let bases_are_replaced = |cause: &dyn Fn()| {
        let old: Vec<Value> = b.sectors().iter().filter(|s| s["system"] == true).map(|s| s["id"].clone()).collect();
        cause();
        for _ in 0..3 {
            assert!(!old.contains(&back_up(&b)["base"]));
        }
        assert!(b.sectors().iter().all(|s| !old.contains(&s["id"])));
        age(&b);
        assert_eq!(fire(&b, "first").0, note(&b));
    };
    bases_are_replaced(&|| drop(b.expect(0, &["key", "rotate"])));
    gives(&b, "first", 0);
    bases_are_replaced(&|| {
        fs::remove_dir_all(b.path("zone")).unwrap();
        b.expect(0, &["recover", "--target", "first", "--state-only"]);
        b.expect(0, &["recover", "--finish"]);
    });
    bases_are_replaced(&|| {
        b.expect(0, &["source", "set", "src", "--write-only"]);
        b.expect(0, &["source", "forget-keys", "src"]);
    });
}

#[test]
#[ignore = "slow"]
fn a_locked_bucket_gives_a_difference_and_its_base_back() {
    let Some(server) = Locking::start() else { return };
    server.bucket("locked-zone", true, true);
    let b = Bench::new();
    write_credentials(&b.path("key"), &json!({"access_key_id": server.node.0, "secret_access_key": server.node.1}));
    init(&b, &["--target", &server.url("locked-zone"), "--credentials-file", "key"]);
    age(&b);
    server.hide_all("locked-zone");
    b.expect(0, &["recover", "--kept", "--to", "kept"]);
    assert_same(&b.path("src"), &b.restored("kept"));
}

#[test]
#[ignore = "slow"]
fn the_lock_of_a_base_is_renewed() {
    let Some(server) = Locking::start() else { return };
    server.bucket("locked-zone", true, true);
    let b = Bench::new();
    write_credentials(&b.path("key"), &json!({"access_key_id": server.node.0, "secret_access_key": server.node.1}));
    init(&b, &["--target", &server.url("locked-zone"), "--credentials-file", "key"]);
    age(&b);
    let base = newest(&b)["base"].clone();
    let base = b.sectors().into_iter().find(|s| s["id"] == base).unwrap();
    let copy = base["copies"][0]["id"].as_str().unwrap();
    let until = || server.versions("locked-zone", copy).iter().filter_map(|v| v["until"].as_u64()).max().unwrap();
    let before = until();
    // A longer grace period makes each lock due.
    b.expect(0, &["retention", "set", "--grace", "30d"]);
    back_up(&b);
    assert!(until() > before + 40 * 86_400);
}

#[test]
#[ignore = "slow"]
fn a_lost_base_shows_in_the_status_until_the_next_backup() {
    let b = aged(&["second"]);
    let restores = |behind: usize| {
        let said = text(&b.run(&["status", "--all"]));
        assert!(said.contains(&format!("checkpoint on target first: {}, from", note(&b) - behind)), "{said}");
        assert_eq!(fire(&b, "first").0, note(&b) - behind);
    };
    for targets in [&["first", "second"][..], &["first"]] {
        age(&b);
        for target in targets {
            fs::remove_file(file_of(&b, &newest(&b)["base"], target)).unwrap();
        }
        b.expect(5, &["check"]);
        restores(1);
        back_up(&b);
        restores(0);
        b.expect(0, &["check", "--read-data"]);
    }
}

#[test]
#[ignore = "slow"]
fn a_reunion_reads_a_difference_and_builds_on_no_old_base() {
    let b = aged(&[]);
    copy_all(&b.path("zone"), &b.path("older"));
    // The other history deletes the bases that the older home knows.
    assert!((0..20).any(|_| back_up(&b)["base"].is_null()));
    age(&b);
    let old = Vec::from_iter(b.sectors().iter().map(|s| s["id"].clone()));
    copy_all(&b.path("older"), &b.path("zone"));
    b.says(0, &["zone", "reunite", "--apply"], "the settings on target first take precedence");
    gives(&b, "first", 0);
    for _ in 0..3 {
        assert!(!old.contains(&back_up(&b)["base"]));
    }
    gives(&b, "first", 0);
    b.expect(0, &["check", "--read-data"]);
}

#[test]
#[ignore = "slow"]
fn a_salvage_finds_the_backups_whose_bases_are_lost() {
    let b = aged(&[]);
    let mut bases = Vec::from_iter(b.sectors().into_iter().filter(|s| s["system"] == true && s["base"].is_null()));
    b.write("words", b.words());
    set_mode(b.path("words"), 0o600);
    let salvages = |home: &str, args: &[&str], to: &str| {
        b.expect(5, &[&["--home", home, "--passphrase-file", "words"], args, &["--to", to]].concat());
        assert_eq!(fs::read(b.restored(to).join("note")).unwrap().len(), note(&b));
    };
    let last = newest(&b)["base"].clone();
    fs::remove_file(file_of(&b, &last, "first")).unwrap();
    assert_eq!(fire(&b, "first").0, note(&b) - 1);
    salvages("new", &["sector", "salvage"], "one");
    bases.retain(|base| base["id"] != last);
    for base in bases {
        fs::remove_file(file_of(&b, &base["id"], "first")).unwrap();
    }
    b.says(5, &["--home", "none", "recover", "--target", "first", "--to", "all"], "--salvage");
    salvages("none", &["recover", "--target", "first", "--salvage"], "all");
}

/// Kills the two backups that follow a new base, and delete the old ones, after each sector and each head.
#[test]
#[ignore = "slow"]
fn a_fire_during_any_backup_finds_that_one_or_the_one_before() {
    let b = aged(&["second"]);
    let put = |from: &str, to: &str| {
        for name in ["zone", "first", "second"] {
            copy_all(&b.path(&format!("{name}{from}")), &b.path(&format!("{name}{to}")));
        }
    };
    assert!((0..20).any(|_| back_up(&b)["base"].is_null()));
    let sectors = (1..=4).map(|n| format!("target-seal:renamed:{n}"));
    let points: Vec<String> = sectors.chain((1..=2).map(|n| format!("publish:after:{n}"))).collect();
    for _ in 0..2 {
        change(&b);
        put("", ".before");
        for point in &points {
            put(".before", "");
            let cut = b.command(&["backup"]).env("ZONEWARD_POINT", point).output().unwrap();
            assert_eq!(cut.status.code(), None, "{point}: {}", text(&cut));
            for target in ["first", "second"] {
                let (len, said) = fire(&b, target);
                assert!(
                    len + 1 >= note(&b) && !said.contains("cannot be read") && !said.contains("cannot read"),
                    "{point}: {said}"
                );
            }
            b.expect(0, &["backup"]);
        }
        gives(&b, "second", 0);
    }
}
