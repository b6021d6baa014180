//! A source that is a link has two paths: its own, and that of the folder it leads to. With the real program.

use std::fs;
use std::os::unix::fs::symlink;

use crate::support::Bench;

/// `src/current` leads to `src/17`, and `way` to `src`.
fn linked() -> Bench {
    let b = Bench::new();
    fs::create_dir_all(b.path("src/17/docs")).unwrap();
    b.write("src/17/f", "f");
    b.write("src/17/docs/t", "t");
    symlink("17", b.path("src/current")).unwrap();
    symlink("src", b.path("way")).unwrap();
    b.init();
    b.expect(0, &["backup", "src/current"]);
    b
}

#[test]
fn every_way_to_a_source_finds_what_is_stored() {
    let b = linked();
    for (i, top) in ["src/current", "src/17", "way/current", "way/17"].iter().enumerate() {
        let (file, docs, out) = (format!("{top}/f"), format!("{top}/docs"), format!("out-{i}"));
        assert_eq!(b.expect(0, &["cat", "latest", &file]), "f", "{top}");
        assert!(b.expect(0, &["checkpoints", "--source", top]).contains("src/current"), "{top}");
        let pattern = b.path(&docs).join("*").to_str().unwrap().to_owned();
        for told in [b.expect(0, &["ls", "latest", &docs]), b.expect(0, &["find", &pattern])] {
            assert!(told.contains("src/current/docs/t") && !told.contains("current/f"), "{top}: {told}");
        }
        b.expect(0, &["restore", "latest", &docs, "--to", &out]);
        let restored = b.restored(&out).join("current");
        assert!(restored.join("docs/t").exists() && !restored.join("f").exists(), "{top}");
    }
    b.says(1, &["ls", "latest", "src/17/other"], "does not contain");
}

#[test]
fn deleted_files_are_found_by_the_path_behind_a_sources_link() {
    let b = linked();
    fs::remove_file(b.path("src/17/f")).unwrap();
    b.expect(0, &["backup"]);
    b.says(0, &["diff", "1", "2", "src/17"], "current/f");
    // Also once nobody backs the source up any more.
    b.expect(0, &["source", "remove", "src/17"]);
    assert_eq!(b.expect(0, &["cat", "1", "src/17/f"]), "f");
}

/// A restore's patterns exclude a file by any path that leads to it.
#[test]
fn patterns_of_a_restore_fit_by_each_path() {
    let b = linked();
    let docs = b.path("way/17/docs").to_str().unwrap().to_owned();
    b.expect(0, &["restore", "latest", "--to", "without", "--exclude", &docs]);
    b.expect(0, &["restore", "latest", "--to", "only", "--include", &docs]);
    let is_there = |out: &str, file: &str| b.restored(out).join("current").join(file).exists();
    assert_eq!(["f", "docs/t"].map(|f| is_there("without", f)), [true, false]);
    assert_eq!(["f", "docs/t"].map(|f| is_there("only", f)), [false, true]);
}

#[test]
fn the_file_behind_a_link_comes_back_and_the_link_stays() {
    let b = Bench::new();
    let (dump, link) = (b.path("src/dump-1.sql"), b.path("src/latest.sql"));
    fs::write(&dump, "stored").unwrap();
    symlink("dump-1.sql", &link).unwrap();
    b.init();
    b.expect(0, &["backup", "src/latest.sql"]);
    let restored = || {
        b.expect(0, &["restore", "latest", "--in-place"]);
        (fs::read_to_string(&dump).unwrap(), link.is_symlink())
    };
    fs::write(&dump, "of today").unwrap();
    assert_eq!(restored(), ("stored".into(), true));
    fs::remove_file(&dump).unwrap();
    assert_eq!(restored(), ("stored".into(), true));
}

#[test]
fn of_sources_that_hold_one_folder_the_one_that_was_read_last_brings_it_back() {
    let b = Bench::new();
    let file = b.path("src/real/docs/f");
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    // It comes after the others by name.
    symlink("real", b.path("src/z")).unwrap();
    b.init();
    for (i, source) in ["src/z", "src/real/docs", "src"].iter().enumerate() {
        let text = format!("version {i}");
        fs::write(&file, &text).unwrap();
        b.expect(0, &["backup", source]);
        fs::write(&file, "of today").unwrap();
        b.expect(0, &["restore", "latest", "--in-place"]);
        assert_eq!((fs::read_to_string(&file).unwrap(), b.path("src/z").is_symlink()), (text, true), "{source}");
    }
}
