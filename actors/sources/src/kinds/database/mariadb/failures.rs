//! Finds the databases that the failed statements of a replay belong to. The client names only their lines.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, Cursor, Read};

use zoneward_base::message::Text;
use zoneward_zone::errors::WorkloadError;

use super::rename::{PIECE_LEN, is_blank, tokens, unquoted};
use super::{Result, some};
use crate::kinds::database::log_archive::replay::ReplayFlaw;
use crate::kinds::shared::joined::JoinedReader;

/// These errors are the client's own: it has lost its server.
const CLIENT_ERRORS: std::ops::Range<u32> = 2000..3000;
/// A test instance gets the server's loadable functions first, and the log may create one again.
const FUNCTION_EXISTS: u32 = 1125;
/// Names that are kept of one transaction.
const NAMES_MAX: usize = 1000;
/// The prefixes of the lines that every transaction has.
const FRAME: [&str; 8] = [r"SET @@", "/*!*/", "/*!1", "/*M!1", r"/*!\C", r"START TRANSACTION", "COMMIT", "\n"];

/// Comes before each `use` of the log, on its line. If that fails, the next statements must not run in the database
/// before.
const LEAVE: &str = r"use information_schema/*!*/; ";
/// The words of statements that take rows from one database to another without logging them.
const MOVES: [&str; 3] = ["rename", "exchange", "convert"];

/// The text of a log, with [`LEAVE`].
pub(super) fn leaving_databases(mut log: impl BufRead + Send) -> impl Read + Send {
    let mut is_after_head = false;
    let mut is_line_start = true;
    let mut next = move || -> Result<Option<Vec<u8>>> {
        let mut piece = Vec::new();
        while (piece.len() as u64) < PIECE_LEN {
            let start = piece.len();
            if (&mut log).take(PIECE_LEN).read_until(b'\n', &mut piece)? == 0 {
                break;
            }
            let line = &piece[start..];
            let is_use = is_after_head && line.starts_with(b"use `");
            is_after_head =
                is_line_start && line.starts_with(b"#") && line.windows(10).any(|word| word == b"thread_id=");
            is_line_start = line.ends_with(b"\n");
            if is_use {
                piece.splice(start..start, LEAVE.bytes());
            }
        }
        Ok(Some(piece).filter(|piece| !piece.is_empty()))
    };
    JoinedReader::new(std::iter::from_fn(move || next().transpose()).map(|piece| Ok(Cursor::new(piece?))))
}

/// The next line, of which a long one keeps only its beginning.
fn next_line(text: &mut impl BufRead) -> Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    text.take(PIECE_LEN).read_until(b'\n', &mut line)?;
    if !line.ends_with(b"\n") {
        text.skip_until(b'\n')?;
    }
    Ok(Some(line).filter(|line| !line.is_empty()))
}

/// The line and the text of the next error in the client's error output.
pub(super) fn next_error(complaints: &mut impl BufRead) -> Result<Option<(u64, String)>> {
    while let Some(line) = next_line(complaints)? {
        let line = String::from_utf8_lossy(&line);
        let Some(rest) = line.strip_prefix("ERROR") else { continue };
        let text = String::from_iter(line.trim_end().chars().take(200));
        let code = rest.split_whitespace().next().and_then(|code| code.parse().ok());
        if code == Some(FUNCTION_EXISTS) {
            continue;
        }
        let at = rest.split_once(r" at line ").and_then(|(_, rest)| rest.split_once(':')?.0.parse().ok());
        return match code.filter(|code| !CLIENT_ERRORS.contains(code)).and(at) {
            Some(at) => Ok(Some((at, text))),
            None => Err(WorkloadError::Failed(Text::plain(text))),
        };
    }
    Ok(None)
}

/// The part of a script that fails together: a transaction of the log, or a database of the base.
#[derive(Default)]
struct Group {
    /// It may also have words that only look like the name of a database.
    names: BTreeSet<String>,
    /// The time of a transaction.
    time: Option<jiff::civil::DateTime>,
    is_in_rows: bool,
    /// It commits changes that an earlier group has, which may be before the base.
    is_unknown: bool,
    /// It may take a table from one of its databases to another.
    moves: bool,
    error: Option<String>,
}

