//! Lets a kind of source, such as a database, get its stored files back when it is loaded or drilled.
//!
//! Those kinds live in a crate below this one, so they ask through the trait [`StoredFiles`]. This file implements it
//! with an ordinary restore. A single file gets its final name only once it is complete.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use zoneward_sectors::fsx;
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::restore::{RestoreProgress, RestoreReport};
use zoneward_sources::workload_restore::StoredFiles;
use zoneward_zone::Zone;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::home::io_at;
use zoneward_zone::util::log::dropped;
use zoneward_zone::util::paths::is_within;

use super::history::{History, content};
use super::{RestoreOptions, RestoreRequest, restore_checkpoint};

pub struct CheckpointFiles<'a> {
    pub zone: &'a Zone,
    pub checkpoint: CheckpointId,
    pub threads: usize,
}

impl StoredFiles for CheckpointFiles<'_> {
    fn holds(&self, name: &[u8]) -> Result<bool, ZoneError> {
        Ok(History::new(self.zone).item(self.checkpoint, name)?.is_some())
    }

    fn content(&self, name: &[u8]) -> Result<Vec<u8>, ZoneError> {
        let mut all = Vec::new();
        let Some(file) = History::new(self.zone).entry(self.checkpoint, name)? else { return Ok(all) };
        for piece in content(self.zone, file, 0) {
            all.extend_from_slice(&piece?);
        }
        Ok(all)
    }

    fn restore_file(&self, name: &[u8], to: &Path, progress: &RestoreProgress) -> Result<(), ZoneError> {
        // A restore keeps a file's stored name, so it goes into a folder of its own first.
        let stored = Path::new(OsStr::from_bytes(name));
        let beside = to.with_file_name(format!(".zoneward-{:.8}", CheckpointId::random().to_string()));
        let base = stored.parent().unwrap_or(stored).as_os_str().as_bytes();
        let restore_and_move = || -> Result<(), ZoneError> {
            let report = self.run(name, base, beside.clone(), false, progress)?;
            if let Some((_, why)) = report.failed.first() {
                return Err(WorkloadError::Failed(why.clone()).of(name));
            }
            Ok(fsx::rename(&beside.join(stored.file_name().unwrap_or_default()), to).map_err(io_at("write", to))?)
        };
        let moved = restore_and_move();
        dropped("remove a temporary folder", std::fs::remove_dir_all(&beside));
        moved
    }

    fn restore(
        &self,
        name: &[u8],
        to: PathBuf,
        as_stored: bool,
        progress: &RestoreProgress,
    ) -> Result<RestoreReport, ZoneError> {
        self.run(name, name, to, as_stored, progress)
    }
}

impl CheckpointFiles<'_> {
    /// Restores a name. `to` stands for the stored folder `base`.
    fn run(
        &self,
        name: &[u8],
        base: &[u8],
        to: PathBuf,
        as_stored: bool,
        progress: &RestoreProgress,
    ) -> Result<RestoreReport, ZoneError> {
        let request = RestoreRequest {
            checkpoint: self.checkpoint,
            to: Some(to),
            base: Some(base),
            within: &[name.to_vec()],
            wanted: &|path, _| is_within(path, name),
            options: RestoreOptions { as_stored, ..RestoreOptions::default() },
            threads: self.threads,
        };
        let mut total = RestoreReport::default();
        restore_checkpoint(self.zone, &request, progress, &mut |report| total.add(report))?;
        Ok(total)
    }
}
