//! The dump of a server that has `FLOAT` columns, with all their digits.
//!
//! Without a binary log or a lock, two sessions cannot share a snapshot. So the dump tool writes only the definitions,
//! and one session of ours reads the rows of all tables. They are inserted where the tool would have written them.

use std::io::{Cursor, Read};

use zoneward_zone::errors::WorkloadError;

use super::floats::{SnapshotSession, Table};
use super::rename::{tokens, unquoted};
use super::{DatabaseServer, Result, ToolCall, is_whole, rows};
use crate::kinds::shapes::dump::CheckedStream;
use crate::kinds::shared::tool::unexpected;
use crate::kinds::shared::workload::ContentStream;

const DEFINITIONS_LEN_MAX: u64 = 1 << 30;
/// The tables that surely store their rows themselves.
const LOCAL_TABLES: &str = r"select json_array(table_schema, table_name) from information_schema.tables
    where table_type in ('BASE TABLE', 'SYSTEM VERSIONED') and engine in ('InnoDB', 'MyISAM', 'Aria', 'ROCKSDB')";

/// Starts the dump of these databases. `dump` is the call of the tool, without their names.
pub(super) fn start(server: &DatabaseServer, dump: ToolCall, databases: &[String]) -> Result<ContentStream> {
    let mut session = SnapshotSession::connect(server)?;
    // The snapshot comes first, so that no sequence in the definitions is behind the rows.
    session.begin()?;
    let columns = session.columns(databases.iter())?;
    let local_tables = rows::<Table>(server, LOCAL_TABLES)?;
    let tool = dump.args(["--where=0", "--disable-keys", "--databases", "--"]).args(databases).output()?;
    let mut definitions = Vec::new();
    if CheckedStream::new(tool, is_whole).take(DEFINITIONS_LEN_MAX).read_to_end(&mut definitions)? as u64
        == DEFINITIONS_LEN_MAX
    {
        return Err(unexpected("mariadb-dump"));
    }
    if session.columns(databases.iter())? != columns {
        return Err(WorkloadError::Failed(t!(
            "a table was created, altered or dropped just as the dump started: run the backup again"
        )));
    }
    let (parts, rest) = split(&definitions);
    let filled = std::collections::BTreeSet::from_iter(parts.iter().map(|(_, table)| table));
    if local_tables.iter().any(|table| columns.contains_key(table) && !filled.contains(table)) {
        return Err(unexpected("mariadb-dump"));
    }
    Ok(Box::new(session.script(parts, columns).chain(Cursor::new(rest))))
}

/// Splits a dump without rows at each point where a table's rows belong. Returns the text before each point, and the
/// rest.
fn split(dump: &[u8]) -> (Vec<(Vec<u8>, Table)>, Vec<u8>) {
    let mut parts = Vec::new();
    let mut text = Vec::new();
    let mut database = String::new();
    let mut is_program = false;
    let mut lines = dump.split_inclusive(|b| *b == b'\n');
    while let Some(line) = lines.next() {
        if let Some(delimiter) = line.strip_prefix(b"DELIMITER ") {
            is_program = delimiter != b";\n";
        }
        let is_switch = line.starts_with(b"USE `");
        let is_place = line.starts_with(b"/*!40000 ALTER TABLE `");
        if is_program || !(is_switch || is_place) {
            // This comment would tell a reader that the rows are missing.
            if is_program || line != b"-- WHERE:  0\n" {
                text.extend(line);
            }
            continue;
        }
        // A name may have line breaks.
        let mut statement = line.to_vec();
        while statement.split(|b| *b == b'`').count() % 2 == 0
            && let Some(more) = lines.next()
        {
            statement.extend(more);
        }
        text.extend(&statement);
        let name =
            tokens(&statement).into_iter().find(|token| token.starts_with(b"`")).map(unquoted).unwrap_or_default();
        if is_switch {
            database = name;
        } else if statement.ends_with(b" DISABLE KEYS */;\n") {
            parts.push((std::mem::take(&mut text), [database.clone(), name]));
        }
    }
    (parts, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_belong_to_tables_and_not_to_programs_that_look_like_them() {
        let first = "USE `a`;\nDELIMITER ;;\nUSE `x`;\n/*!40000 ALTER TABLE `p` DISABLE KEYS */;\nDELIMITER ;\n\
                     /*!40000 ALTER TABLE `t``\nu` DISABLE KEYS */;\n";
        let rest = "/*!40000 ALTER TABLE `t``\nu` ENABLE KEYS */;\n-- Dump completed\n";
        let table = ["a", "t`\nu"].map(String::from);
        assert_eq!(split([first, rest].concat().as_bytes()), (vec![(first.into(), table)], rest.into()));
    }
}