impl Group {
    /// The group that a line begins, as `#261230  2:05:09 server id 1 … GTID 0-1-7` does.
    fn begun_by(line: &str) -> Option<Self> {
        let time = || jiff::civil::DateTime::strptime("#%y%m%d %k:%M:%S", line.get(..16)?).ok();
        let time = line.contains("\tGTID ").then(time).flatten();
        (time.is_some() || line.starts_with(r"USE `")).then(|| Self { time, ..Self::default() })
    }

    /// `used` is the session's database.
    fn see(&mut self, line: &str, used: &mut Option<String>) {
        let words = |text| Vec::from_iter(tokens(str::as_bytes(text)).into_iter().filter(|token| !is_blank(token)));
        let line = line.strip_prefix(LEAVE).unwrap_or(line);
        if self.is_in_rows || line.starts_with(r"BINLOG '") {
            self.is_in_rows = !line.trim_end().ends_with("/*!*/;");
        } else if line.starts_with(r"use `") || line.starts_with(r"USE `") {
            *used = words(line).get(1).map(|name| unquoted(name));
        } else if line.starts_with(r"XA COMMIT ") {
            self.is_unknown = true;
        } else if self.time.is_none() {
            if self.names.is_empty() {
                self.names.extend(used.clone());
            }
        } else if line.starts_with('#') {
            let mapped = line.split_once("\tTable_map: ");
            self.names.extend(mapped.and_then(|(_, rest)| words(rest).first().map(|name| unquoted(name))));
        } else if !line.starts_with(r"SET TIMESTAMP=") && !FRAME.iter().any(|start| line.starts_with(start)) {
            self.names.extend(used.clone());
            let is_noun =
                |word: &[u8]| ["database", "schema", "exists"].iter().any(|n| word.eq_ignore_ascii_case(n.as_bytes()));
            self.moves |= words(line).iter().any(|word| MOVES.iter().any(|m| word.eq_ignore_ascii_case(m.as_bytes())));
            for pair in words(line).windows(2) {
                let name = if pair[1] == b"." { Some(pair[0]) } else { is_noun(pair[0]).then_some(pair[1]) };
                if self.names.len() < NAMES_MAX {
                    self.names.extend(name.map(unquoted));
                }
            }
        }
    }

    fn flaw(self, known: &BTreeSet<String>) -> Option<ReplayFlaw> {
        let error = self.error?;
        let databases = if self.is_unknown { BTreeSet::new() } else { &self.names & known };
        let names = if databases.is_empty() { "*".into() } else { some(databases.iter()) };
        let why = match self.time {
            Some(time) => t!(
                "these databases are missing changes from {time}Z on; for complete data, use an earlier --at or run \
                 a new backup with --full: {names}; {error}"
            ),
            None => t!("parts of these databases failed to load: {names}; {error}"),
        };
        Some(ReplayFlaw { databases, why })
    }
}

