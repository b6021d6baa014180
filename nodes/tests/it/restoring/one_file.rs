//! Getting one file back by its name alone: `restore FILE`, and `find` on a terminal.

use std::fs;

use crate::support::{Bench, Terminal, kept_folders};

/// `Tax-2026.ods` is in the backups 1 and 2, with another content in each. `1`, `7` and `notes` are in all three.
fn bench() -> Bench {
    let b = Bench::with_zone();
    fs::create_dir_all(b.path("docs")).unwrap();
    ["docs/notes", "docs/1", "docs/7"].iter().for_each(|name| b.write(name, "stored"));
    for content in ["first", "the second"] {
        b.write("docs/Tax-2026.ods", content);
        b.expect(0, &["backup", "docs"]);
    }
    fs::remove_file(b.path("docs/Tax-2026.ods")).unwrap();
    b.expect(0, &["backup"]);
    b
}

#[test]
fn a_file_alone_comes_from_the_newest_backup_that_has_it_and_a_backups_name_stays_one() {
    let b = bench();
    let read = |path: &str| fs::read_to_string(b.path(path)).unwrap();
    let in_docs = |args: &[&str]| b.command(args).current_dir(b.path("docs")).output().unwrap().status.code();
    b.expect(0, &["restore", "docs/Tax-2026.ods", "-n"]);
    b.expect(0, &["restore", &b.arg("docs/Tax-2026.ods"), "--to", "out"]);
    assert!(read("out/Tax-2026.ods") == "the second" && !b.path("docs/Tax-2026.ods").exists());
    b.says(0, &["restore", "docs/Tax-2026.ods"], "the newest checkpoint that contains it is 2");
    assert_eq!(read("docs/Tax-2026.ods"), "the second");

    b.write("docs/notes", "today's work");
    assert!(b.expect(2, &["restore", "docs"]).contains("--in-place"), "a folder is not replaced unasked");
    assert_eq!([in_docs(&["restore", "1"]), in_docs(&["restore", "latest"])], [Some(2); 2]);
    assert_eq!(in_docs(&["restore", "7", "--in-place"]), Some(1));
    assert_eq!(read("docs/notes"), "today's work");
    assert_eq!([in_docs(&["restore", "notes"]), in_docs(&["restore", "./7"])], [Some(0); 2]);
    let kept = b.path("docs").join(&kept_folders(&b.path("docs"))[0]).join("notes");
    assert_eq!([read("docs/notes"), fs::read_to_string(kept).unwrap()], ["stored", "today's work"]);

    let code = |args: &[&str]| b.expect(1, args).split("ZW-").nth(1).unwrap()[..4].to_owned();
    assert_eq!(code(&["restore", "docs/none"]), "1602");
    assert_eq!(code(&["restore", "lastest", "--to", "out"]), code(&["restore", "99", "--to", "out"]));
}

#[test]
fn a_terminal_gets_one_row_for_each_file_and_a_wider_search_and_a_pipe_neither() {
    let b = bench();
    let rows = |text: &str| {
        text.lines()
            .filter(|line| line.contains("Tax-2026.ods") && !line.contains("zoneward"))
            .map(String::from)
            .collect::<Vec<_>>()
    };
    for (pattern, lead) in
        [("Tax*", ""), ("tax-2026.ODS", "if case is ignored"), ("tax", "These contain"), ("ax*26", "These contain")]
    {
        let (code, shown) = Terminal::run(b.command(&["find", pattern]));
        let [row] = &rows(&shown)[..] else { panic!("{shown}") };
        assert!(code == Some(0) && shown.contains(lead) && shown.contains("zoneward restore /"), "{shown}");
        assert!(
            row.trim_start().starts_with("2 ") && row.contains("10 B") && row.contains("not in later checkpoints"),
            "{row}"
        );
    }
    assert!(Terminal::run(b.command(&["find", "Tax*", "--checkpoint", "1"])).1.contains("zoneward restore 1:/"));
    assert_eq!(Terminal::run(b.command(&["find", "none"])).0, Some(1));
    assert_eq!(Terminal::run(b.command(&["--json", "find", "tax"])).0, Some(1));
    assert_eq!(rows(&b.expect(0, &["find", "Tax*"])).len(), 2);
    assert!(rows(&b.expect(1, &["find", "tax"])).is_empty());
}
