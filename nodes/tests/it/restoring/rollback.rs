//! Rolling back with the real program: to a checkpoint and back without a difference, cut, undone, released.

use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use serde_json::Value;

use crate::support::{
    ANN, Bench, Running, Tree, Zone, admit_ann, as_ann, exits, fill, fill_round, furnish, furnished, give, noise,
    replace_by_link, set_mode, stop_when, text, thaw, tree, until, write_file,
};

pub(super) const FOLDER: &str = ".zoneward-rollback-1";

/// A tree without what a rollback keeps in it.
pub(super) fn live_tree(dir: &Path) -> Tree {
    let kept = |p: &Path| p.components().any(|c| c.as_os_str().to_string_lossy().starts_with(".zoneward-rollback-"));
    tree(dir).into_iter().filter(|e| !kept(&e.0)).collect()
}

fn phase(b: &Bench) -> Option<String> {
    b.json(&["rollback"])["phase"].as_str().map(str::to_owned)
}

/// A source with links, a hole, and times that a rollback has to bring back; its first state.
fn first(b: &Bench) -> Tree {
    let src = b.path("src");
    fill(&src);
    let sparse = fs::File::create(src.join("sparse")).unwrap();
    sparse.set_len(50 << 20).unwrap();
    sparse.write_all_at(b"in the middle", 20 << 20).unwrap();
    write_file(&src.join("closed-dir/in"), "in");
    set_mode(src.join("closed-dir"), 0o555);
    set_mode(&src, 0o751);
    live_tree(&src)
}

/// Makes the unwanted changes to the source.
fn second(b: &Bench) -> Tree {
    let src = b.path("src");
    fs::remove_dir_all(src.join("a/b")).unwrap();
    fs::write(src.join("a/one"), "locked by a stranger").unwrap();
    fs::remove_file(src.join("link")).unwrap();
    symlink("elsewhere", src.join("link")).unwrap();
    write_file(&src.join("new/deep/file"), noise(9, 100_000));
    fs::write(src.join("READ ME"), "pay").unwrap();
    fs::remove_file(src.join("sparse")).unwrap();
    set_mode(&src, 0o700);
    live_tree(&src)
}

#[ignore = "slow"]
#[test]
fn a_rollback_and_its_undo_each_give_the_exact_tree() {
    let b = Bench::new();
    let src = b.path("src");
    let was = first(&b);
    b.init_and_back_up();
    let now = second(&b);
    assert!(was != now);

    // Only shown at first.
    b.says_all(0, &["rollback", "1"], &["will be rolled back to", "add --apply to roll back"]);
    let told = b.json(&["rollback", "1"]);
    assert_eq!((told["applied"].as_bool(), told["room"].as_bool()), (Some(false), Some(true)), "{told}");
    assert_eq!(told["sources"][0]["files"], 307);
    assert!(live_tree(&src) == now && !src.join(FOLDER).exists());
    assert_eq!(phase(&b), None);

    b.says_all(0, &["rollback", "1", "--apply"], &["rolled back 1 source", "backups resume"]);
    assert!(live_tree(&src) == was, "what the checkpoint holds");
    let ino = |p: &str| fs::metadata(src.join(p)).unwrap().ino();
    assert_eq!(ino("a/one"), ino("hard"));
    assert!(fs::metadata(src.join("sparse")).unwrap().blocks() < 1000, "a hole stays a hole");
    assert_eq!(fs::metadata(src.join(FOLDER)).unwrap().mode() & 0o777, 0o700);
    assert_eq!(fs::read(src.join(FOLDER).join("old/a/one")).unwrap(), b"locked by a stranger");
    assert_eq!(phase(&b).as_deref(), Some("swapped"));
    b.says(0, &["status"], "rollback to checkpoint 1 has finished; the replaced files are kept");

    // Kept files are not backed up, and not mixed with those of another rollback.
    b.expect(0, &["backup"]);
    assert!(!b.expect(0, &["ls", "latest"]).contains("zoneward-rollback"));
    b.says(4, &["rollback", "2", "--apply"], "ZW-1651");
    b.says(1, &["rollback", "--apply"], "ZW-1652");

    b.expect(0, &["rollback", "--undo"]);
    assert!(live_tree(&src) == now, "what was there before");
    assert_eq!(phase(&b).as_deref(), Some("undone"));
    b.says(1, &["rollback", "--undo"], "ZW-1652");
    let told = b.expect(0, &["rollback", "--release"]);
    assert!(told.contains("would be deleted") && src.join(FOLDER).exists(), "{told}");
    b.expect(0, &["rollback", "--release", "--apply"]);
    assert!(tree(&src) == now, "not even a trace");
    b.says(1, &["rollback", "--release", "--apply"], "ZW-1652");

    // And once more, for good.
    b.expect(0, &["rollback", "1", "--apply"]);
    b.expect(0, &["rollback", "--release", "--apply"]);
    assert!(tree(&src) == was);
    assert_eq!(phase(&b), None);
    let status = b.expect(0, &["status"]);
    assert!(!status.contains("rollback"), "{status}");
}

