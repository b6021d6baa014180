//! The program as a person uses it: a real binary, real directories, exit codes and what is left on disk.

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use crate::support::{Bench, Running, Tree, ended_with, exits, fill, noise, stop_when, tree, write_file};

/// A zone with two checkpoints, the tree of the first, and the new bytes of the second.
fn backed_up_twice() -> (Bench, Tree, u64) {
    let b = Bench::new();
    let src = b.path("src");
    fill(&src);
    b.init_and_back_up();
    let first = tree(&src);
    let mut large = fs::read(src.join("a/b/large")).unwrap();
    large.splice(4_000_000..4_000_000, *b"inserted");
    fs::write(src.join("a/b/large"), large).unwrap();
    fs::remove_file(src.join("a/small-7")).unwrap();
    fs::rename(src.join("a/small-8"), src.join("moved")).unwrap();
    let said = b.expect(0, &["--json", "backup"]);
    let summary: serde_json::Value = serde_json::from_str(said.lines().last().unwrap()).unwrap();
    let new_bytes = summary["sources"][0]["new_bytes"].as_u64().unwrap();
    (b, first, new_bytes)
}

#[test]
fn two_checkpoints_share_chunks_and_each_restores_its_own_tree() {
    // Each zone cuts files at other places. In about one of 200 the insertion meets a chunk of the greatest length,
    // whose end does not move with the content. The next chunk is then new as well, and another zone is tried.
    let mut zones = std::iter::repeat_with(backed_up_twice);
    let (b, first, new_bytes) = zones.by_ref().take(2).find(|z| z.2 < 5_000_000).or_else(|| zones.next()).unwrap();
    let src = b.path("src");
    assert!(new_bytes > 0 && new_bytes < 5_000_000, "only new chunks are stored: {new_bytes}");
    b.expect(0, &["check", "--read-data"]);
    b.expect(0, &["restore", "1", "--to", "one", "--verify"]);
    b.expect(0, &["restore", "latest", "--to", "two"]);
    assert_eq!(tree(&b.restored("one")), first);
    assert_eq!(tree(&b.restored("two")), tree(&src));
    let one = fs::metadata(b.restored("two").join("a/one")).unwrap();
    assert_eq!(one.ino(), fs::metadata(b.restored("two").join("hard")).unwrap().ino());
    // Run again over what is there: nothing needs to be written.
    let again = b.expect(0, &["--json", "restore", "latest", "--to", "two"]);
    let again: serde_json::Value = serde_json::from_str(again.lines().last().unwrap()).unwrap();
    assert_eq!(again["bytes"], 0, "{again}");
    assert_eq!(tree(&b.restored("two")), tree(&src));
}

#[test]
fn a_changed_byte_is_named_and_never_restored() {
    let b = Bench::new();
    fill(&b.path("src"));
    b.init_and_back_up();
    b.damage_largest_sector();
    b.expect(0, &["check"]);
    b.says_all(5, &["check", "--read-data"], &["DAMAGED", "contains", "a/b/large"]);
    let status = b.status();
    assert_eq!(
        (&status["reliability"]["number"], &status["availability"]["number"]),
        (&5.into(), &6.into()),
        "{status}"
    );
    assert_eq!(status["reliability"]["commands"][0], "zoneward backup", "{status}");
    b.says(5, &["restore", "latest", "--to", "out"], "NOT restored");
    for (path, .., content) in tree(&b.restored("out")).into_iter().filter(|e| !e.5.is_empty()) {
        let original = b.path("src").join(&path);
        let original = match fs::symlink_metadata(&original).unwrap().is_symlink() {
            true => fs::read_link(original).unwrap().into_os_string().into_encoded_bytes(),
            false => fs::read(original).unwrap(),
        };
        assert_eq!(content, original, "{}", path.display());
    }
    // The way out that `status` names: what is there today is whole again.
    b.expect(0, &["backup", "--full"]);
    let status = b.status();
    assert!(status["reliability"]["reason"].as_str().unwrap().contains("the same disk"), "{status}");
    let also = status["reliability"]["also"].as_array().unwrap();
    assert!(also.iter().any(|f| f["reason"].as_str().unwrap().contains("older checkpoints")), "{status}");
    b.expect(0, &["restore", "latest", "--to", "whole"]);
    assert_eq!(tree(&b.path("src")), tree(&b.restored("whole")));
}

