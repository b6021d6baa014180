//! `ls`, `find` and `versions`, and the index that they use.

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::PathBuf;
use std::process::Stdio;

use crate::support::{
    ANN, Bench, Disk, Running, copy_all, daemon, files_below, furnish, give, json_lines, stop_when, text, thaw, until,
};

fn indexes(b: &Bench) -> Vec<PathBuf> {
    files_below(&b.path("zone/catalogs")).into_iter().filter(|f| f.extension().is_some_and(|e| e == "idx")).collect()
}

fn backed_up() -> Bench {
    let b = Bench::with_zone();
    furnish(&b.path("src"), &["a", "Müller 1", "Müller 2"]);
    b.expect(0, &["backup", "src", "--copies", "1"]);
    b
}

/// The first and last checkpoint of each version, and what `cat` gives there.
fn versions(b: &Bench, path: &str) -> Vec<String> {
    let items = json_lines(&b.run(&["--json", "versions", path])).into_iter().filter(|l| l["type"] == "item");
    let line = |v: serde_json::Value| {
        let (first, last) = (&v["first"]["seq"], &v["last"]["seq"]);
        let cat = b.run(&["cat", &format!("{first}:{path}")]);
        assert_eq!(v["gone"], !cat.status.success());
        format!("{first}-{last} {}", String::from_utf8_lossy(&cat.stdout))
    };
    items.map(line).collect()
}

#[test]
#[ignore = "slow"]
fn versions_follow_edits_deletions_full_backups_forget_and_prune() {
    let b = backed_up();
    let note = b.path("src/note");
    for (content, full) in [("one", false), ("one", true), ("two", false), ("", false), ("one", true)] {
        if content.is_empty() { fs::remove_file(&note) } else { fs::write(&note, content) }.unwrap();
        b.expect(0, if full { &["backup", "--full"] } else { &["backup"] });
    }
    symlink("src", b.path("link")).unwrap();
    for path in ["src/note", "link/note"] {
        assert_eq!(versions(&b, path), ["2-3 one", "4-4 two", "5-5 ", "6-6 one"]);
    }
    b.says(1, &["versions", "src/never"], "zoneward find");
    b.says(1, &["restore", "5:src/note", "--to", "out"], "zoneward restore 6:");

    b.expect(0, &["forget", "1", "2", "4", "--apply", "--now"]);
    let said = b.expect(0, &["versions", "src/note"]);
    let forgotten: Vec<_> = said.lines().filter(|line| line.contains("forgotten, kept until")).collect();
    assert!(matches!(forgotten[..], [line] if line.starts_with("4 ")), "{said}");
    let before = indexes(&b);
    b.expect(0, &["backup"]);
    assert_eq!(versions(&b, "src/note"), ["3-3 one", "5-5 ", "6-7 one"]);
    assert_eq!(before.iter().filter(|f| !f.exists()).count(), 1, "layer 1 has left; the short layer 2 had no index");
    let listing = b.expect(0, &["ls", "-l", "5"]);
    b.expect(0, &["prune", "--apply", "--owner", "--max-waste", "0"]);
    assert_eq!(b.expect(0, &["ls", "-l", "5"]), listing);
    assert_eq!(versions(&b, "src/note")[..2], ["3-3 one", "5-5 "]);
}

#[test]
fn answers_are_the_same_whatever_happens_to_the_index() {
    let b = backed_up();
    assert!(indexes(&b).is_empty(), "a short backup makes no index");
    let all = [(); 4].map(|()| b.command(&["find", "f"]).stdout(Stdio::piped()).spawn().unwrap());
    let all = all.map(|child| text(&child.wait_with_output().unwrap()));
    assert!(all.iter().all(|said| said.lines().count() == 3), "{all:?}");
    let same = |case: &str| assert_eq!(b.expect(0, &["find", "f"]), all[0], "{case}");
    same("saved");
    let index = indexes(&b).remove(0);
    let whole = fs::read(&index).unwrap();
    assert_eq!(index.metadata().unwrap().mode() & 0o777, 0o600);
    fs::write(&index, &whole[..whole.len() / 2]).unwrap();
    same("half written, as after a kill");
    assert_eq!(fs::read(&index).unwrap(), whole);

    fs::remove_dir_all(b.path("zone/catalogs")).unwrap();
    same("from the target");
    fs::rename(b.path("target"), b.path("away")).unwrap();
    same("from the index alone");
    fs::remove_file(&index).unwrap();
    b.expect(7, &["find", "f"]);
    fs::rename(b.path("away"), b.path("target")).unwrap();

    if let Some(disk) = Disk::small(&b.path("small"), "32m") {
        copy_all(&b.path("zone"), &disk.path().join("zone"));
        fs::write(disk.path().join("filler"), vec![1; 32 << 20]).unwrap_err();
        assert_eq!(b.expect(0, &["--home", "small/zone", "find", "f"]), all[0], "on a full disk");
        give(&b.path("zone"), ANN);
        same("with sudo");
        assert_eq!(index.metadata().unwrap().uid(), ANN);
        give(&b.path("zone"), 0);
        fs::remove_file(&index).unwrap();
    }
    let _up = daemon(&b);
    same("beside a daemon");
    let hint = "nothing found\n2 names contain it: zoneward find '*Müller*'\n";
    assert_eq!(b.expect(1, &["find", "Müller"]), hint);
    assert_eq!(b.expect(1, &["find", "Meier"]), "nothing found\n");
}

