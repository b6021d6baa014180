//! Sources that are links: each backup goes where they lead. With the real program.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use crate::support::{Bench, set_mode};

/// Leads a link elsewhere.
fn lead(link: &Path, to: &str) {
    let _ = fs::remove_file(link);
    symlink(to, link).unwrap();
}

/// Two days, and a link to the first.
fn days(b: &Bench) -> PathBuf {
    for day in ["17", "18"] {
        fs::create_dir(b.path("src").join(day)).unwrap();
        fs::write(b.path("src").join(day).join("f"), day).unwrap();
        fs::write(b.path("src").join(day).join(format!("only-{day}")), day).unwrap();
    }
    let current = b.path("src/current");
    lead(&current, "17");
    b.init();
    current
}

fn arg(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn a_source_that_is_a_link_is_followed_at_each_backup() {
    let b = Bench::new();
    let current = days(&b);
    let stored = |name: &str| String::from_utf8(b.run(&["cat", "latest", arg(&current.join(name))]).stdout).unwrap();
    b.expect(0, &["backup", "src/current"]);
    assert_eq!((stored("f"), stored("only-17")), ("17".into(), "17".into()));
    lead(&current, "18");
    b.expect(0, &["backup"]);
    assert_eq!((stored("f"), stored("only-18"), stored("only-17")), ("18".into(), "18".into(), String::new()));
    // It is one source, by whichever way it is named.
    b.expect(0, &["source", "set", "src/18", "--priority", "3"]);
    b.expect(0, &["backup", "src/current/"]);
    let told = b.expect(0, &["source", "ls"]);
    assert!(told.contains(arg(&current)) && told.lines().count() == 1, "{told}");
    // A link to nothing is a source that is not there.
    lead(&current, "19");
    b.says(1, &["backup"], "ZW-1403");
    assert_eq!(stored("f"), "18");
}

#[test]
fn restore_and_rollback_write_behind_a_sources_link_and_keep_the_link() {
    let b = Bench::new();
    let current = days(&b);
    b.expect(0, &["backup", "src/current"]);
    let is_back = || (fs::read(b.path("src/17/f")).unwrap(), current.is_symlink()) == (b"17".to_vec(), true);
    b.write("src/17/f", "of today");
    b.expect(0, &["restore", "latest", "--in-place"]);
    assert!(is_back());
    b.write("src/17/f", "of today");
    let told = b.expect(0, &["rollback", "latest"]);
    assert!(told.contains("it is a symlink") && told.contains(arg(&b.path("src/17"))), "{told}");
    b.expect(0, &["rollback", "latest", "--apply"]);
    assert!(is_back());
    b.expect(0, &["restore", "latest", "--to", "out"]);
    assert_eq!(fs::read(b.restored("out").join("current/f")).unwrap(), b"17");
}

#[test]
fn a_link_to_a_file_is_followed_too() {
    let b = Bench::with_zone();
    for day in ["1", "2"] {
        fs::write(b.path("src").join(format!("dump-{day}.sql")), day).unwrap();
    }
    let latest = b.path("src/latest.sql");
    for day in ["1", "2"] {
        lead(&latest, &format!("dump-{day}.sql"));
        b.expect(0, &["backup", "src/latest.sql"]);
        assert_eq!(b.expect(0, &["cat", "latest", arg(&latest)]), day);
    }
}

#[test]
fn a_folder_that_is_a_source_already_stays_that_source() {
    let b = Bench::new();
    let current = days(&b);
    b.expect(0, &["backup", "src/17", "--exclude", "only-*"]);
    b.says(0, &["backup", "src/current"], "source remove");
    let told = b.expect(0, &["source", "ls"]);
    assert!(told.contains(arg(&b.path("src/17"))) && !told.contains(arg(&current)), "{told}");
}

#[test]
fn a_link_that_other_users_can_change_is_not_followed() {
    let b = Bench::new();
    days(&b);
    let open = b.path("open");
    fs::create_dir(&open).unwrap();
    lead(&open.join("day"), "../src/17");
    b.expect(0, &["backup", "open/day"]);
    set_mode(&open, 0o777);
    lead(&open.join("day"), "../src/18");
    b.says_all(1, &["backup"], &["ZW-1403", "other users can change the symlink"]);
    // Typed now, the folder itself becomes the source.
    lead(&open.join("other"), "../src/18");
    b.says(0, &["backup", "open/other"], "other users can change the symlink");
    assert!(b.expect(0, &["source", "ls"]).contains(arg(&b.path("src/18"))));
}

/// A source through a link and one in the folder that it leads to hold the same files, each by its own name.
#[test]
fn a_source_inside_what_a_link_leads_to_is_one_by_itself() {
    let b = Bench::new();
    let current = days(&b);
    b.write("src/17/docs/t", "t");
    b.expect(0, &["backup", "src/current", "src/17/docs"]);
    for path in [current.join("docs/t"), b.path("src/17/docs/t")] {
        assert_eq!(b.expect(0, &["cat", "latest", arg(&path)]), "t");
    }
}