#[test]
fn a_rollback_to_a_damaged_checkpoint_is_refused_and_changes_nothing() {
    let b = Bench::new();
    let src = b.path("src");
    first(&b);
    b.init_and_back_up();
    let now = second(&b);
    b.damage_largest_sector();
    b.says_all(5, &["rollback", "1", "--apply"], &["ZW-1655", "a/b/large", "nothing was changed"]);
    assert!(tree(&src) == now, "not even a trace");
    assert_eq!(phase(&b), None);
    assert_eq!(b.status()["maintenance"], serde_json::json!([]));
    b.expect(0, &["backup"]);
    b.says(1, &["rollback", "7"], "ZW-1601");
    // A journal that cannot be read is not guessed at.
    b.write("zone/rollback.json", "{\"format\": 2}");
    for args in [&["rollback"][..], &["rollback", "1", "--apply"], &["rollback", "--undo"], &["backup"]] {
        assert!(b.expect(5, args).contains("ZW-1659"), "{args:?}");
    }
    b.says(0, &["status"], "cannot use the rollback journal");
}

#[test]
fn backups_are_refused_while_a_rollback_is_under_way() {
    let b = Bench::new();
    let src = b.path("src");
    let was = first(&b);
    b.init_and_back_up();
    let now = second(&b);
    b.expect(0, &["rollback", "1", "--apply"]);
    // The disk is not mounted, so the undo does not begin.
    fs::rename(src.join(FOLDER), b.path("away")).unwrap();
    b.says_all(1, &["rollback", "--undo"], &["ZW-1657", "is the right disk mounted"]);
    assert_eq!(phase(&b).as_deref(), Some("swapped"));
    fs::rename(b.path("away"), src.join(FOLDER)).unwrap();
    // Now it begins, and cannot go on.
    fs::rename(src.join(FOLDER).join("new"), b.path("away")).unwrap();
    b.says(1, &["rollback", "--undo"], "ZW-1657");
    assert!(live_tree(&src)[1..] == was[1..], "nothing was moved");
    for args in [&["backup"][..], &["backup", "--synthetic"]] {
        b.says_all(4, args, &["ZW-1656", "a rollback to checkpoint 1"]);
    }
    b.says(0, &["status"], "is being undone, and backups are paused");
    assert_eq!(b.status()["maintenance"][0]["reason"], "a rollback to checkpoint 1");
    assert_eq!(b.json(&["checkpoints"])["checkpoints"].as_array().unwrap().len(), 1);
    b.says(4, &["rollback", "1", "--apply"], "ZW-1651");
    b.says(4, &["rollback", "--release", "--apply"], "ZW-1651");
    fs::rename(b.path("away"), src.join(FOLDER).join("new")).unwrap();
    b.expect(0, &["rollback", "--undo"]);
    assert!(live_tree(&src) == now);
    b.expect(0, &["backup"]);
}