#[ignore = "slow"]
#[test]
fn a_long_backup_leaves_an_index_with_and_without_a_daemon() {
    let b = Bench::of_many_files();
    b.init();
    // Long paths make a long catalog of few files.
    let deep = (0..14).fold(b.path("src"), |path, i| path.join(format!("{i:0250}")));
    fs::create_dir_all(&deep).unwrap();
    (0..5_000).for_each(|i| fs::write(deep.join(i.to_string()), "").unwrap());
    let all_indexed = || {
        let (files, indexes) = (files_below(&b.path("zone/catalogs")).len(), indexes(&b).len());
        (files == 2 * indexes).then_some(indexes)
    };
    // While it indexes, the checkpoint has its tag and the state directory is free.
    let mut backup =
        Running(b.command(&["--quiet", "backup", "src", "--copies", "1", "--tag", "kept"]).spawn().unwrap());
    stop_when(&mut backup, || !indexes(&b).is_empty());
    b.expect(0, &["tag", "latest", "--add", "second"]);
    b.says(0, &["checkpoints"], "kept");
    thaw(&backup);
    assert!(backup.wait().unwrap().success());
    let first = all_indexed().unwrap();
    indexes(&b).iter().for_each(|index| fs::remove_file(index).unwrap());
    b.expect(0, &["backup", "--synthetic"]);
    assert!(all_indexed().is_some());
    let _up = daemon(&b);
    b.expect(0, &["backup", "--full"]);
    assert!(until("the second catalog has its index", all_indexed) > first);
    b.says(0, &["find", "4999"], "/4999");
}

#[test]
fn a_listing_that_waits_for_its_reader_keeps_no_backup_out() {
    let b = backed_up();
    (0..600).for_each(|i| b.write(&format!("src/{i:0250}"), ""));
    b.expect(0, &["backup"]);
    let mut ls = b.command(&["ls"]).stdout(Stdio::piped()).spawn().unwrap();
    // The listing is longer than a pipe holds.
    std::io::Read::read_exact(ls.stdout.as_mut().unwrap(), &mut [0]).unwrap();
    b.expect(0, &["backup"]);
    assert_eq!(text(&ls.wait_with_output().unwrap()).lines().count(), 607);
}

#[test]
fn names_of_a_write_only_source_are_not_saved_in_a_home_without_its_catalogs() {
    let b = backed_up();
    fs::remove_dir_all(b.path("zone/catalogs")).unwrap();
    let listing = b.expect(0, &["ls"]);
    assert_eq!(indexes(&b).len(), 1);
    b.expect(0, &["source", "set", "src", "--write-only"]);
    b.expect(0, &["source", "forget-keys", "src"]);
    assert!(indexes(&b).is_empty());
    assert_eq!(b.expect(0, &["ls", "--with-owner-key"]), listing);
    assert!(indexes(&b).is_empty());
    for args in [&["ls"][..], &["find", "f"], &["versions", "src/a/f"]] {
        assert!(text(&b.run(args)).contains("ZW-1691"), "{args:?}");
    }
    b.expect(0, &["backup"]);
    b.says(3, &["versions", "src/a/f"], "--with-owner-key");
}

#[test]
#[ignore = "slow"]
fn a_restore_without_local_catalogs_fetches_only_the_parts_that_it_needs() {
    let b = Bench::with_zone();
    // Long link targets make a catalog of several parts from few files.
    for folder in 0..40 {
        b.write(&format!("src/{folder:02}/note"), format!("note {folder}"));
        for link in 0..500 {
            symlink("x".repeat(1000), b.path(&format!("src/{folder:02}/{link}"))).unwrap();
        }
    }
    for name in ["src/39/y", "src/39/z"] {
        fs::hard_link(b.path("src/00/note"), b.path(name)).unwrap();
    }
    b.expect(0, &["backup", "src"]);
    let parts = || files_below(&b.path("zone/catalogs")).len() - indexes(&b).len();
    assert!(parts() >= 8, "{}", parts());
    fs::remove_dir_all(b.path("zone/catalogs")).unwrap();
    b.expect(0, &["restore", "latest", "src/39/y", "src/39/z", "--to", "out"]);
    assert!((2..=3).contains(&parts()), "{}", parts());
    let restored = files_below(&b.path("out"));
    assert_eq!(restored.len(), 2);
    for file in restored {
        assert_eq!((fs::read_to_string(&file).unwrap(), file.metadata().unwrap().nlink()), ("note 0".into(), 2));
    }
}
