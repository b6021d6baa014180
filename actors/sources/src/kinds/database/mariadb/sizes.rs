//! The rows of each table. InnoDB only estimates them, and may say 0 of a filled table, so few rows are counted.

use std::collections::BTreeSet;

use serde_json::Value;
use zoneward_zone::errors::WorkloadError;

use super::{DatabaseServer, Result, quoted, rows};
use crate::facts::SourceFacts;

/// Rows that are counted at most.
const COUNTED_MAX: u64 = 1000;
/// MySQL would answer with yesterday's figures.
const TABLES: &str = r"/*!80003 set information_schema_stats_expiry = 0 */;
    select json_array(table_schema, table_name, engine, table_rows, unix_timestamp(create_time))
    from information_schema.tables where table_type <> 'VIEW'
    and table_schema not in ('information_schema', 'mysql', 'performance_schema', 'sys')";

/// Its database, name, engine, estimated rows, and creation id.
type Table = (String, String, Option<String>, Option<u64>, Value);

fn is_counted((_, _, engine, estimate, _): &Table) -> bool {
    engine.as_deref() == Some("InnoDB") && estimate.is_some_and(|rows| rows < COUNTED_MAX)
}

pub(super) fn facts(server: &DatabaseServer, databases: &BTreeSet<String>) -> Result<SourceFacts> {
    let mut tables: Vec<Table> = rows(server, TABLES)?;
    tables.retain(|table| databases.contains(&table.0));
    let mut script = String::from(r"set lock_wait_timeout = 0;");
    for (database, name, ..) in tables.iter().filter(|table| is_counted(table)) {
        let table = [quoted(database, "`"), quoted(name, "`")].join(".");
        script += &format!(r"select count(*) from (select 1 from {table} limit {COUNTED_MAX}) as counted;");
        script.push('\n');
    }
    // One locked table fails the count. The estimates of the large ones still hold.
    let mut counts = match rows::<u64>(server, &script) {
        Err(WorkloadError::Failed(_)) => Vec::new(),
        counts => counts?,
    }
    .into_iter();
    let mut facts = SourceFacts::default();
    for database in databases {
        facts.add_group(database);
    }
    for table in &tables {
        let (database, name, _, estimate, birth) = table;
        let size = match is_counted(table) {
            // At the limit, the count says only that there may be more.
            true => counts.next().filter(|count| *count < COUNTED_MAX),
            false => *estimate,
        };
        facts.add(database, name, size, (!birth.is_null()).then(|| birth.to_string()).as_deref());
    }
    Ok(facts)
}
