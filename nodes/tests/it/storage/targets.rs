//! Targets that move, are tried, are left.

use std::fs;
use std::path::Path;

use serde_json::Value;
use zoneward_sectors::ids::TargetId;
use zoneward_targets::{ExistingTargetPolicy, Url};

use crate::support::{Bench, Disk, largest_sector, noise, tree};

fn targets(b: &Bench) -> Vec<Value> {
    let o = b.run(&["--json", "target", "ls"]);
    serde_json::from_slice::<Value>(&o.stdout).unwrap()["targets"].as_array().unwrap().clone()
}

/// Makes targets, so that the first of them gets the first copy of everything.
fn in_order(b: &Bench, names: [&str; 2]) {
    for (n, name) in (1..).zip(names) {
        let url = Url::from_path(&b.path(name)).unwrap();
        zoneward_targets::create(&url, TargetId([n; 16]), ExistingTargetPolicy::Refuse, None).unwrap();
    }
}

/// Bytes of the longest sector on a target.
fn longest(target: &Path) -> u64 {
    fs::metadata(largest_sector(target)).unwrap().len()
}

/// Whether all targets show the same head.
fn show_the_same(b: &Bench) -> bool {
    let all = targets(b);
    all.iter().all(|t| t["head"].is_u64() && t["head"] == all[0]["head"])
}

fn named<'a>(all: &'a [Value], name: &str) -> &'a Value {
    all.iter().find(|t| t["name"] == name).unwrap()
}

#[test]
fn a_disk_that_is_mounted_elsewhere_is_found_again_and_no_other_is_taken_for_it() {
    let b = Bench::new();
    b.write("src/a", b"a");
    b.expect(0, &["init", "--target", "one", "--target", "two", "--sector-min", "1MiB"]);
    b.expect(0, &["backup", "src"]);
    fs::rename(b.path("one"), b.path("moved")).unwrap();
    assert_eq!(named(&targets(&b), "first")["reachable"], false);
    // Another target is there, or nothing.
    b.expect(4, &["target", "set", "first", "--url", "two/inner"]);
    b.expect(7, &["target", "set", "first", "--url", "nowhere"]);
    fs::create_dir(b.path("empty")).unwrap();
    b.expect(7, &["target", "set", "first", "--url", "empty"]);
    assert!(fs::read_dir(b.path("empty")).unwrap().next().is_none(), "nothing is written into an empty folder");
    b.expect(2, &["target", "set", "first"]);
    b.expect(0, &["target", "set", "first", "--url", "moved", "--name", "cellar", "--domain", "cellar"]);
    let all = targets(&b);
    let t = named(&all, "cellar");
    assert_eq!((&t["reachable"], &t["domain"]), (&true.into(), &"cellar".into()));
    assert!(t["url"].as_str().unwrap().ends_with("/moved"));
    b.expect(0, &["target", "set", "cellar", "--domain", "none"]);
    assert!(named(&targets(&b), "cellar")["domain"].is_null());
    b.expect(0, &["backup"]);
    b.expect(0, &["check", "--read-data"]);
    for bad in ["target-2", "../x"] {
        assert_ne!(b.run(&["target", "set", "cellar", "--name", bad]).status.code(), Some(0), "{bad}");
    }
}

#[test]
fn an_evacuated_target_is_removed_without_loss() {
    let b = Bench::new();
    for i in 0..3u8 {
        fs::write(b.path(&format!("src/{i}")), vec![i; 400_000]).unwrap();
    }
    b.expect(0, &["init", "--target", "one", "--target", "two", "--sector-min", "1MiB"]);
    b.expect(0, &["backup", "src", "--copies", "2"]);
    b.says(1, &["target", "remove", "no-such"], "ZW-1304");
    // Two copies are wanted, and there are two targets: the third comes first.
    b.expect(0, &["target", "evacuate", "first"]);
    assert!(b.expect(0, &["status"]).contains("has been evacuated"), "all of it lies on the other one too");
    b.expect(0, &["target", "evacuate", "first", "--undo"]);
    b.expect(0, &["target", "add", "three", "--name", "third"]);
    b.expect(0, &["target", "evacuate", "first"]);
    let left = named(&targets(&b), "first")["left_to_copy"].as_u64().unwrap();
    assert!(left > 0);
    b.says(0, &["status"], "is being evacuated");
    b.write("src/new", b"new");
    b.expect(0, &["backup"]);
    let all = targets(&b);
    assert_eq!(named(&all, "first")["left_to_copy"], 0);
    b.expect(0, &["target", "remove", "first"]);
    fs::remove_dir_all(b.path("one")).unwrap();
    b.expect(0, &["check", "--read-data"]);
    fs::rename(b.path("two"), b.path("away")).unwrap();
    b.expect(0, &["restore", "latest", "--to", "out"]);
    for name in ["0", "1", "2", "new"] {
        assert!(fs::read(b.path("src").join(name)).unwrap() == fs::read(b.restored("out").join(name)).unwrap());
    }
    fs::rename(b.path("away"), b.path("two")).unwrap();
    b.expect(0, &["backup"]);
}

