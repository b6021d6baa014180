//! Sources that choose their targets: `src` may lie anywhere, `private` only on the disk `usb`.

use std::fs;

use crate::support::{Bench, Zone, assert_same, noise, sector_files, text, until, write_file};

const MIB: usize = 1 << 20;

/// Both sources have one MiB in common, and `private` four more.
fn bench() -> Bench {
    let b = Bench::with_zone();
    b.expect(0, &["target", "add", "usb", "--name", "usb"]);
    fs::create_dir(b.path("private")).unwrap();
    for (name, seed, len) in [("src/both", 1, MIB), ("private/both", 1, MIB), ("private/diary", 2, 4 * MIB)] {
        b.write(name, noise(seed, len));
    }
    b.expect(0, &["source", "add", "src"]);
    b
}

fn mib(b: &Bench, target: &str) -> u64 {
    sector_files(&b.path(target)).iter().map(|file| file.metadata().unwrap().len()).sum::<u64>() >> 20
}

#[track_caller]
fn restores_without(b: &Bench, source: &str, away: &str) {
    fs::rename(b.path(away), b.path("away")).unwrap();
    b.expect(0, &["restore", &format!("latest:{}", b.arg(source)), "--to", "out"]);
    assert_same(&b.path(source), &b.path("out"));
    fs::remove_dir_all(b.path("out")).unwrap();
    fs::rename(b.path("away"), b.path(away)).unwrap();
}

fn keep_only_the_last(b: &Bench) {
    b.expect(0, &["forget", "--keep-last", "1", "--now", "--apply"]);
    b.expect(0, &["prune", "--max-waste", "0", "--apply", "--owner"]);
}

#[test]
#[ignore = "slow"]
fn a_source_lies_only_on_its_targets_and_shares_nothing_also_after_a_prune() {
    let b = bench();
    b.says(0, &["source", "add", "private", "--target", "usb"], "so only 1");
    b.says(0, &["source", "ls"], "only on these targets: usb");
    ["src", "private"].iter().for_each(|dir| fs::write(b.path(dir).join("brief"), noise(3, MIB)).unwrap());
    b.expect(0, &["backup"]);
    assert_eq!((mib(&b, "target"), mib(&b, "usb")), (2, 8));
    assert!(!b.status().to_string().contains("copies-missing"));

    ["src", "private"].iter().for_each(|dir| fs::remove_file(b.path(dir).join("brief")).unwrap());
    b.expect(0, &["backup"]);
    keep_only_the_last(&b);
    assert_eq!((mib(&b, "target"), mib(&b, "usb")), (1, 6));
    restores_without(&b, "src", "usb");
    restores_without(&b, "private", "target");
}

#[ignore = "slow"]
#[test]
fn a_later_choice_leaves_the_shared_sectors_and_a_prune_empties_the_other_target() {
    let b = bench();
    b.expect(0, &["backup", "src", "private"]);
    b.says_all(
        0,
        &["source", "set", "private", "--target", "usb"],
        &["remains on target first", "store that data again"],
    );
    b.says(0, &["backup"], "is stored again");
    assert_eq!(b.json(&["backup"])["sectors"], 0);
    b.expect(0, &["backup", "private", "--full"]);
    b.expect(0, &["backup"]);
    keep_only_the_last(&b);
    assert_eq!((mib(&b, "target"), mib(&b, "usb")), (1, 6));
    restores_without(&b, "private", "target");
}

#[ignore = "slow"]
#[test]
fn its_backups_follow_a_source_to_a_new_disk_and_its_last_target_cannot_leave() {
    let b = bench();
    b.expect(0, &["source", "add", "private", "--target", "usb"]);
    b.expect(0, &["backup", "private"]);
    b.expect(0, &["target", "add", "new", "--name", "new"]);
    for leave in [&["target", "evacuate", "usb"][..], &["target", "remove", "usb", "--lose-copies"]] {
        b.says(4, leave, "--target NAME");
    }
    b.expect(0, &["source", "set", "private", "--target", "new", "--target", "usb"]);
    b.expect(0, &["target", "evacuate", "usb"]);
    assert!(text(&b.run(&["source", "set", "src", "--target", "usb"])).contains("is being evacuated"));
    b.expect(0, &["backup", "private"]);
    b.expect(0, &["target", "remove", "usb"]);
    assert_eq!(b.json(&["backup", "private"])["sources"][0]["new_bytes"], 0);
    assert_eq!((mib(&b, "target"), mib(&b, "new")), (0, 5));

    b.expect(0, &["source", "set", "private", "--target", "all"]);
    assert_eq!(b.json(&["backup", "private"])["sources"][0]["new_bytes"], 0);
    restores_without(&b, "private", "new");
}

#[test]
fn without_its_target_a_source_is_refused_by_name_and_the_others_go_on() {
    let b = bench();
    b.expect(0, &["source", "add", "private", "--target", "usb"]);
    b.expect(0, &["backup"]);
    b.write("private/more", noise(4, 2 * MIB));
    b.write("src/more", "news");
    fs::rename(b.path("usb"), b.path("drawer")).unwrap();
    b.says(7, &["backup"], "not writable at present: usb");
    assert_eq!(mib(&b, "target"), 1);
    b.says(0, &["status"], "reconnect a target that is selected for the source");
    restores_without(&b, "src", "drawer");
    fs::rename(b.path("drawer"), b.path("usb")).unwrap();
    b.expect(0, &["backup"]);
    restores_without(&b, "private", "target");
}

#[ignore = "slow"]
#[test]
fn a_device_writes_to_its_chosen_target_through_another_although_it_has_one_at_hand() {
    let zone = Zone::two("laptop");
    zone.ok(0, &["target", "add", "file:///proc/self/cwd/usb", "--name", "usb"]);
    let private = zone.path("private");
    write_file(&private.join("diary"), noise(1, MIB));
    zone.catch_up(1, 0);
    zone.ok(1, &["source", "add", private.to_str().unwrap(), "--target", "usb"]);
    until("a backup through the other device", || zone.run(1, &["backup"]).status.success().then_some(()));
    let all = zone.json(1, &["sector", "ls"]);
    let data = all["sectors"].as_array().unwrap().iter().filter(|s| s["system"] == false);
    let targets: Vec<_> = data.flat_map(|s| s["copies"].as_array().unwrap()).map(|copy| &copy["target"]).collect();
    assert!(!targets.is_empty() && targets.iter().all(|name| *name == "usb"), "{all}");
    zone.restores(1, "latest", "out", &private);
}

#[test]
#[ignore = "slow"]
fn each_other_way_to_a_target_is_named_or_closed() {
    let b = bench();
    b.expect(0, &["backup", "src", "private"]);
    b.says(0, &["source", "set", "private", "--target", "usb"], "may be copied to any target");
    b.says(0, &["target", "add", "new", "--name", "new"], "may be copied to any target");

    b.expect(0, &["source", "remove", "private"]);
    b.expect(0, &["backup", "private"]);
    b.says(0, &["source", "ls"], "only on these targets: usb");
}

#[test]
fn a_source_whose_target_is_lost_hides_no_names_of_the_others() {
    let b = bench();
    b.expect(0, &["source", "add", "private", "--target", "usb", "--priority", "5"]);
    b.expect(0, &["backup"]);
    for lost in ["usb", "zone/catalogs"] {
        fs::remove_dir_all(b.path(lost)).unwrap();
    }
    for look in [["ls", "latest"], ["find", "both"]] {
        let done = b.run(&look);
        assert!(!done.status.success() && text(&done).contains("src/both"), "{}", text(&done));
    }
}
