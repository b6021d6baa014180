//! Keeps the queue of restores across a restart: one JSON file for each restore, in the state directory.
//!
//! A failure here is logged and stops no restore, because users need their files most when a disk is failing.

use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tracing::warn;
use zoneward_sectors::extract::Overwrite;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::RestoreId;
use zoneward_zone::home::HomeFile;
use zoneward_zone::home::files::RESTORES;

use super::{RestoreJob, RestoreJobs};

#[derive(Debug)]
pub(super) struct QueueFiles(PathBuf);

impl QueueFiles {
    pub fn of(home: &Path) -> Self {
        Self(RESTORES.path(home))
    }

    /// The largest request with the longest failures needs less than half of the file's limit.
    fn file(&self, id: RestoreId) -> HomeFile<RestoreJob> {
        HomeFile::at(&RESTORES, self.0.join(format!("{id}.json")))
    }

    pub fn read(&self) -> RestoreJobs {
        let names = fsx::list(&self.0).unwrap_or_else(|e| {
            if e.kind() != io::ErrorKind::NotFound {
                warn!(error = %e, "the queue of restores cannot be read: ask for unfinished ones again");
            }
            Vec::new()
        });
        let mut jobs = RestoreJobs::new();
        for id in names.iter().filter_map(|name| name.to_str()?.strip_suffix(".json")?.parse().ok()) {
            match self.file(id).load().map_err(io::Error::from) {
                Ok(Some(job)) => {
                    jobs.insert(id, RestoreJob { id, ..job });
                }
                Ok(None) => {}
                Err(e) => {
                    warn!(restore = %id, error = %e.kind(), "the record of a restore cannot be read: ask for it again")
                }
            }
        }
        jobs
    }

    /// Writes a restore's file, or deletes it.
    pub fn write(&self, id: RestoreId, job: Option<&RestoreJob>) {
        let done = match job {
            Some(job) => self.store(id, job),
            None => fsx::remove_file(self.file(id).path()),
        };
        if let Err(e) = done {
            warn!(restore = %id, error = %e, "the record of a restore cannot be written: a restart would lose its last change");
        }
    }

    fn store(&self, id: RestoreId, job: &RestoreJob) -> io::Result<()> {
        fsx::create_dir_all(&self.0, 0o700)?;
        Ok(self.file(id).store(job)?)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Overwrite", rename_all = "snake_case")]
pub(super) enum StoredOverwrite {
    Never,
    IfNewer,
    IfChanged,
    IfDifferent,
    Always,
}

/// A path that need not be UTF-8.
pub(super) mod path {
    use std::ffi::OsString;
    use std::os::unix::ffi::{OsStrExt, OsStringExt};
    use std::path::{Path, PathBuf};

    use serde::{Deserializer, Serializer};
    use zoneward_model::records::path_text;

    pub fn serialize<S: Serializer>(path: &Path, s: S) -> Result<S::Ok, S::Error> {
        path_text::serialize(path.as_os_str().as_bytes(), s)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<PathBuf, D::Error> {
        Ok(OsString::from_vec(path_text::deserialize(d)?).into())
    }
}