#[ignore = "slow"]
#[test]
fn safety_rules_refuse_with_their_own_codes() {
    let b = Bench::new();
    b.expect(10, &["status"]);
    b.init();
    b.expect(4, &["init", "--target", "other"]);
    b.expect(2, &["backup"]);
    b.write("src/file", b"content");
    b.expect(0, &["backup", "src"]);
    fs::remove_file(b.path("src/file")).unwrap();
    b.expect(4, &["backup"]);
    b.expect(0, &["backup", "--allow-empty"]);
    b.expect(1, &["restore", "99", "--to", "out"]);
    assert!(!b.path("out").exists());
    exits(12, b.command(&["key", "passphrase"]).env("ZONEWARD_PASSPHRASE", "wrong"));
    for name in ["secrets/zone-secret", "secrets/node-identity", "owner-key.json", "zone.redb", "recovery-kit.html"] {
        let mode = fs::metadata(b.path("zone").join(name)).unwrap().mode();
        assert_eq!(mode & 0o077, 0, "{name} can be read by others");
    }
}

/// Lets a child run until `ready`, then holds it, sends the signal and lets it go on: it meets the signal in its work.
fn interrupt(mut child: Running, signal: rustix::process::Signal, ready: impl Fn() -> bool) -> Output {
    use rustix::process::{Pid, Signal, kill_process};
    stop_when(&mut child, ready);
    for s in [signal, Signal::CONT] {
        kill_process(Pid::from_child(&child), s).unwrap();
    }
    child.wait_with_output()
}

