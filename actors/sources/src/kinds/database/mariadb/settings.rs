//! The stored settings of a server, and those that a test instance takes.

use super::{Result, SETTINGS, StoredDump, is_mariadb};

/// These change the result of a statement, and the log does not name them.
pub(super) const DECISIVE: [&str; 3] = ["default_week_format", "div_precision_increment", "group_concat_max_len"];
/// These decide whether a dump is accepted.
const OF_LOADS: [&str; 8] = [
    "explicit_defaults_for_timestamp",
    "innodb_default_row_format",
    "innodb_file_per_table",
    "innodb_force_primary_key",
    "log_bin_trust_function_creators",
    "max_allowed_packet",
    "max_heap_table_size",
    "sql_require_primary_key",
];
/// A binary log with all its restrictions, which takes no space because it is for a database that no dump has.
const EMPTY_LOG: [&str; 3] = ["--log-bin=bin", "--server-id=1", "--binlog-do-db=performance_schema"];

fn value_in<'a>(all: &'a str, name: &str) -> Option<&'a str> {
    all.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('\t'))
}

pub(super) fn setting(stored: &StoredDump, name: &str) -> Result<Option<String>> {
    Ok(value_in(&stored.text(SETTINGS)?, name).map(str::to_owned))
}

/// The options with which a server takes a dump as the stored one would.
pub(super) fn of_loads(stored: &StoredDump) -> Result<Vec<String>> {
    let all = stored.text(SETTINGS)?;
    // Another version may not know a setting.
    let option = |name: &str| Some(format!("--loose-{name}={}", value_in(&all, name)?));
    let has_log = is_mariadb(&stored.about.version) && value_in(&all, "log_bin") == Some("ON");
    let mut options: Vec<String> = OF_LOADS.into_iter().chain(DECISIVE).filter_map(option).collect();
    if has_log {
        options.extend(EMPTY_LOG.into_iter().map(String::from));
    }
    Ok(options)
}
