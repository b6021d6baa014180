//! Files that a program keeps writing during their backup.

use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::support::{Bench, Disk, exits, kept_folders, noise, rescue_script, set_mode, text, write_file};

const LEN: u64 = 4 << 20;

/// A file with the same counter in its first and its last eight bytes.
fn image() -> Vec<u8> {
    [&[0; 8][..], &noise(1, LEN as usize - 16), &[0; 8]].concat()
}

/// Runs a backup while a thread keeps raising the first counter of a file, and then its last one.
fn backup_while_written(b: &Bench, path: &Path) -> Output {
    let file = fs::OpenOptions::new().write(true).open(path).unwrap();
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for count in (1u64..).take_while(|_| !stop.load(Ordering::Relaxed)) {
                file.write_all_at(&count.to_le_bytes(), 0).unwrap();
                file.write_all_at(&count.to_le_bytes(), LEN - 8).unwrap();
            }
        });
        let output = b.run(&["backup"]);
        stop.store(true, Ordering::Relaxed);
        output
    })
}

/// Makes a backup in which the file is torn, and returns the content of its last intact version.
fn tear(b: &Bench, path: &Path, mut intact: Vec<u8>) -> Vec<u8> {
    // On a busy machine, the writer may not run during a reading.
    for _ in 0..20 {
        if backup_while_written(b, path).status.code() == Some(3) {
            return intact;
        }
        intact = b.run(&["cat", "latest", path.to_str().unwrap()]).stdout;
    }
    panic!("the file was never torn");
}

fn intact_in(dir: &Path) -> Vec<PathBuf> {
    let all = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    all.filter(|path| path.to_string_lossy().contains("vault.img.intact-")).collect()
}

#[test]
#[ignore = "slow"]
fn a_torn_file_keeps_its_last_intact_version_and_is_restored_with_it() {
    let b = Bench::new();
    let vault = b.path("src/dir/vault.img");
    write_file(&vault, image());
    set_mode(&vault, 0o640);
    b.write("src/dir/vault.img-notes/a", "sorts between the two versions");
    b.init();
    b.expect(0, &["retention", "set", "--keep-last", "1"]);
    b.expect(0, &["source", "add", "src", "--snapshot", "off"]);
    b.expect(0, &["backup"]);
    let intact = tear(&b, &vault, image());
    let intact = tear(&b, &vault, intact);
    assert_eq!(b.json(&["checkpoints"])["checkpoints"].as_array().unwrap().len(), 2);
    b.says(0, &["forget"], "last intact version of a file");

    let has_both = |dir: &Path| {
        let found = intact_in(dir);
        assert!(found.len() == 1 && fs::read(&found[0]).unwrap() == intact, "{found:?}");
        assert_eq!(found[0].metadata().unwrap().mode() & 0o777, 0o640);
        assert!(fs::read(dir.join("vault.img")).unwrap() != intact);
    };
    b.says(0, &["restore", "latest", "--to", "all", "-n"], "may be corrupt");
    b.says_all(
        3,
        &["restore", "latest", "--to", "all"],
        &["vault.img: this file changed", "next to it: vault.img.intact-"],
    );
    has_both(&b.restored("all").join("dir"));
    let summary = b.json(&["restore", "src/dir/vault.img", "--to", "one"]);
    assert!(summary["torn"][0]["path"] == "vault.img" && summary["complete"] == false, "{summary}");
    has_both(&b.path("one"));
    assert_eq!(b.run(&["cat", "latest", "src/dir/vault.img"]).status.code(), Some(3));

    if let Some(mut script) = rescue_script() {
        b.write("words", b.words());
        script.args(["--target", &b.arg("target"), "--words-file", &b.arg("words"), "--to", &b.arg("rescued")]);
        assert!(exits(3, &mut script).contains("vault.img changed during its backup"));
    }

    b.says(3, &["rollback", "latest", "--apply"], "may be corrupt");
    has_both(&b.path("src/dir"));
    b.expect(3, &["restore", "latest", "--in-place", "--delete"]);
    has_both(&b.path("src/dir"));
    assert!(kept_folders(&b.path("src")).is_empty());

    b.write("src/dir/vault.img", "at rest");
    b.expect(0, &["backup"]);
    assert!(!b.expect(0, &["forget"]).contains("last intact version"));
}

#[test]
#[ignore = "slow"]
fn a_torn_file_that_is_a_source_gets_its_intact_version_too() {
    let b = Bench::new();
    let vault = b.path("src/vault.img");
    write_file(&vault, image());
    b.init();
    b.expect(0, &["source", "add", "src/vault.img", "--snapshot", "off"]);
    b.expect(0, &["backup"]);
    let intact = tear(&b, &vault, image());
    b.expect(3, &["restore", "latest", "--in-place"]);
    assert!(fs::read(&intact_in(&b.path("src"))[0]).unwrap() == intact);
}

#[test]
#[ignore = "slow"]
fn a_file_in_use_is_read_from_a_reflink_copy_by_default() {
    let b = Bench::with_zone();
    let Some(xfs) = Disk::image("xfs", &b.path("mounted")) else { return };
    let vault = xfs.path().join("data/vault.img");
    write_file(&vault, image());
    b.expect(0, &["source", "add", "mounted/data"]);
    for _ in 0..3 {
        let backup = backup_while_written(&b, &vault);
        assert_eq!(backup.status.code(), Some(0), "{}", text(&backup));
        let stored = b.run(&["cat", "latest", vault.to_str().unwrap()]).stdout;
        let counter = |at: u64| u64::from_le_bytes(stored[at as usize..][..8].try_into().unwrap());
        // A new writer begins at 1 again.
        assert!(counter(0) == 1 || counter(0) - counter(LEN - 8) <= 1, "{} {}", counter(0), counter(LEN - 8));
    }
}
