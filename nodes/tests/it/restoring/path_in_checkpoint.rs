//! `CP:PATH`: a path in a checkpoint, restored without the folders above it.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;

use crate::support::{Bench, furnish, kept_folders, names, set_mode, text};

fn read(b: &Bench, path: &str) -> String {
    fs::read_to_string(b.path(path)).unwrap()
}

/// Checkpoint 1 holds `src`. In 2, `src/docs/in` is a source too, and newer.
fn nested() -> Bench {
    let b = Bench::with_zone();
    furnish(&b.path("src"), &["a", "docs", "docs/in", "12:30", "target"]);
    fs::hard_link(b.path("src/a/f"), b.path("src/docs/linked")).unwrap();
    fs::write(b.path("src").join(OsStr::from_bytes(b"\xff")), "odd").unwrap();
    set_mode(b.path("src/docs"), 0o750);
    b.expect(0, &["backup", "src", "--exclude", "*.tmp"]);
    b.write("src/docs/in/f", "newer");
    b.expect(0, &["backup", "src/docs/in"]);
    b
}

#[test]
fn ls_and_cat_take_a_path_alone_from_the_newest_checkpoint() {
    let b = nested();
    let file = b.arg("src/docs/in/f");
    assert_eq!(b.expect(0, &["cat", &file]), "newer");
    assert_eq!(b.expect(0, &["cat", "src/docs/in/f"]), "newer");
    assert_eq!(b.expect(0, &["ls", "src/docs"]), b.expect(0, &["ls", "latest", "src/docs"]));
    // A number is still a checkpoint, also if none has it.
    b.says(1, &["ls", "9"], "ZW-1601");
}

#[test]
fn a_folders_content_or_a_file_lands_directly_in_the_destination() {
    let b = nested();
    let mode = |path: &str| b.path(path).metadata().unwrap().mode() & 0o7777;
    b.expect(0, &["restore", "latest:src/docs", "--to", "out", "--verify"]);
    assert_eq!(names(&b.path("out")), ["f", "in", "linked"]);
    assert_eq!((read(&b, "out/in/f"), read(&b, "out/linked"), mode("out")), ("newer".into(), "a".into(), 0o750));
    for (spot, to, content) in [("1:src/docs/in/f", "file", "docs/in"), ("2:src/docs/in", "inner", "newer")] {
        b.expect(0, &["restore", spot, "--to", to]);
        assert_eq!((names(&b.path(to)), read(&b, &format!("{to}/f"))), (vec!["f".into()], content.into()));
    }
    b.expect(0, &["restore", "latest:.", "--to", "above", "--include", "in"]);
    assert_eq!(names(&b.path("above/src/docs")), ["in"]);

    // A destination that exists keeps its mode, and all that is in no backup.
    set_mode(b.path("out"), 0o711);
    for name in ["f", "stray", "x.tmp"] {
        fs::write(b.path("out").join(name), "mine").unwrap();
    }
    b.expect(0, &["restore", "1:src/docs/linked", "--to", "out", "--delete"]);
    assert!(kept_folders(&b.path("out")).is_empty());
    let again = ["restore", "1:src/docs", "--to", "out", "--delete"];
    assert_eq!(b.json(&[&again[..], &["-n"]].concat())["put_aside_count"], 2);
    b.expect(0, &again);
    assert_eq!(names(&kept_folders(&b.path("out"))[0]), ["f", "stray"]);
    assert_eq!((read(&b, "out/in/f"), read(&b, "out/x.tmp"), mode("out")), ("docs/in".into(), "mine".into(), 0o711));

    b.expect(0, &["restore", "1:src/docs/in", "--in-place"]);
    assert_eq!(read(&b, "src/docs/in/f"), "docs/in");
}

#[test]
fn ls_cat_and_diff_take_a_path_after_the_checkpoint() {
    let b = nested();
    assert_eq!(b.expect(0, &["ls", "1:src/docs"]), b.expect(0, &["ls", "1", "src/docs"]));
    assert_eq!(b.expect(0, &["cat", "1:src/12:30/f"]), "12:30");
    let odd = b.command(&["cat"]).arg(OsStr::from_bytes(b"latest:~/\xff")).env("HOME", b.path("src")).output();
    assert_eq!(text(&odd.unwrap()), "odd");
    for to in ["2", "2:src/docs"] {
        assert_eq!(b.expect(0, &["diff", "1:src/docs", to]), b.expect(0, &["diff", "1", "2", "src/docs"]));
    }
    let two = b.json(&["diff", "1:src/a", "2:src/docs"]);
    assert_eq!([&two["new"], &two["changed"], &two["gone"]], [3, 2, 0]);
    for (code, line, part) in [
        (1, "ls 1:30", "1:30"),
        (1, "ls 2026-12-18T01:15:00:/src", "2026-12-18T01:15:00"),
        (1, "ls src/docs f", "latest:src/docs"),
        (1, "diff 1:src/a 2:src/none", "checkpoint 2 does not contain"),
        (4, "restore 1:src --to .", "anyone with access to"),
        (2, "ls 1:", "a path is missing"),
        (2, "cat 1", "needs the path"),
        (2, "cat 1:src a/f", "cannot be followed by another path"),
        (2, "restore 1:src src/a --to out", "cannot be followed by another path"),
    ] {
        let said = b.expect(code, &line.split(' ').collect::<Vec<_>>());
        assert!(said.contains(part), "{line}: {said}");
    }
}

#[test]
fn a_dry_run_sees_through_another_file_of_the_same_size_and_time() {
    let b = nested();
    let time = b.path("src/docs/f").metadata().unwrap().modified().unwrap();
    fs::create_dir(b.path("out")).unwrap();
    for (file, place) in [("out/f", "--to=out"), ("src/docs/f", "--in-place")] {
        b.write(file, "DOCS");
        fs::File::open(b.path(file)).unwrap().set_modified(time).unwrap();
        let restore = ["restore", "latest:src/docs/f", place, "-n"];
        assert_eq!(b.json(&restore)["put_aside_count"], 1);
        assert_eq!(b.json(&restore[..3])["put_aside_count"], 1);
        b.says(0, &restore, "f: same");
    }
}