#[ignore = "slow"]
#[test]
fn a_rollback_killed_at_any_moment_can_be_resumed_or_undone() {
    let b = Bench::new();
    let src = b.path("src");
    let was = first(&b);
    b.init_and_back_up();
    let now = second(&b);
    let mut under_way = 0;
    for i in 0..6u64 {
        let mut command = b.command(&["rollback", "1", "--apply"]);
        let mut child = Running(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        // It is met when something begins to be brought: the first is killed there, each other one later.
        stop_when(&mut child, || src.join(FOLDER).exists());
        if i > 0 {
            thaw(&child);
            std::thread::sleep(Duration::from_millis(i * i * 4));
        }
        child.kill().unwrap();
        child.wait().unwrap();
        let cut = phase(&b);
        let half = matches!(cut.as_deref(), Some("staging" | "swapping"));
        if half {
            under_way += 1;
            let said = b.run(&["backup"]);
            let text = String::from_utf8_lossy(&said.stderr).into_owned();
            // Between the journal and the word to the zone nothing was staged yet.
            assert!(text.contains("ZW-1656") || !src.join(FOLDER).exists(), "{i}: {text}");
        }
        if cut.as_deref() == Some("staging") {
            assert!(live_tree(&src)[1..] == now[1..], "{i}: nothing is touched before all is there");
        }
        match (cut.as_deref(), i % 2) {
            (None, _) => {
                assert!(tree(&src) == now, "{i}: it had not begun");
                continue;
            }
            (Some("swapped"), _) => assert!(live_tree(&src) == was),
            (_, 0) => {
                b.expect(0, &["rollback", "--apply"]);
                assert!(live_tree(&src) == was, "{i}: gone on with");
                assert_eq!(phase(&b).as_deref(), Some("swapped"));
            }
            _ => {}
        }
        b.expect(0, &["rollback", "--undo"]);
        assert!(live_tree(&src) == now, "{i}: undone");
        if phase(&b).is_some() {
            b.expect(0, &["rollback", "--release", "--apply"]);
        }
        assert!(tree(&src) == now, "{i}: not even a trace");
        assert_eq!(b.status()["maintenance"], serde_json::json!([]));
    }
    assert!(under_way > 0, "no kill met it under way");
    b.expect(0, &["rollback", "1", "--apply"]);
    assert!(live_tree(&src) == was);
}

#[test]
fn files_and_folders_that_are_gone_come_back_too() {
    let b = Bench::new();
    fill(&b.path("src"));
    b.write("etc/one", "as it was");
    b.write("etc/neighbour", "nobody's");
    set_mode(b.path("etc/one"), 0o640);
    let was = (live_tree(&b.path("src")), live_tree(&b.path("etc"))[1..].to_vec());
    b.init();
    b.expect(0, &["backup", "src", "etc/one"]);
    // A source of which the checkpoint knows nothing stays.
    b.write("later/file", "later");
    b.expect(0, &["source", "add", "later"]);
    fs::remove_dir_all(b.path("src")).unwrap();
    fs::remove_file(b.path("etc/one")).unwrap();
    b.write("etc/one/odd", "a folder where a file was");
    b.says(0, &["rollback", "1", "--apply"], "later is left unchanged: checkpoint 1 does not contain it");
    assert!((live_tree(&b.path("src")), live_tree(&b.path("etc"))[1..].to_vec()) == was);
    assert_eq!(fs::read(b.path("later/file")).unwrap(), b"later");
    b.expect(0, &["rollback", "--undo"]);
    assert!(!b.path("src").exists());
    assert_eq!(fs::read(b.path("etc/one/odd")).unwrap(), b"a folder where a file was");
    b.expect(0, &["rollback", "--release", "--apply"]);
    assert_eq!(fs::read_dir(b.path("etc")).unwrap().count(), 2, "not even a trace");
}

#[test]
#[ignore = "slow"]
fn a_rollback_leaves_excluded_files_and_the_home_in_place() {
    let b = Bench::new();
    fill(&b.path("src/data"));
    fs::create_dir_all(b.path("src/cache")).unwrap();
    b.write("deep/er/file", "1");
    let own = |args: &[&str]| {
        let o = b.command(args).env("ZONEWARD_HOME", b.path("deep/er/zone")).output().unwrap();
        (o.status.code(), text(&o))
    };
    // The state directory is at the top of one source, and deeper inside of another.
    let target = b.path("target");
    assert_eq!(own(&["init", "--target", target.to_str().unwrap(), "--sector-min", "1MiB"]).0, Some(0));
    fs::rename(b.path("deep/er/zone"), b.path("src/zone")).unwrap();
    let run = |args: &[&str]| {
        let o = b.command(args).env("ZONEWARD_HOME", b.path("src/zone")).output().unwrap();
        (o.status.code(), text(&o))
    };
    let (code, said) = run(&["backup", "src", "--exclude", "cache", "--exclude", "zone"]);
    assert_eq!(code, Some(0), "{said}");
    let was = live_tree(&b.path("src/data"));
    b.write("src/cache/made", "since");
    fs::remove_dir_all(b.path("src/data/a")).unwrap();
    // A source inside of another goes with it.
    b.write("src/data/a/x", "x");
    let (code, said) = run(&["backup", "src/data/a"]);
    assert_eq!(code, Some(0), "{said}");
    let (_, said) = run(&["rollback", "2"]);
    assert!(said.contains("src/data/a is rolled back as part of"), "{said}");
    assert!(said.contains("not backed up, so left unchanged: cache, zone"), "{said}");
    let (code, said) = run(&["rollback", "1", "--apply"]);
    assert_eq!(code, Some(0), "{said}");
    assert!(live_tree(&b.path("src/data")) == was);
    assert_eq!(fs::read(b.path("src/cache/made")).unwrap(), b"since");
    assert!(run(&["rollback", "--release", "--apply"]).0 == Some(0));

    // An inner source that the outer one excludes would move with the outer one.
    let (code, said) = run(&["source", "set", "src", "--exclude", "data/a"]);
    assert_eq!(code, Some(0), "{said}");
    let (_, said) = run(&["rollback", "2"]);
    assert!(said.contains("src/data/a is inside it but excluded from it"), "{said}");

    fs::rename(b.path("src/zone"), b.path("deep/er/zone")).unwrap();
    let (code, said) = own(&["backup", "deep", "--exclude", "zone"]);
    assert_eq!(code, Some(0), "{said}");
    let (code, said) = own(&["rollback", "latest"]);
    assert_eq!(code, Some(0), "{said}");
    assert!(said.contains("the zone's own files at er/zone"), "{said}");
}

#[ignore = "slow"]
#[test]
fn each_node_puts_its_own_sources_back_and_only_those_wait() {
    let zone = Zone::two("second");
    let (shared, mine, theirs) = (zone.path("shared"), zone.path("mine"), zone.path("theirs"));
    for (dir, round) in [(&shared, 1), (&mine, 2), (&theirs, 3)] {
        fill_round(dir, round);
    }
    let p = |d: &PathBuf| d.to_str().unwrap().to_owned();
    zone.ok(0, &["source", "add", &p(&shared), "--shared", "--copies", "1"]);
    zone.ok(0, &["source", "add", &p(&mine), "--copies", "1"]);
    zone.ok(1, &["source", "add", &p(&theirs), "--copies", "1"]);
    // Each node's sources are in a checkpoint of their own, and the newest one holds all.
    let made = zone.backs_up_all(0);
    let was: Vec<Tree> = [&shared, &mine, &theirs].map(|d| live_tree(d)).into();
    for d in [&shared, &mine, &theirs] {
        fs::write(d.join("locked"), "pay").unwrap();
        fs::remove_file(fs::read_dir(d).unwrap().map(|e| e.unwrap().path()).min().unwrap()).unwrap();
    }
    let told = zone.ok(0, &["rollback", "latest"]);
    let seq = made["seq"].to_string();
    assert!(told.contains(&format!("theirs is left unchanged: on second, run zoneward rollback {seq}")), "{told}");
    zone.ok(0, &["rollback", "latest", "--apply"]);
    assert!(live_tree(&shared) == was[0] && live_tree(&mine) == was[1] && live_tree(&theirs) != was[2]);
    // The other node does its own, and leaves what is shared to the one that did it.
    zone.catch_up(1, 0);
    let o = zone.run(1, &["rollback", &seq, "--apply"]);
    let said = text(&o);
    assert!(o.status.code() == Some(3) && said.contains("belongs to another rollback"), "{said}");
    assert!(live_tree(&theirs) == was[2]);
    // While one of them is under way, nobody backs up what it can read.
    let kept = mine.join(format!(".zoneward-rollback-{seq}/new"));
    fs::rename(&kept, zone.path("away")).unwrap();
    let o = zone.run(0, &["rollback", "--undo"]);
    assert!(text(&o).contains("ZW-1657"), "{}", text(&o));
    let refused = until("the word of it", || {
        let o = zone.run(1, &["status"]);
        text(&o).contains("have been paused since").then(|| zone.run(1, &["backup", &p(&shared)]))
    });
    assert!(refused.status.code() == Some(4) && text(&refused).contains("ZW-1656"), "{}", text(&refused));
    let own = zone.json(1, &["backup"]);
    assert!(own["sources"][0]["path"] == p(&theirs) && own["waiting"][0]["why"] == "rollback", "{own}");
    fs::rename(zone.path("away"), &kept).unwrap();
    zone.ok(0, &["rollback", "--undo"]);
    assert!(mine.join("locked").exists() && shared.join("locked").exists());
    until("backups again", || zone.run(1, &["backup"]).status.success().then_some(()));
}

/// Whether it is said that a source stays, because this link leads to where the other one lies.
fn names_all(told: &str, dir: &Path, [source, link, other]: [&str; 3]) -> bool {
    let [source, link, other] = [source, link, other].map(|name| dir.join(name).display().to_string());
    told.contains(&format!("{source} is left unchanged: the symlink {link} points to the location of {other},"))
}

#[test]
fn sources_that_lay_apart_do_not_become_one() {
    let b = Bench::new();
    let m = b.path("m");
    furnish(&m, &["a", "b", "x/s", "y/s"]);
    b.init();
    b.expect(0, &["backup", "m/a", "m/b", "m/x/s", "m/y/s"]);
    replace_by_link(&m.join("b"), "a");
    replace_by_link(&m.join("y"), "x");
    for name in ["a", "x/s"] {
        fs::write(m.join(name).join("f"), "of today").unwrap();
    }
    let before = tree(&m);
    let told = b.expect(0, &["rollback", "latest"]);
    assert!(names_all(&told, &m, ["b", "b", "a"]) && names_all(&told, &m, ["y/s", "y", "x/s"]), "{told}");
    assert!(tree(&m) == before);
    // The others go back all the same.
    let told = b.expect(3, &["rollback", "latest", "--apply"]);
    assert!(names_all(&told, &m, ["b", "b", "a"]) && names_all(&told, &m, ["y/s", "y", "x/s"]), "{told}");
    assert_eq!(furnished(&m, ["a", "x/s"]), ["a", "x/s"]);
    assert!(m.join("b").is_symlink() && m.join("y").is_symlink());
    b.expect(0, &["rollback", "--release", "--apply"]);
    // With a folder in the link's place there is space for all.
    for link in ["b", "y"] {
        fs::remove_file(m.join(link)).unwrap();
        fs::create_dir(m.join(link)).unwrap();
    }
    b.expect(0, &["rollback", "latest", "--apply"]);
    assert_eq!(furnished(&m, ["a", "b", "x/s", "y/s"]), ["a", "b", "x/s", "y/s"]);
}

#[test]
fn a_source_does_not_go_to_one_that_the_checkpoint_does_not_hold() {
    let b = Bench::new();
    let m = b.path("m");
    furnish(&m, &["a", "b"]);
    b.init();
    b.expect(0, &["backup", "m/b"]);
    b.expect(0, &["source", "add", "m/a"]);
    replace_by_link(&m.join("b"), "a");
    let before = tree(&m);
    let told = b.expect(4, &["rollback", "1", "--apply"]);
    assert!(told.contains("ZW-1653") && names_all(&told, &m, ["b", "b", "a"]), "{told}");
    assert!(tree(&m) == before);
}

/// One was read through a link, and a newer link leads the other to the same place.
#[test]
fn of_two_sources_linked_to_one_place_the_one_read_there_is_restored() {
    let b = Bench::new();
    let m = b.path("m");
    furnish(&m, &["a/s", "b/s", "c/s"]);
    b.init();
    b.expect(0, &["backup", "m/b/s", "m/c/s"]);
    replace_by_link(&m.join("c"), "a");
    b.expect(0, &["backup"]);
    replace_by_link(&m.join("b"), "a");
    for args in [&["restore", "latest", "--in-place"][..], &["rollback", "latest", "--apply"]] {
        fs::write(m.join("a/s/f"), "of today").unwrap();
        let told = b.expect(3, args);
        let [link, other] = ["b", "c/s"].map(|name| m.join(name).display().to_string());
        assert!(told.contains(&format!("the symlink {link} points to the location of {other},")), "{told}");
        assert_eq!(furnished(&m, ["a/s"]), ["a/s"], "{args:?}");
    }
}

#[test]
fn a_link_in_a_source_leads_nothing_into_another_folder() {
    let b = Bench::new();
    let m = b.path("m");
    furnish(&m, &["a/s", "b/s", "c"]);
    furnish(&b.path("other"), &["s"]);
    b.init();
    b.expect(0, &["backup", "m", "m/b/s", "other"]);
    for to in ["a", "../other"] {
        replace_by_link(&m.join("b"), to);
        replace_by_link(&m.join("c"), to);
        for file in [m.join("a/s/f"), b.path("other/s/f")] {
            fs::write(file, "of today").unwrap();
        }
        // Where the source around it cannot go back, the inner one has no place.
        let busy = m.join(".zoneward-rollback-9");
        fs::create_dir(&busy).unwrap();
        let told = b.expect(0, &["rollback", "latest"]);
        let there = if to == "a" { m.clone() } else { b.path("other") };
        let why = format!("the symlink {} points to the location of {},", m.join("b").display(), there.display());
        assert!(told.contains(&why), "{told}");
        fs::remove_dir(&busy).unwrap();
        let told = b.expect(0, &["rollback", "latest", "--apply"]);
        let along = format!("{} is rolled back as part of {}", m.join("b/s").display(), m.display());
        assert!(told.contains(&along), "{told}");
        assert_eq!(furnished(&m, ["a/s", "b/s", "c"]), ["a/s", "b/s", "c"], "{to}");
        assert_eq!(furnished(&b.path("other"), ["s"]), ["s"], "{to}");
        b.expect(0, &["rollback", "--release", "--apply"]);
    }
}

#[test]
fn a_link_that_is_a_source_comes_back_as_a_link_with_the_source_around_it() {
    let b = Bench::new();
    let src = b.path("src");
    furnish(&src, &["17", "18"]);
    symlink("17", src.join("current")).unwrap();
    b.init();
    b.expect(0, &["backup", "src", "src/current"]);
    for to in ["17", "18"] {
        fs::remove_file(src.join("current")).unwrap();
        symlink(to, src.join("current")).unwrap();
        for day in ["17", "18"] {
            fs::write(src.join(day).join("f"), "of today").unwrap();
        }
        b.expect(0, &["rollback", "latest", "--apply"]);
        assert_eq!(fs::read_link(src.join("current")).unwrap(), Path::new("17"), "{to}");
        assert_eq!(furnished(&src, ["17", "18"]), ["17", "18"], "{to}");
        b.expect(0, &["rollback", "--release", "--apply"]);
    }
}

#[test]
fn undo_is_refused_when_a_link_joins_two_sources() {
    let b = Bench::new();
    let m = b.path("m");
    furnish(&m, &["x/s", "y/s"]);
    b.init();
    b.expect(0, &["backup", "m/x/s", "m/y/s"]);
    for name in ["x/s", "y/s"] {
        fs::write(m.join(name).join("f"), format!("{name} of today")).unwrap();
    }
    b.expect(0, &["rollback", "1", "--apply"]);
    fs::rename(m.join("y"), b.path("away")).unwrap();
    symlink("x", m.join("y")).unwrap();
    let before = tree(&m);
    let told = b.expect(1, &["rollback", "--undo"]);
    let [x, y] = ["x/s", "y/s"].map(|name| m.join(name).display().to_string());
    assert!(told.contains("ZW-1657") && told.contains(&x) && told.contains(&y), "{told}");
    assert!(tree(&m) == before);
    assert_eq!(b.status()["maintenance"], serde_json::json!([]));
    fs::remove_file(m.join("y")).unwrap();
    fs::rename(b.path("away"), m.join("y")).unwrap();
    b.expect(0, &["rollback", "--undo"]);
    assert_eq!(furnished(&m, ["x/s", "y/s"]), ["x/s of today", "y/s of today"]);
}

/// Only root can give files to somebody else.
#[test]
fn a_rollback_by_an_ordinary_user_warns_of_lost_owners_and_succeeds() {
    let b = Bench::new();
    let Some(()) = admit_ann(&b) else { return };
    for i in 0..50 {
        fs::write(b.path("src").join(format!("file-{i}")), format!("{i}")).unwrap();
    }
    b.init_and_back_up();
    b.write("src/file-1", "of today");
    ["zone", "target", "src"].iter().for_each(|name| give(&b.path(name), ANN));
    let mut c = as_ann(&b, &["--json", "rollback", "1", "--apply"]);
    let o = c.env("HOME", b.path("src")).current_dir(b.path("src")).output().unwrap();
    let told = String::from_utf8_lossy(&o.stderr);
    assert_eq!(o.status.code(), Some(0), "{told}");
    assert!(told.matches("file-").count() == 3 && told.contains("50 files are now owned by you"), "{told}");
    let said = String::from_utf8_lossy(&o.stdout);
    let done: Value = serde_json::from_str(said.lines().last().unwrap()).unwrap();
    assert!(done["warnings"].as_u64() >= Some(50), "{done}");
    assert_eq!(fs::read(b.path("src/file-1")).unwrap(), b"1");
}

#[test]
fn a_rollback_its_undo_and_its_release_spare_excluded_paths_at_any_depth() {
    let b = Bench::new();
    b.write("src/ann/docs/letter", "good");
    b.write("src/ann/Videos/wedding", "the only copy");
    b.write("src/ann/app/CACHEDIR.TAG", "Signature: 8a477f597d28d172789f06886806bc55");
    b.write("src/ann/app/cached", "cached");
    set_mode(b.path("src/ann"), 0o750);
    b.init();
    b.expect(0, &["backup", "src", "--exclude", "Videos", "--exclude", "*.iso", "--exclude-caches"]);
    let was = tree(&b.path("src"));
    b.write("src/ann/docs/letter", "bad");
    b.write("src/ann/added", "goes");
    set_mode(b.path("src/ann"), 0o700);
    b.says(0, &["rollback", "1"], "left unchanged: ann/Videos, ann/app/cached");
    b.expect(0, &["rollback", "1", "--apply"]);
    b.expect(0, &["rollback", "--release", "--apply"]);
    assert!(tree(&b.path("src")) == was);

    // The checkpoint lacks the folder of one, and the other is created after the rollback.
    b.write("src/new/deep/a.iso", "a");
    b.write("src/new/deep/note", "note");
    fs::copy(b.path("zone/recovery-kit.html"), b.path("src/new/to-print.html")).unwrap();
    b.expect(0, &["rollback", "1", "--apply"]);
    assert!(b.path("src/new/deep/a.iso").exists() && !b.path("src/new/deep/note").exists());
    assert!(b.path("src/new/to-print.html").exists());
    b.write("src/ann/docs/b.iso", "b");
    b.expect(0, &["rollback", "--undo"]);
    b.expect(0, &["rollback", "--release", "--apply"]);
    for path in [
        "new/deep/a.iso",
        "new/deep/note",
        "new/to-print.html",
        "ann/docs/b.iso",
        "ann/docs/letter",
        "ann/Videos/wedding",
    ] {
        assert!(b.path("src").join(path).exists(), "{path}");
    }
}

#[test]
fn a_release_does_not_delete_an_excluded_file_that_had_to_be_moved_aside() {
    let b = Bench::new();
    b.write("src/a/b", "a file");
    b.init();
    b.expect(0, &["backup", "src", "--exclude", "*.iso"]);
    fs::remove_file(b.path("src/a/b")).unwrap();
    b.write("src/a/b/only.iso", "the only copy");
    b.says(3, &["rollback", "1", "--apply"], "only.iso is not in any checkpoint");
    assert_eq!(fs::read(b.path("src/a/b")).unwrap(), b"a file");
    b.says(4, &["rollback", "--release", "--apply"], "old/a/b/only.iso");
    fs::rename(b.path("src").join(FOLDER).join("old/a/b/only.iso"), b.path("only.iso")).unwrap();
    b.expect(0, &["rollback", "--release", "--apply"]);
}

#[test]
fn a_rollback_spares_paths_that_are_or_were_unreadable() {
    let b = Bench::new();
    let Some(()) = admit_ann(&b) else { return };
    for name in ["letter", "then", "roots/file"] {
        b.write(&format!("src/a/b/{name}"), name);
    }
    b.init();
    b.expect(0, &["source", "add", "src"]);
    ["zone", "target", "src"].iter().for_each(|name| give(&b.path(name), ANN));
    give(&b.path("src/a/b/roots"), 0);
    set_mode(b.path("src/a/b/roots"), 0o700);
    set_mode(b.path("src/a/b/then"), 0o000);
    let ann = |code: i32, args: &[&str]| exits(code, &mut as_ann(&b, args));
    ann(3, &["backup"]);
    set_mode(b.path("src/a/b/then"), 0o600);
    b.write("src/a/b/letter", "bad");
    b.write("src/a/b/now", "now");
    set_mode(b.path("src/a/b/now"), 0o600);
    set_mode(b.path("src/a/b"), 0o555);
    ann(0, &["rollback", "1", "--apply"]);
    ann(0, &["rollback", "--release", "--apply"]);
    for name in ["letter", "then", "now", "roots/file"] {
        assert_eq!(fs::read(b.path("src/a/b").join(name)).unwrap(), name.as_bytes());
    }
}
