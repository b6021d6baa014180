//! Garage, the engine of the zone's own store: its program, its files and its admin API.
//!
//! All that Zoneward assumes about Garage is in this module. `docs/dev/decisions.md` lists each assumption with its
//! source. The daemon's part is [`crate::services::garage`].

pub(crate) mod admin;
pub(crate) mod blocks;
pub mod buckets;
pub mod disks;
pub mod folder;
pub mod program;

use std::path::{Path, PathBuf};

use zoneward_base::message::{Text, messages};
use zoneward_zone::errors::{WorkloadError, ZoneError};

/// Why a step on the store failed. No message contains an object's name.
#[messages]
#[derive(Debug, thiserror::Error)]
pub enum GarageError {
    #[error("{}: {source}", .path.display())]
    Io { path: PathBuf, source: std::io::Error },
    #[error("Garage rejected {call}: {why}")]
    Refused { call: &'static str, status: u16, why: Text },
    #[error("Garage did not respond to {call}: {why}")]
    Silent { call: &'static str, why: Text },
    #[error("cannot read Garage's block list: {0}")]
    Records(#[from] rusqlite::Error),
    #[error(transparent)]
    Program(#[from] WorkloadError),
    #[error(transparent)]
    Zone(#[from] ZoneError),
    /// The engine was stopped, or the store has changed, so the work begins again.
    #[error("interrupted")]
    Outdated,
}

pub(crate) fn io_at(path: &Path) -> impl Fn(std::io::Error) -> GarageError {
    move |source| GarageError::Io { path: path.to_owned(), source }
}

impl GarageError {
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { status: 404, .. })
    }
}
