//! Finds the logs that go aside with an SQLite database that is a source by itself.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use zoneward_sectors::database::{self, JOURNAL, SHARED, WAL};
use zoneward_sectors::fsx;

use super::journal::Bytes;

/// The first bytes of a plain file, and none of what is missing. `None` for anything else.
fn head(path: &Path) -> Option<Vec<u8>> {
    match path.symlink_metadata() {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Some(Vec::new()),
        Ok(meta) if meta.is_file() => {
            let mut head = [0; 16];
            let len = fsx::read_full_at(&fsx::open_read(path).ok()?, &mut head, 0).ok()?;
            Some(head.into_iter().take(len).collect())
        }
        _ => None,
    }
}

/// The names that the logs of this file have, or will get; none if it is no database. A broken database is known by its log.
pub(super) fn logs_of(dir: &Path, name: &[u8]) -> Vec<Bytes> {
    let head = |name: &[u8]| head(&dir.join(OsStr::from_bytes(name)));
    let beside = [WAL, JOURNAL, SHARED].into_iter().map(|end| [name, end].concat());
    // A log that is done with is empty, or begins with a zero.
    let may_be_log = |head: &Vec<u8>| matches!(head.first(), None | Some(0)) || database::begins_log(head);
    let logs: Vec<_> = beside.filter_map(|log| Some((head(&log).filter(may_be_log)?, log))).collect();
    let is_database = head(name).is_some_and(|head| database::begins_one(&head))
        || logs.iter().any(|(head, _)| database::begins_log(head));
    logs.into_iter().filter(|_| is_database).map(|(_, log)| Bytes(log)).collect()
}