#[test]
fn a_target_with_the_only_copy_cannot_be_removed() {
    let b = Bench::new();
    b.write("src/a", b"a");
    b.init();
    b.expect(0, &["backup", "src", "--copies", "1"]);
    let alone = b.says_all(4, &["target", "remove", "first"], &["ZW-1326", "zoneward target add"]);
    assert!(!alone.contains("--lose-copies"), "{alone}");
    b.expect(0, &["target", "add", "two", "--name", "second"]);
    b.says_all(4, &["target", "remove", "first"], &["ZW-1326", "--lose-copies"]);
    b.expect(0, &["target", "remove", "second"]);
    b.says(4, &["target", "remove", "first", "--lose-copies"], "ZW-1327");
    b.expect(0, &["check", "--read-data"]);
}

#[test]
fn a_target_is_tried_and_nothing_is_left_behind() {
    let b = Bench::new();
    fs::write(b.path("src/a"), vec![3u8; 500_000]).unwrap();
    b.init_and_back_up();
    let files = || {
        let o = std::process::Command::new("find").arg(b.path("target")).arg("-type").arg("f").output().unwrap();
        String::from_utf8(o.stdout).unwrap().lines().count()
    };
    let before = files();
    let said = b.expect(0, &["target", "test", "first", "--size", "3MiB"]);
    for what in ["can ", "answers", "writes", "reads", "/s"] {
        assert!(said.contains(what), "{said}");
    }
    assert_eq!(files(), before);
    fs::rename(b.path("target"), b.path("away")).unwrap();
    b.says(7, &["target", "test", "first"], "ZW-1302");
}

#[test]
fn price_space_and_time_of_a_target_are_set_and_told() {
    let b = Bench::new();
    fs::write(b.path("src/a"), vec![3u8; 500_000]).unwrap();
    b.init_and_back_up();
    let t = targets(&b)[0].clone();
    for nothing in ["price", "cost_per_month", "paid_until", "renew_in_days", "quota_bytes", "growth_bytes_per_day"] {
        assert!(t.as_object().unwrap().contains_key(nothing) && t[nothing].is_null(), "{nothing}: {t}");
    }
    let used = t["used_bytes"].as_u64().unwrap();
    assert!(used > 0 && t["free_bytes"].as_u64().is_some(), "{t}");
    for bad in [
        ["--price", "4.99"],
        ["--price", "4.99EUR/year"],
        ["--price", "-1EUR/month"],
        ["--paid-until", "2027-02-30"],
        ["--paid-until", "soon"],
        ["--quota", "0"],
        ["--quota", "much"],
    ] {
        b.expect(2, &["target", "set", "first", bad[0], bad[1]]);
    }
    b.expect(2, &["target", "set", "first"]);
    b.expect(0, &["target", "set", "first", "--price", "5.49EUR/TiB/month", "--quota", "2TiB"]);
    b.expect(0, &["target", "set", "first", "--paid-until", "2020-03-01"]);
    let t = targets(&b)[0].clone();
    assert_eq!(t["price"], serde_json::json!({"amount": "5.49", "currency": "EUR", "per": "TiB/month"}));
    assert_eq!(t["cost_per_month"], serde_json::json!({"amount": "0.01", "currency": "EUR"}));
    assert_eq!((t["quota_bytes"].as_u64(), t["paid_until"].as_str()), (Some(2 << 40), Some("2020-03-01T00:00:00Z")));
    assert!(t["renew_in_days"].as_i64().unwrap() < -2000, "{t}");
    let said = b.expect(0, &["target", "ls"]);
    for part in ["quota 2.00 TiB", "5.49 EUR/TiB/month: 0.01 EUR a month at this size", "WAS PAID UNTIL 2020-03-01"] {
        assert!(said.contains(part), "{part} in {said}");
    }
    b.says(0, &["status"], "target first was paid until 2020-03-01");
    // Other settings leave it, and it leaves them.
    b.expect(0, &["target", "set", "first", "--name", "cellar", "--paid-until", "2100-01-01"]);
    let t = targets(&b)[0].clone();
    assert_eq!((t["name"].as_str(), t["price"]["amount"].as_str()), (Some("cellar"), Some("5.49")));
    assert!(!b.expect(0, &["status"]).contains("paid until"));
    // The quota is used up.
    b.expect(0, &["target", "set", "cellar", "--quota", &used.to_string()]);
    assert_eq!(targets(&b)[0]["free_bytes"], 0);
    assert!(b.status()["concerns"].to_string().contains("target cellar is full"));
    b.expect(0, &["target", "set", "cellar", "--price", "", "--quota", "", "--paid-until", ""]);
    let t = targets(&b)[0].clone();
    assert!(t["price"].is_null() && t["quota_bytes"].is_null() && t["paid_until"].is_null(), "{t}");
    // It is in the system data: a zone that comes back knows it.
    b.expect(0, &["target", "set", "cellar", "--price", "3CHF/month"]);
    b.expect(0, &["backup"]);
    assert_eq!(targets(&b)[0]["price"]["currency"], "CHF");
}

