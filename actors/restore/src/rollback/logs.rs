//! SQLite replays the `-wal` or `-journal` file that it finds beside a database. A log from another state corrupts the
//! database, and a missing one loses commits. So a rollback must move a database and its logs together, or leave both.
//!
//! People give their own files such names too, so logs and databases are recognized by their first bytes.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use zoneward_sectors::fsx;
use zoneward_sectors::scan::database::{self, JOURNAL, SHARED, WAL};

use super::intent_log::PathBytes;

/// The first bytes of a regular file. Empty if the file is missing, and `None` for other types and errors.
fn first_bytes(path: &Path) -> Option<Vec<u8>> {
    match path.symlink_metadata() {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Some(Vec::new()),
        Ok(meta) if meta.is_file() => {
            let mut start = [0; 16];
            let len = fsx::read_full_at(&fsx::open_read(path).ok()?, &mut start, 0).ok()?;
            Some(start.into_iter().take(len).collect())
        }
        _ => None,
    }
}

/// The names that the logs of this file have, or will get. Empty if it is no database. A damaged database is recognized
/// by its log.
pub(super) fn logs_of(dir: &Path, name: &[u8]) -> Vec<PathBytes> {
    let start_of = |name: &[u8]| first_bytes(&dir.join(OsStr::from_bytes(name)));
    let mut logs = Vec::new();
    let mut has_active_log = false;
    for ending in [WAL, JOURNAL, SHARED] {
        let log = [name, ending].concat();
        let Some(start) = start_of(&log) else { continue };
        let is_active = database::begins_log(&start);
        // SQLite empties a finished log, or zeroes its header.
        let is_finished = matches!(start.first(), None | Some(0));
        if is_active || is_finished {
            logs.push(PathBytes(log));
        }
        has_active_log |= is_active;
    }
    let is_database = start_of(name).is_some_and(|start| database::begins_one(&start));
    if is_database || has_active_log { logs } else { Vec::new() }
}

/// Corrects the names that stay in a directory: logs stay exactly if their database does, whatever the patterns say.
pub(super) fn keep_with_databases(dir: &Path, stay: &mut BTreeSet<PathBytes>) {
    let owners = stay.iter().filter_map(|name| database::owner(&name.0)).map(|(owner, _)| PathBytes(owner.to_vec()));
    let going: Vec<PathBytes> = owners.filter(|owner| !stay.contains(owner)).collect();
    for log in going.iter().flat_map(|owner| logs_of(dir, &owner.0)) {
        stay.remove(&log);
    }
    let logs: Vec<PathBytes> = stay.iter().flat_map(|name| logs_of(dir, &name.0)).collect();
    stay.extend(logs);
}
