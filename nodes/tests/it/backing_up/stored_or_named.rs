//! A backup holds each file that it calls stored, and names the files that it no longer holds.

use std::fs;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixListener;

use rustix::fs::{CWD, FileType, mknodat};

use crate::support::{Bench, Disk, names, noise, target_server};

#[test]
fn a_device_pipe_or_socket_is_no_source() {
    let b = Bench::with_zone();
    b.write("src/f", "f");
    mknodat(CWD, b.path("pipe"), FileType::Fifo, 0o600.into(), 0).unwrap();
    drop(UnixListener::bind(b.path("socket")).unwrap());
    symlink("pipe", b.path("link")).unwrap();
    for path in ["pipe", "socket", "link", "/dev/null"] {
        for args in [&["backup", path][..], &["source", "add", path]] {
            b.says_all(1, args, &["ZW-1403", "only files and folders can be backed up"]);
        }
    }
    b.says(3, &["backup", "src", "pipe"], "pipe cannot be a source");
    assert_eq!(b.json(&["source", "ls"])["sources"].as_array().unwrap().len(), 1);
    // A source whose link leads to one later.
    symlink("src/f", b.path("current")).unwrap();
    b.expect(0, &["backup", "current"]);
    fs::remove_file(b.path("current")).unwrap();
    symlink("pipe", b.path("current")).unwrap();
    b.says(3, &["backup", "--allow-empty"], "only files and folders can be backed up");
    assert_eq!(b.expect(0, &["cat", "latest", &b.arg("current")]), "f");
}

#[test]
fn the_advice_for_an_emptied_source_empties_no_other() {
    let b = Bench::with_zone();
    fs::create_dir(b.path("ann's mail")).unwrap();
    for file in ["ann's mail/f", "src/f"] {
        b.write(file, "f");
    }
    b.expect(0, &["backup", "ann's mail", "src"]);
    fs::remove_file(b.path("ann's mail/f")).unwrap();
    let said = b.expect(4, &["backup"]);
    let advice = said.lines().find_map(|line| line.split_once(": zoneward backup ")).unwrap().1;
    let words = std::process::Command::new("sh").arg("-c").arg(format!("printf '%s\\n' {advice}")).output().unwrap();
    let words = String::from_utf8(words.stdout).unwrap();
    fs::remove_file(b.path("src/f")).unwrap();
    b.expect(0, &["backup"].into_iter().chain(words.lines()).collect::<Vec<_>>());
    assert_eq!(b.expect(0, &["cat", "latest", &b.arg("src/f")]), "f");
    b.says(0, &["backup", "--allow-empty"], "src: most stored files are gone: 1 of 1");
}

#[test]
fn stored_files_that_drop_out_are_named_once_with_the_reason() {
    let b = Bench::with_zone();
    for folder in ["src/cache", "src/old", "src/photos"] {
        fs::create_dir(b.path(folder)).unwrap();
        fs::write(b.path(folder).join("f"), "f").unwrap();
    }
    b.write("src/f", "f");
    b.expect(0, &["backup", "src", "--exclude-caches", "--one-file-system"]);
    b.write("src/cache/CACHEDIR.TAG", "Signature: 8a477f597d28d172789f06886806bc55");
    let disk = Disk::small(&b.path("src/photos"), "1m");
    let said = b.expect(0, &["-q", "backup", "src", "--exclude", "old"]);
    let mounted = disk.as_ref().map(|_| "(photos): the path is now on another file system");
    for part in ["(cache): a CACHEDIR.TAG", "(old): they are now excluded"].into_iter().chain(mounted) {
        assert!(said.contains(&format!("no longer backed up: 1 {part}")), "{said}");
    }
    assert_eq!(b.expect(0, &["-q", "backup"]), "");
}

#[test]
fn stored_files_that_a_new_mount_hides_are_named() {
    let b = Bench::with_zone();
    fs::create_dir(b.path("src/photos")).unwrap();
    for file in ["src/f", "src/photos/p"] {
        b.write(file, "f");
    }
    b.expect(0, &["backup", "src"]);
    let Some(_disk) = Disk::small(&b.path("src/photos"), "1m") else { return };
    b.write("src/photos/q", "q");
    b.says(0, &["backup"], "1 (photos): they are hidden by a file system that was mounted there");
    fs::remove_file(b.path("src/photos/q")).unwrap();
    assert!(!b.expect(0, &["backup"]).contains("no longer backed up"), "this one was deleted");
}

