//! A source that needs many backups to become complete must remember its progress.
//!
//! Each source has a folder for that in the state directory, with this ledger, a listing and a spool. Losing it only
//! costs traffic.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{Digest, SourceId};
use zoneward_zone::home::{HomeFile, StateDirError, files, io_at};

use super::containers::{Containers, file_id};
use super::listing::SavedListing;
use crate::ReadingDevice;

const NAME: &str = "ledger.json";
const UNFINISHED_MAX: usize = 256;
/// A file that was begun so often is a problem.
const STUCK_TRIES: u32 = 3;

/// A file that was interrupted, and has not been completed since.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Unfinished {
    pub path: Vec<u8>,
    pub size: u64,
    /// The backups that restarted it, or could not keep what had arrived.
    pub tries: u32,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct RemoteLedger {
    /// Set if the last backup was interrupted.
    pub listing: Option<SavedListing>,
    pub unfinished: BTreeMap<Digest, Unfinished>,
    pub containers: Containers,
}

pub(super) fn folder_of(home: &Path, source: SourceId) -> PathBuf {
    files::FETCHING.path(home).join(source.to_string())
}

impl RemoteLedger {
    fn file(folder: &Path) -> HomeFile<Self> {
        HomeFile::at(&files::FETCHING, folder.join(NAME))
    }

    pub fn load(folder: &Path) -> Self {
        Self::file(folder).load_if_readable().unwrap_or_default()
    }

    pub fn store(&self, folder: &Path) -> Result<(), StateDirError> {
        Self::file(folder).store(self)
    }

    pub fn note_try(&mut self, path: &[u8], size: u64) {
        let id = file_id(path);
        let before = self.unfinished.remove(&id).map_or(0, |file| file.tries);
        if self.unfinished.len() < UNFINISHED_MAX {
            self.unfinished.insert(id, Unfinished { path: path.to_vec(), size, tries: before.saturating_add(1) });
        }
    }

    pub fn note_read(&mut self, path: &[u8]) {
        self.containers.note_read(path);
        if !self.unfinished.is_empty() {
            self.unfinished.remove(&file_id(path));
        }
    }
}

fn sources(home: &Path) -> io::Result<Vec<SourceId>> {
    Ok(fsx::list(&files::FETCHING.path(home))?.iter().filter_map(|name| name.to_str()?.parse().ok()).collect())
}

/// The files that never finish, of all sources that this node fetches.
pub fn stuck_files(home: &Path) -> Vec<(SourceId, Unfinished)> {
    let mut all = Vec::new();
    for source in sources(home).unwrap_or_default() {
        let unfinished = RemoteLedger::load(&folder_of(home, source)).unfinished.into_values();
        all.extend(unfinished.filter(|file| file.tries >= STUCK_TRIES).map(|file| (source, file)));
    }
    all
}

/// Deletes the folders of sources that were removed, or moved to another node.
pub(super) fn remove_unused(here: ReadingDevice<'_>) -> Result<(), StateDirError> {
    for id in sources(here.home).map_err(io_at("list", &files::FETCHING.path(here.home)))? {
        if !here.state.sources.get(&id).is_some_and(|source| source.is_on(here.node)) {
            let folder = folder_of(here.home, id);
            std::fs::remove_dir_all(&folder).map_err(io_at("remove", &folder))?;
        }
    }
    Ok(())
}
