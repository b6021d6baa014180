//! Remembers the loads into live servers that have not ended.
//!
//! A load that is killed leaves a database that looks complete, but lacks rows. So each load writes a record before it
//! creates anything, and holds that file's lock while it runs. A record without a lock belongs to an interrupted load.
//! It stays until its databases are dropped or loaded again, or the user confirms them.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use zoneward_base::message::Text;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::SourceId;
use zoneward_zone::errors::WorkloadError;
use zoneward_zone::home::{HomeFile, files};
use zoneward_zone::util::log::dropped;

use super::{Result, some};

const HALF_LOADED: &str = "a load into it has not finished, so a database is missing rows. If that load was \
     interrupted, drop the database and load it again";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub server: SourceId,
    pub databases: BTreeSet<String>,
    /// They have the names under which that same source stored them, so a backup would take their place.
    pub is_in_place: bool,
}

struct Found {
    path: PathBuf,
    record: Record,
    is_cut: bool,
}

fn all(home: &Path) -> Vec<Found> {
    let folder = files::LOADS.path(home);
    let mut all = Vec::new();
    for path in fsx::list(&folder).unwrap_or_default().into_iter().map(|name| folder.join(name)) {
        // One that is still being written has made nothing yet.
        let Some(record) = HomeFile::at(&files::LOADS, path.clone()).load_if_readable() else { continue };
        if let Ok(free) = fsx::open_read(&path).and_then(fsx::LockedFile::share) {
            all.push(Found { path, record, is_cut: free.is_some() });
        }
    }
    all
}

/// The loads of this node that were interrupted.
pub fn cut(home: &Path) -> Vec<Record> {
    all(home).into_iter().filter(|found| found.is_cut).map(|found| found.record).collect()
}

pub(super) fn is_half_loaded(home: &Path, server: SourceId, database: &str) -> bool {
    cut(home).iter().any(|record| record.server == server && record.databases.contains(database))
}

/// Forgets the databases of interrupted loads that are no longer `there`. Returns whether it knew any.
pub(super) fn keep_only(home: &Path, server: SourceId, there: &BTreeSet<String>) -> bool {
    let mut has_forgotten = false;
    for Found { path, mut record, is_cut } in all(home) {
        if !is_cut || record.server != server || record.databases.is_subset(there) {
            continue;
        }
        has_forgotten = true;
        record.databases.retain(|name| there.contains(name));
        let file = HomeFile::at(&files::LOADS, path);
        dropped(
            "clear the record of an interrupted load",
            if record.databases.is_empty() { file.remove() } else { file.store(&record) },
        );
    }
    has_forgotten
}

/// Checks a backup of a server, which would store the databases that `list` gives. Returns its warning.
pub(super) fn before_backup(
    home: &Path,
    server: SourceId,
    list: impl FnOnce() -> Result<BTreeSet<String>>,
) -> Result<Option<Text>> {
    let of_server =
        || Vec::from_iter(all(home).into_iter().map(|found| found.record).filter(|record| record.server == server));
    if of_server().is_empty() {
        return Ok(None);
    }
    keep_only(home, server, &list()?);
    let left = of_server();
    if left.iter().any(|record| record.is_in_place) {
        return Err(WorkloadError::Empty(HALF_LOADED));
    }
    if left.is_empty() {
        return Ok(None);
    }
    let names = some(left.iter().flat_map(|record| &record.databases));
    Ok(Some(t!("these databases have not finished loading, so they may be missing rows: {names}")))
}

/// The record of a load that runs. Dropping it leaves the record, as a kill does.
pub(super) struct BegunLoad {
    path: PathBuf,
    _lock: File,
}

impl BegunLoad {
    pub fn new(home: &Path, record: &Record) -> Result<Self> {
        let folder = files::LOADS.path(home);
        let path = folder.join(format!("{}.json", SourceId::random()));
        let write = || -> io::Result<File> {
            fsx::create_dir_all(&folder, 0o700)?;
            let file = fsx::create_new(&path, 0o600)?;
            file.lock()?;
            fsx::write_all_at(&file, &serde_json::to_vec(record)?, 0)?;
            fsx::sync(&file)?;
            fsx::sync_dir(&folder)?;
            fsx::sync_dir(home)?;
            Ok(file)
        };
        let lock = write().map_err(WorkloadError::at(&path))?;
        Ok(Self { path, _lock: lock })
    }

    /// All is loaded, or nothing is left.
    pub fn end(self) {
        dropped("remove the record of a load", fsx::remove_file(&self.path));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERVER: SourceId = SourceId([1; 16]);

    fn names(all: &[&str]) -> BTreeSet<String> {
        all.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn a_cut_load_holds_up_backups_until_its_databases_are_gone() {
        let home = tempfile::tempdir().unwrap();
        let home = home.path();
        let backup = |server, there: &[&str]| before_backup(home, server, || Ok(names(there)));
        let record = Record { server: SERVER, databases: names(&["shop", "wiki"]), is_in_place: true };
        BegunLoad::new(home, &record).unwrap().end();
        assert_eq!(backup(SERVER, &["shop"]).unwrap(), None);

        let running = BegunLoad::new(home, &record).unwrap();
        assert!(cut(home).is_empty() && backup(SERVER, &[]).is_err());
        // Another test may fork, and so share the lock for a moment.
        running._lock.unlock().unwrap();
        assert_eq!(cut(home), [record]);
        assert_eq!(backup(SourceId([2; 16]), &[]).unwrap(), None);
        assert!(backup(SERVER, &["shop"]).is_err());
        assert!(is_half_loaded(home, SERVER, "shop") && !is_half_loaded(home, SERVER, "wiki"));
        assert_eq!(backup(SERVER, &["other"]).unwrap(), None);
        assert!(cut(home).is_empty());
    }

    #[test]
    fn a_cut_load_under_a_new_name_is_only_named() {
        let home = tempfile::tempdir().unwrap();
        let _load =
            BegunLoad::new(home.path(), &Record { server: SERVER, databases: names(&["old"]), is_in_place: false });
        let warning = before_backup(home.path(), SERVER, || Ok(names(&["shop", "old"]))).unwrap();
        assert!(warning.unwrap().english().ends_with(": old"));
    }
}
