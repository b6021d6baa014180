use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::*;
use crate::extract::{ExtractRoot, NEW_PREFIX};

const KEPT: &str = ".zoneward-kept-";

fn root(dest: &Path, date: &str) -> ExtractRoot {
    ExtractRoot::open(dest).unwrap().with_aside(Arc::new(DisplacedFolders::new(date)), b"")
}

fn names(dir: &Path) -> Vec<PathBuf> {
    let mut all: Vec<_> = fs::read_dir(dir).unwrap().map(|e| e.unwrap().file_name().into()).collect();
    all.sort();
    all
}

/// A restore that puts a file aside and is killed.
fn killed(dest: &Path, date: &str) -> PathBuf {
    fs::write(dest.join("note"), "work of somebody").unwrap();
    assert!(root(dest, date).worker().put_aside(b"note").unwrap());
    dest.join(format!("{KEPT}{date}"))
}

#[test]
fn no_backup_stores_the_mark() {
    let hash = MARK.strip_prefix(NEW_PREFIX).unwrap();
    assert!(hash.len() == 16 && hash.bytes().all(|b| b.is_ascii_hexdigit()));
}

#[test]
fn files_put_aside_by_an_interrupted_restore_are_reported_once() {
    let dir = tempfile::tempdir().unwrap();
    let folder = killed(dir.path(), "first");
    let name = format!("{KEPT}first").into_bytes();
    // A mere look takes nothing from the next one.
    for _ in 0..2 {
        assert_eq!(root(dir.path(), "look").worker().see_left(b""), std::slice::from_ref(&name));
    }
    let next = root(dir.path(), "next");
    next.worker().note_left(b"");
    next.worker().note_left(b"");
    let told = next.told();
    assert_eq!(told.left, std::slice::from_ref(&name));
    // As long as nobody was told, it is not forgotten; and no other restore tells it too.
    assert!(folder.join(MARK).exists() && root(dir.path(), "other").worker().see_left(b"").is_empty());
    told.by.unwrap().left_is_told();
    assert_eq!(names(&folder), [PathBuf::from("note")]);
    assert!(root(dir.path(), "last").worker().see_left(b"").is_empty());
}

#[test]
fn the_next_restore_reports_for_one_that_was_interrupted_before_its_report() {
    let dir = tempfile::tempdir().unwrap();
    killed(dir.path(), "first");
    let second = root(dir.path(), "second");
    second.worker().note_left(b"");
    assert_eq!(second.told().left.len(), 1);
    drop(second);
    assert_eq!(root(dir.path(), "third").worker().see_left(b"").len(), 1);
}

#[test]
fn a_restore_does_not_report_for_finished_or_running_restores() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("note"), "work of somebody").unwrap();
    let (one, two) = (root(dir.path(), "one"), root(dir.path(), "two"));
    one.worker().put_aside(b"note").unwrap();
    two.worker().note_left(b"");
    assert!(two.told().left.is_empty(), "it is still at work");
    let told = one.told();
    drop(one);
    assert!(dir.path().join(format!("{KEPT}one")).join(MARK).exists(), "a person may not have read it yet");
    drop(told);
    assert_eq!(names(&dir.path().join(format!("{KEPT}one"))), [PathBuf::from("note")]);
}

#[test]
fn an_empty_kept_folder_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().join(format!("{KEPT}first"));
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join(MARK), "").unwrap();
    let next = root(dir.path(), "next");
    assert!(next.worker().see_left(b"").is_empty() && folder.exists());
    next.worker().note_left(b"");
    assert!(next.told().left.is_empty() && !folder.exists());
}

#[test]
fn a_kept_folder_that_somebody_moves_or_deletes_costs_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    let folder = killed(dir.path(), "first");
    fs::rename(&folder, at("mine now")).unwrap();
    let next = root(dir.path(), "next");
    next.worker().note_left(b"");
    assert!(next.told().left.is_empty());
    // The same while a restore is at work.
    fs::write(at("a"), "a").unwrap();
    fs::write(at("b"), "b").unwrap();
    let mut worker = next.worker();
    worker.put_aside(b"a").unwrap();
    fs::remove_dir_all(at(&format!("{KEPT}next"))).unwrap();
    worker.put_aside(b"b").unwrap();
    assert_eq!(fs::read(at(&format!("{KEPT}next/b"))).unwrap(), b"b");
}