/// Reads the script of a replay again, along with the client's errors. Returns the first flaw of each of the `known`
/// databases that has one.
pub(super) fn flaws(
    mut script: impl BufRead,
    mut complaints: impl BufRead,
    known: &BTreeSet<String>,
) -> Result<Vec<ReplayFlaw>> {
    let mut all: Vec<ReplayFlaw> = Vec::new();
    // The error that has damaged each database.
    let mut causes: BTreeMap<String, String> = BTreeMap::new();
    // Returns whether any is damaged.
    let mut end = |mut group: Group| {
        if group.moves && group.error.is_none() {
            group.error = group.names.iter().find_map(|name| causes.get(name)).cloned();
        }
        if let Some(error) = &group.error {
            causes.extend((&group.names & known).into_iter().map(|name| (name, error.clone())));
        }
        let is_reported = |name: &String| all.iter().any(|reported| reported.databases.contains(name));
        let is_new = |flaw: &ReplayFlaw| match flaw.databases.is_empty() {
            true => all.iter().all(|reported| !reported.databases.is_empty()),
            false => !flaw.databases.iter().all(is_reported),
        };
        let flaw = group.flaw(known).filter(is_new);
        all.extend(flaw);
        !causes.is_empty()
    };
    let mut error = next_error(&mut complaints)?;
    let mut group = Group::default();
    let mut used = None;
    let mut number = 0;
    while let Some(line) = next_line(&mut script)? {
        let line = String::from_utf8_lossy(&line);
        if let Some(next) = Group::begun_by(&line) {
            let is_any_spoiled = end(std::mem::replace(&mut group, next));
            if error.is_none() && !is_any_spoiled {
                break;
            }
        }
        group.see(&line, &mut used);
        number += 1;
        while let Some((_, text)) = error.take_if(|(at, _)| *at <= number) {
            group.error.get_or_insert(text);
            error = next_error(&mut complaints)?;
        }
    }
    end(group);
    error.map_or(Ok(all), |(_, text)| Err(WorkloadError::Failed(Text::plain(text))))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCRIPT: &str = "USE `shop`;\nINSERT INTO `t` VALUES\n(1);\nUSE `wiki`;\nCREATE TABLE `u` (a int);\n\
        #261230  2:05:09 server id 1 \tGTID 0-1-7 trans\nSTART TRANSACTION\n/*!*/;\n\
        #261230  2:05:09 server id 1 \tTable_map: `house`.`m` mapped to number 1\nBINLOG '\nAAA\n'/*!*/;\nCOMMIT/*!*/;\n\
        #261230 12:00:00 server id 1 \tGTID 0-1-8 ddl\nuse `wiki`/*!*/;\nalter table shop.t add b int\n/*!*/;\n\
        #261230 12:00:01 server id 1 \tGTID 0-1-9\nXA COMMIT X'61',X'',1\n/*!*/;\n";

    fn hit(lines: &[u64]) -> Result<Vec<(String, String)>> {
        let errors = String::from_iter(lines.iter().map(|n| format!("----\nERROR 1146 (42S02) at line {n}: no\n")));
        let known = ["house", "shop", "wiki"].map(String::from).into();
        let all = flaws(SCRIPT.as_bytes(), errors.as_bytes(), &known)?;
        Ok(all.into_iter().map(|flaw| (some(flaw.databases.iter()), flaw.why.to_string())).collect())
    }

    #[test]
    fn an_error_costs_the_databases_of_its_transaction_alone() {
        let all = hit(&[2, 10, 10, 16, 19]).unwrap();
        assert_eq!(Vec::from_iter(all.iter().map(|(names, _)| names)), ["shop", "house", "shop, wiki", ""]);
        assert!(all[0].1.contains("failed to load") && all[1].1.contains("from 2026-12-30T02:05:09Z"), "{all:?}");
        assert!(hit(&[]).unwrap().is_empty() && hit(&[99]).is_err());
    }

    #[test]
    fn a_flaw_follows_a_table_into_another_database() {
        let later = |statement: &str| {
            let script = format!("{SCRIPT}#261230 12:00:02 server id 1 \tGTID 0-1-10 ddl\n{statement}\n/*!*/;\n");
            let known = ["house", "shop", "wiki"].map(String::from).into();
            flaws(script.as_bytes(), &b"ERROR 1032 (HY000) at line 10: no\n"[..], &known).unwrap().len()
        };
        assert_eq!(
            ["RENAME table house.m to shop.m", "rename table shop.t to shop.u", "drop table house.m"].map(later),
            [2, 1, 1]
        );
    }

    #[test]
    fn only_a_use_of_the_log_leaves_the_database() {
        let log = |leave: &str| {
            let long = "x".repeat(3 * PIECE_LEN as usize);
            format!(
                "#261230 \tQuery\tthread_id=4\n{leave}use `a`/*!*/;\ncreate table t (a int) comment '{long}\nuse `b`/*!*/;\n'"
            )
        };
        assert!(std::io::read_to_string(leaving_databases(log("").as_bytes())).unwrap() == log(LEAVE));
    }

    #[test]
    fn a_function_that_the_copy_has_already_is_no_flaw() {
        let said = "ERROR 1125 (HY000) at line 2: Function 'f' already exists\nERROR 1146 (42S02) at line 5: no\n";
        assert_eq!(next_error(&mut said.as_bytes()).unwrap().unwrap().0, 5);
    }

    #[test]
    fn a_lost_server_is_no_flaw_but_a_failure() {
        assert!(next_error(&mut &b"ERROR 2013 (HY000) at line 2: Lost connection\n"[..]).is_err());
        assert!(next_error(&mut &b"ERROR at line 2: Unknown command\n"[..]).is_err());
    }
}
