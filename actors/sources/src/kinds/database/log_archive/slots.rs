//! The state directory's record of each server that keeps its log for us. It is written before the slot is created, and
//! removed after it.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Instant;

use serde::{Deserialize, Serialize};
use zoneward_model::records::Source;
use zoneward_sectors::fsx;
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::home::{HomeFile, files};

use super::log_buffer::{BUFFER, folder_of, remove};
use super::{DatabaseServer, Result, engine_of, log_of};
use crate::ReadingDevice;
use crate::consent::admission::admit_as;
use crate::kinds::database::DatabaseKind;
use crate::kinds::shared::tool::{LOOK, WaitLimits};

pub(super) const RECEIVED: &str = "inbox";
/// Seconds that a server gets to drop a slot.
const RELEASE_S: u64 = 15;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct ReplicationSlot {
    pub name: String,
    pub source: Source,
}

fn record_in(top: &Path) -> HomeFile<ReplicationSlot> {
    HomeFile::at(&files::DATABASE_LOGS, top.join("server.json"))
}

/// The right to change a source's slot and buffer. `None` while another has it.
pub(super) fn try_lock(top: &Path) -> Result<Option<File>> {
    let folder = fsx::create_dir_all(top, 0o700).and_then(|()| File::open(top)).map_err(WorkloadError::at(top))?;
    match folder.try_lock() {
        Ok(()) => Ok(Some(folder)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(e)) => Err(WorkloadError::at(top)(e)),
    }
}

impl ReplicationSlot {
    /// The name has no node in it, so a recovered state directory takes the lost one's slot over.
    pub fn of(here: ReadingDevice<'_>, source: &Source) -> Self {
        let zone = here.state.zone.as_ref().map(|zone| zone.id.to_string()).unwrap_or_default();
        let name = format!("zoneward_{zone:.12}_{:.12}", source.id.to_string());
        Self {
            name,
            source: Source {
                reading: source.reading.clone(),
                ..Source::new(source.id, source.path.clone(), Vec::new())
            },
        }
    }

    pub fn write_down(&self, top: &Path) -> Result<()> {
        if record_in(top).load_if_readable().as_ref() == Some(self) {
            return Ok(());
        }
        Ok(record_in(top).store(self).map_err(io::Error::from)?)
    }

    fn release(&self, top: &Path) -> Result<()> {
        let timeouts = WaitLimits::unstoppable(RELEASE_S);
        let since = Instant::now();
        let _lock = loop {
            match try_lock(top)? {
                Some(lock) => break lock,
                None if since.elapsed() < timeouts.silence => std::thread::sleep(LOOK),
                None => return Err(WorkloadError::Failed(t!("its log is still being read"))),
            }
        };
        self.write_down(top)?;
        [BUFFER, RECEIVED].iter().try_for_each(|name| remove(&top.join(name)))?;
        let server = DatabaseServer::of(&self.source, engine_of(&self.source)?.defaults(), &timeouts)?;
        log_of(&self.source)?.release(&server, &self.name)?;
        remove(top)
    }

    fn stays(&self, e: &WorkloadError) -> ZoneError {
        let why = t!(
            "the replication slot {} may still exist on the server; this node will drop it as soon as it can: {e}",
            self.name
        );
        WorkloadError::Failed(why).of(&self.source.path)
    }
}

fn all_folders(home: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(files::DATABASE_LOGS.path(home)).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn is_wanted(here: ReadingDevice<'_>, top: &Path) -> bool {
    let mut ours = here.state.sources.values().filter(|source| source.continuous && source.is_on(here.node));
    // A node that is fetching the state knows no sources yet.
    here.state.zone.is_none() || ours.any(|source| folder_of(here.home, source) == top)
}

fn release_each(folders: impl Iterator<Item = PathBuf>) -> Result<(), ZoneError> {
    let one = |top: PathBuf| match record_in(&top).load_if_readable() {
        Some(slot) => slot.release(&top).map_err(|e| slot.stays(&e)),
        None => remove(&top).map_err(|e| e.of(top.as_os_str().as_encoded_bytes())),
    };
    // An unreachable server must not block releasing the other slots.
    Vec::from_iter(folders.map(one)).into_iter().collect()
}

pub fn release_left(here: ReadingDevice<'_>) -> Result<(), ZoneError> {
    release_each(all_folders(here.home).filter(|top| !is_wanted(here, top)))
}

/// For a state directory that is wiped.
pub fn release_all(home: &Path) -> Result<(), ZoneError> {
    release_each(all_folders(home))
}

/// Drops the slot that a source had before it was changed or removed. A recovered state directory has no record of it.
pub fn release_former(here: ReadingDevice<'_>, before: &Source) -> Result<(), ZoneError> {
    let top = folder_of(here.home, before);
    let slot = ReplicationSlot::of(here, before);
    if !(before.continuous && before.is_database())
        || is_wanted(here, &top)
        || admit_as(&DatabaseKind, here, before).is_err()
    {
        return Ok(());
    }
    slot.release(&top).map_err(|e| slot.stays(&e))
}