#[ignore = "slow"]
#[test]
fn an_interrupt_stops_cleanly_and_the_next_run_goes_on() {
    use rustix::process::Signal;
    let b = Bench::new();
    for i in 0..24 {
        fs::write(b.path("src").join(format!("{i}")), noise(i, 8 << 20)).unwrap();
    }
    b.init();
    let spawn = |args: &[&str]| Running(b.command(args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
    let zone = fs::read_dir(b.path("target/zones")).unwrap().next().unwrap().unwrap().path();
    let waiting = || fs::read_dir(zone.join("incoming")).map_or(0, |d| d.count());
    let cut = interrupt(spawn(&["backup", "src"]), Signal::INT, || waiting() > 0);
    assert_eq!(cut.status.code(), Some(130), "{}", String::from_utf8_lossy(&cut.stderr));
    assert!(String::from_utf8_lossy(&cut.stderr).contains("error[ZW-1900] interrupted"));
    // It tidied up behind itself: nothing waits half written on the target.
    assert_eq!(waiting(), 0);
    b.says(0, &["backup", "src"], "resumed and finished");
    let begun = || b.restored("out").join("0").exists();
    ended_with(130, &interrupt(spawn(&["restore", "latest", "--to", "out"]), Signal::TERM, begun));
    b.expect(0, &["restore", "latest", "--to", "out"]);
    assert_eq!(tree(&b.path("src")), tree(&b.restored("out")));
    // Files that were put aside by then are named.
    for i in 0..24 {
        fs::write(b.restored("out").join(format!("{i}")), "work of somebody").unwrap();
    }
    let moved = || fs::read_dir(b.path("out")).unwrap().count() > 1;
    let cut = interrupt(spawn(&["restore", "latest", "--to", "out"]), Signal::INT, moved);
    let said = String::from_utf8_lossy(&cut.stderr);
    assert!(
        cut.status.code() == Some(130) && said.contains(" may not be in any checkpoint: it was saved as "),
        "{said}"
    );
    b.expect(0, &["restore", "latest", "--to", "out"]);
    assert_eq!(tree(&b.path("src")), tree(&b.restored("out")));
    b.expect(0, &["check", "--read-data"]);
}

#[ignore = "slow"]
#[test]
fn the_levels_follow_what_is_done_and_are_told_in_two_languages() {
    let (b, other_disk) = (Bench::new(), tempfile::tempdir_in("/dev/shm").unwrap());
    let (far, unplugged) = (other_disk.path().join("far"), other_disk.path().join("unplugged"));
    fill(&b.path("src"));
    b.init();
    let number = |what: &str| b.status()[what]["number"].as_u64().unwrap();
    assert_eq!((number("reliability"), number("availability")), (3, 3), "no source yet, one node");
    b.expect(0, &["source", "add", "src"]);
    assert_eq!(number("reliability"), 5, "one disk lost would lose it");
    b.expect(0, &["backup"]);
    assert_eq!(number("reliability"), 5, "the target lies on the disk of the source");
    b.expect(0, &["target", "add", far.to_str().unwrap(), "--domain", "uncle"]);
    b.expect(0, &["backup"]);
    assert_eq!(number("reliability"), 3, "the recovery kit would be lost with this device");
    fs::rename(b.path("zone/recovery-kit.html"), b.path("printed.html")).unwrap();
    assert_eq!(number("reliability"), 1, "a copy lies at another place");
    let english =
        b.says(0, &["--lang", "en", "status"], "safety rating 1 of 7 (1 is best)  safe: even if the whole site");
    assert!(english.contains("zoneward node invite"), "{english}");
    let chinese =
        b.command(&["status"]).env_remove("LC_ALL").env_remove("LC_MESSAGES").env("LANG", "zh_CN.UTF-8").output();
    let chinese = String::from_utf8(chinese.unwrap().stdout).unwrap();
    assert!(chinese.contains("安全评级 1/7（1 为最佳）  安全：即使整个场所损毁"), "{chinese}");
    assert!(chinese.contains("zoneward node invite"), "{chinese}");
    b.expect(2, &["--lang", "fr", "status"]);

    // The target elsewhere is away: nothing is lost by that, and all can be had from the other.
    fs::rename(&far, &unplugged).unwrap();
    assert_eq!((number("reliability"), number("availability")), (1, 3));
    b.expect(7, &["check", "--read-data"]);
    assert!(b.status()["all_read"].is_null(), "what is away was not read");
    fs::rename(b.path("target"), b.path("unplugged-too")).unwrap();
    assert_eq!((number("reliability"), number("availability")), (1, 6));
    fs::rename(&unplugged, &far).unwrap();
    assert_eq!((number("reliability"), number("availability")), (1, 3));
}

#[test]
fn a_target_out_of_reach_is_told_from_damage() {
    let b = Bench::new();
    fill(&b.path("src"));
    b.init_and_back_up();
    fs::rename(b.path("target"), b.path("unplugged")).unwrap();
    b.says(7, &["restore", "latest", "--to", "out"], "NOT restored");
    fs::rename(b.path("unplugged"), b.path("target")).unwrap();
    b.expect(0, &["restore", "latest", "--to", "out"]);
    assert_eq!(tree(&b.path("src")), tree(&b.restored("out")));
}

/// A full disk under standard output hides nothing: the command goes on, and its exit code counts.
#[test]
fn a_command_whose_output_cannot_be_written_finishes_and_exits_with_an_error() {
    let b = Bench::new();
    fs::write(b.path("src/a"), vec![7; 300_000]).unwrap();
    b.expect(0, &["init", "--target", "target", "--sector-min", "1MiB"]);
    b.expect(0, &["backup", "src", "--copies", "1"]);
    let full = |args: &[&str]| {
        let out = fs::File::options().write(true).open("/dev/full").unwrap();
        b.command(args).stdout(out).output().unwrap()
    };
    let o = full(&["checkpoints"]);
    assert_eq!(o.status.code(), Some(1), "{}", String::from_utf8_lossy(&o.stderr));
    assert!(String::from_utf8_lossy(&o.stderr).contains("ZW-1702"));
    assert_eq!(full(&["--json", "status"]).status.code(), Some(1));
    ended_with(1, &full(&["restore", "latest", "--to", "out"]));
    let back = b.path("out").join(b.path("src/a").strip_prefix("/").unwrap());
    assert_eq!(fs::read(back).unwrap().len(), 300_000, "the restore goes on to its end");
    // Damage stays damage.
    let sectors = Command::new("find").arg(b.path("target")).args(["-name", "*.zws"]).output().unwrap();
    for path in String::from_utf8(sectors.stdout).unwrap().lines() {
        let mut bytes = fs::read(path).unwrap();
        let at = bytes.len() / 2;
        bytes[at] ^= 1;
        fs::write(path, bytes).unwrap();
    }
    assert_eq!(full(&["check", "--read-data"]).status.code(), Some(5));
}

/// Directories alone are what is left of a mount, or of a deletion.
#[test]
fn a_source_without_its_files_is_refused_until_a_person_says_so() {
    let b = Bench::new();
    b.write("src/d/a", b"a");
    b.expect(0, &["init", "--target", "target"]);
    b.expect(0, &["backup", "src", "--copies", "1"]);
    fs::remove_file(b.path("src/d/a")).unwrap();
    symlink("x", b.path("src/link")).unwrap();
    exits(4, &mut b.command(&["backup"]));
    b.expect(0, &["backup", "--allow-empty"]);
}

/// Words and target open nothing without the owner's sealed key: a backup puts it back.
#[test]
fn an_owner_key_that_is_gone_from_a_target_comes_back() {
    let b = Bench::new();
    b.write("src/a", b"a");
    b.expect(0, &["init", "--target", "target"]);
    b.expect(0, &["backup", "src", "--copies", "1"]);
    let found = Command::new("find").arg(b.path("target")).args(["-name", "owner-key.json"]).output().unwrap();
    let path = PathBuf::from(String::from_utf8(found.stdout).unwrap().trim());
    let kept = fs::read(&path).unwrap();
    for spoil in [None, Some(&b"garbage"[..])] {
        match spoil {
            None => fs::remove_file(&path).unwrap(),
            Some(bytes) => fs::write(&path, bytes).unwrap(),
        }
        b.write("src/a", format!("{spoil:?}"));
        b.expect(0, &["backup"]);
        assert_eq!(fs::read(&path).unwrap(), kept);
    }
}

#[test]
fn hard_links_are_restored_as_hard_links() {
    let b = Bench::new();
    let src = b.path("src");
    for dir in ["a", "b", "c"] {
        fs::create_dir_all(src.join(dir)).unwrap();
    }
    fs::write(src.join("a/file"), noise(1, 100_000)).unwrap();
    symlink("nowhere", src.join("a/link")).unwrap();
    rustix::fs::mknodat(rustix::fs::CWD, src.join("a/fifo"), rustix::fs::FileType::Fifo, 0o640.into(), 0).unwrap();
    for name in ["file", "link", "fifo"] {
        for dir in ["b", "c"] {
            fs::hard_link(src.join("a").join(name), src.join(dir).join(name)).unwrap();
        }
    }
    let same = |top: &std::path::Path, dirs: &[&str]| {
        for name in ["file", "link", "fifo"] {
            let mut all: Vec<_> =
                dirs.iter().map(|d| fs::symlink_metadata(top.join(d).join(name)).unwrap().ino()).collect();
            all.dedup();
            assert_eq!(all.len(), 1, "{name} in {dirs:?}");
        }
        assert_eq!(fs::read(top.join(dirs[0]).join("file")).unwrap(), noise(1, 100_000));
        assert_eq!(fs::read_link(top.join(dirs[0]).join("link")).unwrap(), PathBuf::from("nowhere"));
    };
    b.init_and_back_up();
    b.expect(0, &["restore", "latest", "--to", "all"]);
    same(&b.restored("all"), &["a", "b", "c"]);
    assert_eq!(tree(&b.restored("all")), tree(&src));
    // The first names are not wanted: what they are names of comes under the others.
    let some = [src.join("b"), src.join("c")];
    let some: Vec<&str> = some.iter().map(|p| p.to_str().unwrap()).collect();
    b.expect(0, &[&["restore", "latest"], &some[..], &["--to", "some"]].concat());
    same(&b.restored("some"), &["b", "c"]);
    // The first names are taken by something else. Where that stays, the others have it all the same; else it is put
    // aside.
    let mine = |to: &str| -> Vec<PathBuf> {
        tree(&b.path(to)).into_iter().map(|e| e.0).filter(|path| path.ends_with("mine")).collect()
    };
    for to in ["taken", "freed"] {
        for name in ["file", "link", "fifo"] {
            let taken = b.restored(to).join("a").join(name);
            write_file(&taken.join("mine"), b"mine");
        }
    }
    let before = mine("taken");
    b.says(0, &["restore", "latest", "--to", "taken", "--overwrite", "never"], "left unchanged: 3 entries");
    assert_eq!(mine("taken"), before);
    same(&b.restored("taken"), &["b", "c"]);
    b.expect(0, &["restore", "latest", "--to", "freed"]);
    same(&b.restored("freed"), &["a", "b", "c"]);
    let kept = mine("freed");
    assert!(kept.len() == 3 && kept.iter().all(|p| p.to_string_lossy().starts_with(".zoneward-kept-")), "{kept:?}");
    b.expect(0, &["check", "--read-data"]);
}

#[test]
fn holes_of_a_sparse_file_take_no_space_in_sectors_or_after_a_restore() {
    let b = Bench::new();
    let sparse = b.path("src/sparse");
    fs::write(&sparse, noise(3, 300_000)).unwrap();
    fs::File::options().write(true).open(&sparse).unwrap().set_len(8 << 30).unwrap();
    b.init_and_back_up();
    let o = b.run(&["--json", "sector", "ls"]);
    let all: serde_json::Value = serde_json::from_slice(&o.stdout).unwrap();
    let largest = all["sectors"].as_array().unwrap().iter().map(|s| s["class_bytes"].as_u64().unwrap()).max();
    assert_eq!(largest, Some(1 << 20), "{all}");
    b.expect(0, &["restore", "latest", "--to", "out"]);
    let back = fs::metadata(b.restored("out").join("sparse")).unwrap();
    assert_eq!(back.len(), 8 << 30);
    assert!(back.blocks() * 512 < 2_000_000, "holes were filled");
}

#[test]
fn a_hard_link_to_a_damaged_file_is_reported_as_damaged() {
    let b = Bench::new();
    let src = b.path("src");
    fs::write(src.join("a"), noise(2, 3_000_000)).unwrap();
    fs::hard_link(src.join("a"), src.join("b")).unwrap();
    b.init_and_back_up();
    b.damage_largest_sector();
    let o = b.run(&["--json", "restore", "latest", "--to", "out"]);
    assert_eq!(o.status.code(), Some(5));
    let said = String::from_utf8(o.stdout).unwrap();
    let summary: serde_json::Value = serde_json::from_str(said.lines().last().unwrap()).unwrap();
    assert_eq!((&summary["failed"], &summary["damaged"]), (&2.into(), &2.into()), "{said}");
}

#[test]
fn a_resumed_backup_counts_what_was_stored_before_the_cut() {
    let b = Bench::with_zone();
    let write = |name: String, seed| fs::write(b.path("src").join(name), noise(seed, 100 << 10)).unwrap();
    (0..30).for_each(|i| write(format!("{i:02}"), i));
    b.expect(0, &["backup", "src"]);
    fs::remove_file(b.path("src/00")).unwrap();
    (1..26).for_each(|i| write(format!("{i:02}"), 100 + i));
    (1..26).for_each(|i| write(format!("{i:02}-new"), 200 + i));
    let mut cut = b.command(&["backup"]);
    assert_eq!(cut.env("ZONEWARD_POINT", "seal-recorded:after:1").output().unwrap().status.code(), None);
    // One that is stored already changes again, and counts once.
    write("01".into(), 300);
    let made = b.json(&["backup"]);
    let counted = ["new", "changed", "gone"].map(|key| made["sources"][0][key].as_u64().unwrap());
    // The folder itself has changed too.
    assert_eq!((&made["resumed"], counted), (&true.into(), [25, 26, 1]), "{made}");
    assert!(made["sources"][0]["new_bytes"].as_u64().unwrap() < 40 * (100 << 10), "nothing was kept: {made}");
    assert!(b.status()["troubles"].as_array().unwrap().iter().any(|t| t["kind"] == "sudden-change"));
}

#[test]
fn status_calls_a_backup_cut_only_if_nobody_works_in_the_home() {
    let b = Bench::with_zone();
    b.write("src/a", "a");
    b.command(&["backup", "src"]).env("ZONEWARD_POINT", "seal:before:1").output().unwrap();
    let is_cut = || b.status()["troubles"].as_array().unwrap().iter().any(|t| t["kind"] == "backup-cut");
    assert!(is_cut());
    let _working = zoneward_zone::home::StateDir::open(&b.path("zone")).unwrap();
    assert_eq!((is_cut(), &b.status()["running"]), (false, &1.into()));
}
