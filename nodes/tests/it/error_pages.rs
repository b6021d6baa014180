//! `docs/errors.md` and the table of errors list the same numbers with the same exit codes.

use std::collections::BTreeSet;

use zoneward_ops::errors::table;

/// The number and the exit codes of each row. A row begins like `| ZW-1655 (5, 7 or 1) |`.
fn documented() -> Vec<(u16, Vec<i32>)> {
    let rows = include_str!("../../../docs/errors.md").lines().filter_map(|line| line.strip_prefix("| ZW-"));
    rows.map(|row| {
        let (cell, _) = row.split_once('|').unwrap();
        let (number, exits) = cell.split_once(' ').unwrap();
        let exits = exits.split(|c: char| !c.is_ascii_digit()).filter_map(|digits| digits.parse().ok());
        (number.parse().unwrap(), exits.collect())
    })
    .collect()
}

#[test]
fn every_error_has_a_page_and_every_page_an_error() {
    let in_docs: BTreeSet<_> = documented().into_iter().collect();
    let in_table: BTreeSet<_> = table::ALL.iter().map(|kind| (kind.number, kind.exits.to_vec())).collect();
    let (only_docs, only_table) = (&in_docs - &in_table, &in_table - &in_docs);
    assert!(in_docs == in_table, "only in docs/errors.md: {only_docs:?}; only in the table: {only_table:?}");
}

#[test]
fn no_error_number_has_two_rows() {
    let numbers: BTreeSet<_> = table::ALL.iter().map(|kind| kind.number).collect();
    assert_eq!(table::ALL.len(), numbers.len(), "rows in the table");
    assert_eq!(documented().len(), numbers.len(), "rows in docs/errors.md");
}