#[ignore = "slow"]
#[test]
fn files_that_vanish_at_once_raise_an_alarm_and_the_rules_spare_them() {
    for (excluded, kind) in [(false, "--tag=t"), (false, "--full"), (true, "--exclude=*.mp3")] {
        let b = Bench::with_zone();
        let songs: Vec<_> = (0..30).map(|i| b.path(&format!("src/{i}.mp3"))).collect();
        songs.iter().for_each(|song| fs::write(song, "la").unwrap());
        b.write("src/note", noise(1, 100_000));
        b.expect(0, &["backup", "src"]);
        songs.iter().filter(|_| !excluded).for_each(|song| fs::remove_file(song).unwrap());
        let said = b.expect(0, &["-q", "backup", "src", kind]);
        assert_eq!(said.contains("most stored files are gone: 30 of 31"), !excluded, "{said}");
        let issues = b.status()["troubles"].clone();
        assert_eq!(issues.as_array().unwrap().iter().any(|t| t["kind"] == "sudden-change"), !excluded);
        let shown = b.expect(0, &["forget", "--keep-last", "1"]);
        assert_eq!(shown.contains("before a sudden change"), !excluded, "{shown}");
    }
}

#[test]
fn the_backups_of_the_zone_are_left_out_wherever_they_lie() {
    let b = Bench::with_zone();
    b.write("src/f", noise(1, 100_000));
    b.expect(0, &["backup", "src"]);
    b.expect(0, &["target", "add", "src/disk"]);
    b.expect(0, &["backup"]);
    b.says(0, &["backup"], "left out as Zoneward's own: 1 (disk/zones/");
    b.expect(0, &["restore", "latest", "--to", "out"]);
    assert_eq!(names(&b.restored("out").join("disk/zones")), [""; 0]);
    let store = format!("src/disk/zones/{}", names(&b.path("src/disk/zones"))[0]);
    b.says(4, &["backup", &store], "it contains the backups of this zone");
    // Those of another zone are files like all others.
    b.expect(0, &["--home", "other", "init", "--target", "src/friend", "--sector-min", "1MiB"]);
    b.expect(0, &["--home", "other", "backup", "src/f"]);
    b.expect(0, &["backup"]);
    b.expect(0, &["restore", "latest", "--to", "again"]);
    assert_eq!(names(&b.restored("again").join("friend/zones")).len(), 1);
}

#[test]
fn the_backups_in_the_data_of_a_server_are_left_out_and_never_deleted() {
    let b = Bench::new();
    let (_server, url, _) = target_server(&b);
    b.expect(0, &["init", "--target", &url, "--credentials-file", "credentials", "--sector-min", "1MiB"]);
    b.expect(0, &["backup", "server"]);
    let alias = &names(&b.path("server/zones"))[0];
    b.says(0, &["backup"], &format!("zones/{alias}"));
    assert!(!b.expect(0, &["ls", "latest"]).contains(alias));
    let said = b.expect(0, &["restore", "latest", "--in-place", "--delete", "-n"]);
    assert!(!said.contains(alias), "{said}");
}

#[test]
fn settings_and_tags_outlast_a_cut_and_a_dry_run_changes_none() {
    let b = Bench::with_zone();
    for name in ["src/f", "src/thesis.doc"] {
        b.write(name, name);
    }
    b.expect(0, &["backup", "src", "--exclude", "*.doc"]);
    b.write("src/g", "g");
    fs::rename(b.path("target"), b.path("away")).unwrap();
    assert!(!b.run(&["backup", "--tag", "first"]).status.success());
    fs::rename(b.path("away"), b.path("target")).unwrap();
    let settings = || {
        let source = b.json(&["source", "ls"])["sources"][0].clone();
        (source["excludes"].clone(), source["priority"].clone())
    };
    let before = settings();
    b.expect(0, &["backup", "-n", "src", "--exclude", "g"]);
    b.says(4, &["backup", "src", "--exclude", "*"], "the source's settings are unchanged");
    assert_eq!(settings(), before);
    let said = b.expect(0, &["backup", "src", "--exclude", "", "--priority", "3", "--tag", "second"]);
    assert!(said.contains("resumed and finished") && said.contains("no longer excluded: *.doc"), "{said}");
    assert_eq!(settings(), (serde_json::json!([]), 3.into()));
    let all = b.json(&["checkpoints"])["checkpoints"].clone();
    assert_eq!(
        all.as_array().unwrap().iter().find(|c| c["seq"] == 2).unwrap()["tags"],
        serde_json::json!(["first", "second"])
    );
}
