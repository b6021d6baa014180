//! Keeps an SQLite database and its logs together, whether they go aside or stay.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use zoneward_sectors::database::{self, JOURNAL, SHARED, WAL};
use zoneward_sectors::fsx;

use super::intent_log::Bytes;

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

/// Corrects the names that stay in a directory: logs stay if their database does, whatever the patterns say of them.
pub(super) fn keep_with_databases(dir: &Path, stay: &mut BTreeSet<Bytes>) {
    let owners = stay.iter().filter_map(|name| database::owner(&name.0)).map(|(owner, _)| Bytes(owner.to_vec()));
    let going: Vec<Bytes> = owners.filter(|owner| !stay.contains(owner)).collect();
    for log in going.iter().flat_map(|owner| logs_of(dir, &owner.0)) {
        stay.remove(&log);
    }
    let logs: Vec<Bytes> = stay.iter().flat_map(|name| logs_of(dir, &name.0)).collect();
    stay.extend(logs);
}
