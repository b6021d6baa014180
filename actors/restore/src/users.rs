//! A user who leaves a zone must be able to take their data and settings to another zone, without the owner's keys and
//! without anybody else's data.
//!
//! An export is a small zone: one target, one checkpoint, and the user's key as owner key. So everything that opens a
//! zone opens an export. [`key`] makes that key. [`export`] writes stored data under fresh secrets. [`plan`] compares
//! the user's rights with those that another zone grants. [`import`] brings the data there.

pub mod export;
pub mod import;
pub mod key;
pub mod plan;

use std::io;
use std::path::{Path, PathBuf};

use zoneward_base::message::{Text, messages};
use zoneward_sectors::fsx;
use zoneward_sectors::pack::PackError;
use zoneward_sectors::restore::RestoreReport;
use zoneward_targets::Url;
use zoneward_zone::errors::ZoneError;

use crate::recover::RecoverError;

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum UserError {
    #[error(transparent)]
    Zone(#[from] ZoneError),
    #[error(transparent)]
    Recover(#[from] RecoverError),
    #[error("the user {0} has no key of their own yet")]
    NoKey(String),
    #[error("the user {0} is locked")]
    Locked(String),
    #[error("checkpoint {seq} contains no data of user {name}")]
    Nothing { name: String, seq: u64 },
    #[error("an earlier export to {0} was interrupted, and it used a different checkpoint or different sources")]
    OtherExport(String),
    #[error("the export is complete but could not be published: {0}")]
    Unpublished(Text),
    #[error("this is not a user export: {0}")]
    NotAnExport(&'static str),
    #[error("cannot use the record of this import, {0}")]
    Note(PathBuf),
    #[error("not everything could be restored: {} failed", .0.failed_count)]
    Incomplete(Box<RestoreReport>),
    #[error("{what} {path}")]
    Place { what: &'static str, path: PathBuf, source: std::io::Error },
    #[error("something was created at {0} after the import started")]
    Taken(PathBuf),
    #[error("not enough disk space for {place}: about {needs} bytes are needed, {free} are free")]
    Room { place: PathBuf, needs: u64, free: u64 },
}

impl UserError {
    pub fn is_interrupt(&self) -> bool {
        use zoneward_sectors::restore::RestoreError;
        matches!(
            self,
            Self::Zone(
                ZoneError::Interrupted
                    | ZoneError::Pack(PackError::Interrupted)
                    | ZoneError::Restore(RestoreError::Interrupted)
            )
        )
    }
}

/// A short hash of a URL, for the name of a folder.
fn of_url(url: &Url) -> String {
    let hash = zoneward_sectors::crypto::sha256(&[url.to_string().as_bytes()]).to_string();
    hash.chars().take(16).collect()
}

/// Removes a folder with its content. It is renamed first, so a crash leaves it either intact or gone.
fn remove_all(dir: &Path) -> Result<(), UserError> {
    let mut gone = dir.as_os_str().to_owned();
    gone.push(".gone");
    let gone = PathBuf::from(gone);
    remove_slowly(&gone)?;
    match fsx::rename(dir, &gone) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        renamed => renamed.map_err(|e| UserError::Place { what: "cannot remove", path: dir.to_owned(), source: e })?,
    }
    remove_slowly(&gone)
}

/// Removes a folder, not atomically. Use it only where the leftovers of a crash do no harm.
fn remove_slowly(dir: &Path) -> Result<(), UserError> {
    match std::fs::remove_dir_all(dir) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => {
            Err(UserError::Place { what: "cannot remove", path: dir.to_owned(), source: e })
        }
        _ => Ok(()),
    }
}
