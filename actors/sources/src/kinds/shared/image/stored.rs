//! The files of a disk or a machine in one checkpoint. They can be read at any offset, and hold no lock of the state
//! directory.

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, Source};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::NodeId;
use zoneward_sectors::restore::{NoReadableCopy, SequentialFileReader};
use zoneward_sectors::tree::entry::Extent;
use zoneward_sectors::tree::extents::Extents;
use zoneward_zone::Zone;
use zoneward_zone::content::{ContentReader, IndexedFile, PlacedExtent, PlacedExtents, STRIDE, stretches_from};
use zoneward_zone::errors::{WorkloadError, ZoneError};
use zoneward_zone::home::files;
use zoneward_zone::state::frozen_zone::FrozenZone;

use super::Result;
use super::about_disk::DiskAbout;
use super::about_machine::Machine;
use crate::kinds::shared::tool::ANSWER_LEN_MAX;
use crate::kinds::shared::workload::ABOUT;

/// Bytes that are fetched before they are written to a disk.
const AHEAD_LEN: u64 = 32 << 20;
/// Longer reads are taken for those of a copy. A guest's own reads between them must not end the reading ahead.
const BULK_LEN: u64 = 256 << 10;

pub struct StoredImages {
    files: BTreeMap<Vec<u8>, Extents>,
    still: Arc<FrozenZone>,
    reading: Arc<Reading>,
}

struct Reading {
    content: ContentReader,
    failure: Mutex<Option<NoReadableCopy>>,
}

impl StoredImages {
    pub fn open(zone: &Zone, checkpoint: &Checkpoint, source: &Source) -> Result<Self, ZoneError> {
        let layers = checkpoint.tasks.iter().find(|task| task.source == source.id).map_or(&[][..], |task| &task.layers);
        let still = Arc::new(zone.still());
        let files = still.entries(layers)?.map(|entry| entry.map(|e| (e.path, e.extents))).collect::<Result<_, _>>()?;
        let reading = Arc::new(Reading { content: ContentReader::new(still.clone()), failure: Mutex::default() });
        Ok(Self { files, still, reading })
    }

    pub(crate) fn node(&self) -> NodeId {
        self.still.node
    }

    pub fn has(&self, name: &str) -> bool {
        self.files.contains_key(name.as_bytes())
    }

    /// The bytes of all files, without their holes.
    pub(crate) fn data_len(&self) -> u64 {
        self.files.values().map(|extents| extents.sums().data_len).sum()
    }

    pub(crate) fn extents(&self, name: &str) -> Result<&Extents> {
        let found = if name.is_empty() { None } else { self.files.get(name.as_bytes()) };
        found.ok_or_else(|| WorkloadError::Unfit(t!("its checkpoint has no file {name}")))
    }

    /// Fails unless each sector of a file can be opened.
    pub(crate) fn check_reach(&self, name: &str) -> Result<()> {
        let opener = self.still.opener();
        let sectors = std::collections::BTreeSet::from_iter(self.extents(name)?.sectors());
        Ok(sectors.into_iter().try_for_each(|sector| opener.sector(sector).map(drop))?)
    }

    pub(crate) fn in_order(&self, extents: Extents) -> SequentialFileReader {
        SequentialFileReader::new(Arc::new(self.still.opener()), *self.still.fingerprint_key(), extents, AHEAD_LEN)
    }

    pub(crate) fn bytes(&self, name: &str) -> Result<Vec<u8>> {
        let extents = self.extents(name)?;
        let mut all = Vec::new();
        if extents.sums().len > ANSWER_LEN_MAX {
            return Err(WorkloadError::at(name.as_ref())(io::ErrorKind::FileTooLarge.into()));
        }
        self.in_order(extents.clone()).try_for_each(|piece| piece.map(|piece| all.extend_from_slice(&piece)))?;
        Ok(all)
    }

    pub(crate) fn about<T: DeserializeOwned>(&self) -> Result<T> {
        serde_json::from_slice(&self.bytes(ABOUT)?).map_err(|e| WorkloadError::Failed(t!("{ABOUT:t}: {e}")))
    }

    pub(crate) fn machine(&self) -> Result<Machine> {
        let machine: Machine = self.about()?;
        machine.check_names()?;
        Ok(machine)
    }

    /// Bytes of a sector of the disk that an image was made of, if that was known.
    pub(crate) fn sector_len(&self, name: &str) -> Result<Option<u32>> {
        let machine: Machine = self.about()?;
        match machine.disks.iter().find(|disk| disk.image() == name) {
            Some(disk) => Ok(disk.sector_size),
            None => Ok(self.about::<DiskAbout>()?.sector_size),
        }
    }

    pub(crate) fn image(&self, name: &str) -> Result<Arc<StoredImage>> {
        let extents = self.extents(name)?.clone();
        let starts = extents.starts(STRIDE)?;
        let len = extents.sums().len;
        let mark = extents.mark();
        Ok(Arc::new(StoredImage { extents, starts, len, mark, reading: self.reading.clone() }))
    }

    /// The last failed read of an image. The programs that read it learn only an error number.
    pub(crate) fn take_failure(&self) -> Option<NoReadableCopy> {
        self.reading.failure.lock().take()
    }

    /// Replaces the error of a program by the failed read behind it, if there was one.
    pub(crate) fn cause_of(&self, e: WorkloadError) -> WorkloadError {
        match self.take_failure() {
            Some(failure) if !matches!(e, WorkloadError::Stopped) => WorkloadError::Stored(failure),
            _ => e,
        }
    }

    /// Makes [`is_served`] true while the file is open. Nobody can prune in a state directory that cannot be written.
    pub(crate) fn mark_served(&self) -> Option<File> {
        let dir = files::MACHINES.path(self.still.home().dir());
        fsx::create_dir_all(&dir, 0o700)
            .and_then(|()| File::open(dir))
            .ok()
            .filter(|folder| folder.lock_shared().is_ok())
    }
}

/// True while a disk or a machine runs from a backup of this state directory. A prune would take its blocks away.
pub fn is_served(home: &Path) -> bool {
    File::open(files::MACHINES.path(home))
        .is_ok_and(|folder| matches!(folder.try_lock(), Err(TryLockError::WouldBlock)))
}

pub(crate) struct StoredImage {
    extents: Extents,
    /// The offset of every [`STRIDE`]th extent.
    starts: Vec<u64>,
    pub len: u64,
    /// Distinguishes this content from any other.
    pub mark: u64,
    reading: Arc<Reading>,
}

impl StoredImage {
    pub fn read(&self, at: u64, len: u64) -> io::Result<Vec<u8>> {
        self.reading.content.read(self.mark ^ u64::from(len > BULK_LEN), self, at, len).map(Vec::from).inspect_err(
            |e| {
                let damage = e.kind() == io::ErrorKind::InvalidData;
                *self.reading.failure.lock() = Some(NoReadableCopy { why: Text::of(e), damage, owner_only: false });
            },
        )
    }

    pub fn holes(&self, len_min: u64) -> io::Result<Vec<Range<u64>>> {
        let long = |s: PlacedExtent| {
            matches!(s.extent, Extent::Hole(len) if len >= len_min).then(|| s.start..s.start + s.extent.len())
        };
        self.stretches(0)?.filter_map(|stretch| stretch.map(long).transpose()).collect()
    }
}

impl IndexedFile for StoredImage {
    fn size(&self) -> u64 {
        self.len
    }

    fn stretches(&self, offset: u64) -> io::Result<PlacedExtents<'_>> {
        Ok(stretches_from(&self.extents, &self.starts, offset))
    }
}
