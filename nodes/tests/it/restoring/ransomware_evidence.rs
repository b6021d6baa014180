//! Ransomware: what counts as evidence against a file, and what does not.

use std::fs;
use std::io::{Cursor, Write};
use std::process::Command;

use zip::write::SimpleFileOptions;

use crate::support::{Bench, daemon, noise, tree, until};

const WARNING: &str = "look encrypted or damaged";
const FILES: u64 = 8;

/// A zone with one backup of some files, and of so many others that changing those is no mass change.
fn backed_up(source: &[&str], ending: &str, content: impl Fn(u64) -> Vec<u8>) -> Bench {
    let b = Bench::new();
    for n in 0..30 {
        b.write(&format!("src/notes/{n}.txt"), format!("note {n}"));
    }
    write_all(&b, ending, content);
    b.expect(0, &["init", "--target", "target", "--sector-min", "1MiB"]);
    b.expect(0, &[&["source", "add", "src"], source].concat());
    b.expect(0, &["backup"]);
    b
}

fn write_all(b: &Bench, ending: &str, content: impl Fn(u64) -> Vec<u8>) {
    for n in 0..FILES {
        b.write(&format!("src/{n}.{ending}"), content(n));
    }
}

/// From 16 bytes to 400 KB.
fn table(n: u64) -> Vec<u8> {
    let numbers = noise(n, 1 << (2 * n + 1));
    numbers.iter().enumerate().flat_map(|(row, number)| format!("row {row},{number}\n").into_bytes()).collect()
}

/// Its member is noise, so only the checksum shows damage.
fn archive(n: u64) -> Vec<u8> {
    let mut archive = zip::ZipWriter::new(Cursor::new(Vec::new()));
    archive
        .start_file("film", SimpleFileOptions::default().compression_method(zip::CompressionMethod::Stored))
        .unwrap();
    archive.write_all(&noise(n, 20_000)).unwrap();
    archive.finish().unwrap().into_inner()
}

fn damaged_archive(n: u64, seed: u64) -> Vec<u8> {
    let mut content = archive(n);
    content[512..19_000].copy_from_slice(&noise(100 * seed + n, 19_000 - 512));
    content
}

#[track_caller]
fn assert_no_alarm_and_nothing_undone(b: &Bench, exit_code: i32, what: &str) {
    let before = tree(&b.path("src"));
    assert!(!b.expect(0, &["backup"]).contains(WARNING), "{what}");
    b.says(exit_code, &["undo", "src", "--apply"], "files restored: 0");
    assert!(tree(&b.path("src")) == before, "{what}");
}

/// Runs a script for each file of the source's top folder, whose name is in `$f`.
fn for_each_file(b: &Bench, script: &str) {
    let script = format!("for f in *.*; do {script}; done");
    assert!(Command::new("sh").args(["-ec", &script]).current_dir(b.path("src")).status().unwrap().success());
}

#[test]
fn compressing_files_is_no_attack() {
    for (program, script) in [
        ("brotli", "brotli -q 5 -j $f"),
        ("brotli", "brotli -q 5 -j -S .packed $f"),
        ("xz", "xz --format=lzma -1 -S .packed $f"),
        ("xz", "xz --format=raw --lzma2 -S .packed $f"),
        ("xz", "xz -1 -S .packed $f; printf 'signed by Ann' >>$f.packed"),
    ] {
        if Command::new(program).arg("--version").output().is_err() {
            zoneward_support::skip(format_args!("there is no {program}"));
            continue;
        }
        let b = backed_up(&[], "csv", table);
        for_each_file(&b, script);
        assert_no_alarm_and_nothing_undone(&b, 0, script);
    }
}

#[test]
fn padding_a_rewritten_gzip_file_is_no_attack() {
    if Command::new("gzip").arg("--version").output().is_err() {
        return zoneward_support::skip("there is no gzip");
    }
    let gzip = |n: u64| {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(&noise(n, 9000)).unwrap();
        Command::new("gzip").arg("-nc").arg(file.path()).output().unwrap().stdout
    };
    let b = backed_up(&[], "gz", gzip);
    write_all(&b, "gz", |n| [gzip(100 + n), vec![0; 1000]].concat());
    assert_no_alarm_and_nothing_undone(&b, 0, "padding");
}

#[test]
fn a_failed_verifier_counts_if_the_former_version_passes_it() {
    // The node cannot read the former versions of a write-only source, so it has verified them at once.
    let options: [(&[&str], &[&str]); 2] = [(&[], &[]), (&["--write-only"], &["--with-owner-key"])];
    for (source, undo) in options {
        let b = backed_up(source, "zip", archive);
        write_all(&b, "zip", |n| damaged_archive(n, 1));
        b.says(0, &["backup"], WARNING);
        b.says(0, &[&["undo", "--apply"], undo].concat(), "cleared the alarm");
        for n in 0..FILES {
            assert!(fs::read(b.path(&format!("src/{n}.zip"))).unwrap() == archive(n));
        }
    }
}

#[test]
fn a_failed_verifier_is_a_doubt_if_the_former_version_fails_too() {
    let b = backed_up(&[], "zip", |n| damaged_archive(n, 1));
    write_all(&b, "zip", |n| damaged_archive(n, 2));
    assert_no_alarm_and_nothing_undone(&b, 3, "broken twice");
    assert_eq!(b.json(&["undo", "src"])["unjudged"], FILES);
}

#[test]
fn a_failed_verifier_is_a_doubt_while_the_former_version_cannot_be_read() {
    let b = backed_up(&[], "zip", archive);
    write_all(&b, "zip", |n| damaged_archive(n, 1));
    fs::rename(b.path("target"), b.path("away")).unwrap();
    b.says_all(0, &["undo", "src"], &["good version: 0", "left unchanged: 8", "could not verify an earlier version"]);
    fs::rename(b.path("away"), b.path("target")).unwrap();
    assert_eq!(b.json(&["undo", "src"])["ruined"], FILES);
}

#[ignore = "slow"]
#[test]
fn a_former_version_is_read_from_its_recovery_point() {
    let b = backed_up(&["--continuous"], "csv", table);
    let _daemon = daemon(&b);
    b.write("new.zip", archive(1));
    fs::rename(b.path("new.zip"), b.path("src/new.zip")).unwrap();
    until("the recovery point", || (b.run(&["cat", "latest", "src/new.zip"]).stdout == archive(1)).then_some(()));
    b.write("new.zip", damaged_archive(1, 1));
    fs::rename(b.path("new.zip"), b.path("src/new.zip")).unwrap();
    b.expect(0, &["undo", "src", "--to", "out"]);
    assert!(fs::read(b.path("out/new.zip")).unwrap() == archive(1));
}
