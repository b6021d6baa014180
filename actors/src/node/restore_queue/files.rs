//! The queue on disk: one JSON file for each restore. A failure here is logged and stops no restore, because people
//! need their files most when a disk is in trouble.

use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tracing::warn;
use zoneward_sectors::extract::Overwrite;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::RestoreId;

use super::{Job, Jobs};

/// The queue's folder in the home.
pub(crate) const FOLDER: &str = "restores";
/// Bytes of one file. The largest request with the longest failures needs less than half of this.
const FILE_LEN_MAX: u64 = 64 << 20;

#[derive(Debug)]
pub(super) struct Files(PathBuf);

impl Files {
    pub fn of(home: &Path) -> Self {
        Self(home.join(FOLDER))
    }

    fn path(&self, id: RestoreId) -> PathBuf {
        self.0.join(format!("{id}.json"))
    }

    pub fn read(&self) -> Jobs {
        let names = fsx::list(&self.0).unwrap_or_else(|e| {
            if e.kind() != io::ErrorKind::NotFound {
                warn!(error = %e, "the queue of restores cannot be read: ask for unfinished ones again");
            }
            Vec::new()
        });
        let mut jobs = Jobs::new();
        for id in names.iter().filter_map(|name| name.to_str()?.strip_suffix(".json")?.parse().ok()) {
            match fsx::read_limited(&self.path(id), FILE_LEN_MAX).and_then(|b| Ok(serde_json::from_slice(&b)?)) {
                Ok(job) => drop(jobs.insert(id, Job { id, ..job })),
                Err(e) => {
                    warn!(restore = %id, error = %e.kind(), "the record of a restore cannot be read: ask for it again")
                }
            }
        }
        jobs
    }

    /// Writes a restore's file, or deletes it.
    pub fn write(&self, id: RestoreId, job: Option<&Job>) {
        let write = |job| {
            fsx::create_dir_all(&self.0, 0o700)?;
            fsx::write_durably(&self.path(id), &serde_json::to_vec(job)?, 0o600)
        };
        if let Err(e) = job.map_or_else(|| fsx::remove_file(&self.path(id)), write) {
            warn!(restore = %id, error = %e, "the record of a restore cannot be written: a restart would lose its last change");
        }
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
    use zoneward_consensus::model::path_text;

    pub fn serialize<S: Serializer>(path: &Path, s: S) -> Result<S::Ok, S::Error> {
        path_text::serialize(path.as_os_str().as_bytes(), s)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<PathBuf, D::Error> {
        Ok(OsString::from_vec(path_text::deserialize(d)?).into())
    }
}
