//! Imported backups and the retention policy. `workloads/reach/imports.sh` has the imports from real programs.

use crate::support::Bench;

#[test]
fn the_retention_policy_keeps_imported_backups_and_explicit_rules_do_not() {
    let b = Bench::new();
    b.write("src/own", "own");
    b.init();
    b.expect(0, &["retention", "set", "--keep-last", "1"]);
    let dates = ["old/2020-01-01", "old/2020-01-02", "old/2020-01-03"];
    for date in dates {
        b.write(&format!("{date}/file"), date);
    }
    b.expect(0, &[&["source", "import", "/old/laptop", "--apply"][..], &dates].concat());
    b.expect(0, &["backup", "src"]);
    let listed = |args: &[&str], key: &str| b.json(args)[key].as_array().unwrap().len();
    assert_eq!(listed(&["checkpoints"], "checkpoints"), 4);
    assert_eq!(listed(&["forget"], "forget"), 0);
    assert_eq!(listed(&["forget", "--keep-last", "1"], "forget"), 2);
}