#[ignore = "slow"]
#[test]
fn sectors_are_no_longer_than_any_target_takes_that_gets_copies() {
    let b = Bench::new();
    b.write("src/a", noise(1, 24_000_000));
    in_order(&b, ["one", "two"]);
    // As a disk whose files end early says. No sector is shorter than the longest piece of a file.
    b.write("two/zoneward-limits.json", r#"{"format":1,"max_class_log2":22}"#);
    b.expect(0, &["init", "--target", "one", "--target", "two", "--sector-min", "1MiB"]);
    b.expect(0, &["backup", "src", "--copies", "2"]);
    assert!(longest(&b.path("one")) < 8 << 20 && longest(&b.path("two")) < 8 << 20);
    // Also of what is stored while it is away.
    fs::rename(b.path("two"), b.path("away")).unwrap();
    b.write("src/b", noise(2, 24_000_000));
    b.expect(3, &["backup"]);
    assert!(longest(&b.path("one")) < 8 << 20);
    fs::rename(b.path("away"), b.path("two")).unwrap();
    b.expect(0, &["backup"]);
    fs::rename(b.path("one"), b.path("away")).unwrap();
    b.expect(0, &["restore", "latest", "--to", "out"]);
    assert!(tree(&b.restored("out")) == tree(&b.path("src")));
}

#[ignore = "slow"]
#[test]
fn a_target_whose_files_end_before_older_sectors_gets_all_that_is_short_and_is_named() {
    let b = Bench::new();
    b.write("src/a", noise(1, 24_000_000));
    in_order(&b, ["one", "two"]);
    b.expect(0, &["init", "--target", "one", "--target", "two", "--sector-min", "1MiB"]);
    b.expect(0, &["backup", "src", "--copies", "1"]);
    assert!(longest(&b.path("one")) > 8 << 20);
    // Well above the longest piece of a file, which no sector can be shorter than.
    b.write("two/zoneward-limits.json", r#"{"format":1,"max_class_log2":22}"#);
    b.expect(0, &["source", "set", "src", "--copies", "2"]);
    b.write("src/b", "b");
    b.says(3, &["backup"], "exceed its file size limit");
    assert!(show_the_same(&b), "{:?}", targets(&b));
    // As it says.
    b.says(3, &["backup", "--full"], "exceed its file size limit");
    b.expect(0, &["forget", "1", "2", "--apply", "--now"]);
    b.expect(0, &["backup"]);
    fs::rename(b.path("one"), b.path("away")).unwrap();
    b.expect(0, &["restore", "latest", "--to", "out"]);
    assert!(tree(&b.restored("out")) == tree(&b.path("src")));
}

#[test]
#[ignore = "slow"]
fn a_full_target_gets_the_newest_head_and_is_freed_by_what_is_forgotten() {
    let b = Bench::new();
    let Some(_disk) = Disk::small(&b.path("two"), "16m") else { return };
    in_order(&b, ["one", "two"]);
    b.expect(0, &["init", "--target", "one", "--target", "two", "--sector-min", "1MiB"]);
    let night = |n, code| {
        b.write("src/a", noise(n, 6_000_000));
        b.expect(code, &["backup", "src", "--copies", "2", "--full"])
    };
    night(1, 0);
    night(2, 0);
    assert!(night(3, 3).contains("the target is full"));
    assert!(show_the_same(&b), "{:?}", targets(&b));
    b.expect(0, &["forget", "1", "--apply", "--now"]);
    b.expect(0, &["backup"]);
    assert!(show_the_same(&b), "{:?}", targets(&b));
    fs::rename(b.path("one"), b.path("away")).unwrap();
    b.expect(0, &["restore", "latest", "--to", "out"]);
    assert!(tree(&b.restored("out")) == tree(&b.path("src")));
}

#[test]
fn a_disk_that_is_full_to_the_last_byte_can_be_pruned() {
    let b = Bench::new();
    let Some(disk) = Disk::small(&b.path("target"), "24m") else { return };
    b.init();
    for n in 1..=4 {
        b.write("src/a", noise(n, 5_000_000));
        b.expect(0, &["backup", "src"]);
    }
    b.expect(0, &["forget", "--keep-last", "1", "--apply", "--now"]);
    assert!(
        std::io::copy(&mut std::io::repeat(1), &mut fs::File::create(disk.path().join("photos")).unwrap()).is_err()
    );
    b.expect(0, &["prune", "--apply", "--owner"]);
    let free = targets(&b)[0]["free_bytes"].as_u64().unwrap();
    assert!(free > 10_000_000, "{free}");
}

#[test]
fn a_check_names_the_files_of_listed_backups_that_went_with_a_target() {
    let b = Bench::new();
    b.write("src/thesis", b"only in the first backup");
    b.write("src/other", b"in both");
    b.init_and_back_up();
    std::fs::rename(b.path("target"), b.path("dead")).unwrap();
    b.expect(0, &["target", "add", "new", "--name", "new"]);
    b.expect(0, &["target", "remove", "first", "--lose-copies"]);
    std::fs::rename(b.path("src/thesis"), b.path("away")).unwrap();
    b.expect(0, &["backup"]);
    for check in [&["check"][..], &["check", "--read-data"]] {
        let said = b.says_all(5, check, &["these checkpoints need it: 1", "src/thesis (checkpoints 1; NO other copy)"]);
        assert!(!said.contains("no damage") && !said.contains("checkpoints 1, 2"), "{said}");
    }
    b.expect(0, &["forget", "1", "--apply", "--now"]);
    b.says(0, &["check"], "no damage");
}

#[test]
fn a_lost_backup_is_named_and_hides_no_version_of_the_others() {
    let b = Bench::new();
    b.write("src/thesis", b"only in the first backup");
    b.write("src/other", b"in both");
    b.init_and_back_up();
    std::fs::rename(b.path("target"), b.path("dead")).unwrap();
    b.expect(0, &["target", "add", "new", "--name", "new"]);
    b.expect(0, &["target", "remove", "first", "--lose-copies"]);
    std::fs::remove_file(b.path("src/thesis")).unwrap();
    b.expect(0, &["backup"]);
    std::fs::remove_dir_all(b.path("zone/catalogs")).unwrap();
    let loss = "the file lists of these checkpoints are lost: 1";
    b.says_all(5, &["versions", "src/other"], &["zoneward restore 2:", loss]);
    b.says_all(5, &["find", "other"], &["src/other", loss]);
    b.says(5, &["versions", "src/thesis"], loss);
    b.says(5, &["restore", "src/thesis", "--to", "out"], loss);
    b.expect(0, &["restore", "src/other", "--to", "out"]);
    assert_eq!(std::fs::read(b.path("out/other")).unwrap(), b"in both");
    b.says(5, &["check"], "cannot read the catalog of checkpoint [1]");
    // It stays for its grace period, but nobody counts on it any more.
    b.expect(0, &["forget", "1", "--apply", "--owner"]);
    b.says(0, &["check"], "no damage");
}

#[test]
fn a_disk_that_was_given_up_is_added_again_and_its_backups_count() {
    let b = Bench::new();
    b.write("src/thesis", "the only copy");
    b.write("src/other", "text");
    b.expect(0, &["init", "--target", "disk"]);
    b.expect(0, &["backup", "src"]);
    fs::remove_file(b.path("src/thesis")).unwrap();
    fs::rename(b.path("disk"), b.path("mislaid")).unwrap();
    b.expect(0, &["target", "add", "new"]);
    b.expect(0, &["target", "remove", "first", "--lose-copies"]);
    b.run(&["backup", "--allow-empty"]);
    fs::rename(b.path("mislaid"), b.path("disk")).unwrap();
    b.says(0, &["target", "add", "disk", "--name", "found"], "uses the target's existing backup data again");
    b.expect(0, &["restore", "1", "--to", "out"]);
    assert_eq!(fs::read(b.restored("out").join("thesis")).unwrap(), b"the only copy");
    b.expect(0, &["backup", "--allow-empty"]);
    b.expect(0, &["check", "--read-data"]);
}
