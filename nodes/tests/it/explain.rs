//! `explain` and `help`: the program describes its errors and commands, without a state directory.

use serde_json::json;
use zoneward_ops::errors::table;

use crate::support::{Bench, Terminal, text};

#[test]
fn an_error_is_explained_however_its_number_is_written_and_without_a_home() {
    let b = Bench::new();
    let explain =
        |typed| b.command(&["explain", typed]).env_remove("ZONEWARD_HOME").env_remove("HOME").output().unwrap();
    for typed in ["ZW-1403", "zw-1403", "1403"] {
        let done = explain(typed);
        let said = text(&done);
        assert!(done.status.success() && said.starts_with("ZW-1403  a source cannot be read\n"), "{said}");
        assert!(said.contains("exit code     1\n") && said.contains("zoneward source remove PATH"), "{said}");
    }
    b.says_all(0, &["--lang", "zh", "explain", "1655"], &["该检查点无法完整恢复", "退出码        5, 7, 1\n"]);
    let error = &b.json(&["--lang", "zh", "explain", "1312"])["errors"][0];
    assert_eq!([&error["code"], &error["exits"]], [&json!("ZW-1312"), &json!([7])]);
    assert_eq!([&error["meaning"], &error["cause"]], [&json!("a target is full"), &json!(null)]);
}

#[test]
fn all_errors_are_listed_and_an_unknown_number_is_refused() {
    let b = Bench::new();
    let list = b.expect(0, &["explain"]);
    assert!(table::ALL.iter().all(|row| list.contains(&format!("\n  ZW-{}  ", row.kind.number))), "{list}");
    assert_eq!(b.json(&["explain"])["errors"].as_array().unwrap().len(), table::ALL.len());
    for typed in ["9999", "ZW-", "", "restore", "ZW-66939"] {
        b.says(2, &["explain", typed], &format!("error[ZW-1704] {typed:?} is not an error number"));
    }
}

#[test]
fn an_error_without_advice_points_a_terminal_to_its_explanation() {
    let b = Bench::new();
    let line = ["man", "--dir", "/dev/null/pages"];
    let (code, shown) = Terminal::run(b.command(&line));
    assert!(code == Some(1) && shown.contains("help: zoneward explain ZW-1701"), "{shown}");
    assert!(!b.expect(1, &line).contains("explain"));
    assert!(!Terminal::run(b.command(&["status"])).1.contains("explain"));
}

#[test]
fn help_answers_as_the_option_does() {
    let b = Bench::new();
    for words in [&[][..], &["restore"], &["snapshots"], &["target", "token", "add"], &["node", "--lang", "zh"]] {
        assert_eq!(b.expect(0, &[&["help"], words].concat()), b.expect(0, &[words, &["--help"]].concat()));
    }
    b.says_all(2, &["help", "target", "ad"], &["ZW-1703", "'add'"]);
}
