//! Reads stored versions of files, where a verdict depends on something that their catalog lines do not record.
//!
//! Verifying a file can cost more than backing it up, so the packer verifies only files that have changed. If one
//! fails, its former version is verified here. A version that cannot be read leaves the verdict in doubt.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{HashMap, HashSet};
use std::io::{self, ErrorKind};
use std::sync::Arc;

use zoneward_base::message::Text;
use zoneward_sectors::format::leaves::ChunkHash;
use zoneward_sectors::format::sector_reader::SectorReadError;
use zoneward_sectors::ids::SourceId;
use zoneward_sectors::limits::CHUNK_MAX;
use zoneward_sectors::path_display::show_path;
use zoneward_sectors::ransomware::content_profile::{ContentKind, VERIFIED_LEN_MAX};
use zoneward_sectors::ransomware::detection::FileVersion;
use zoneward_sectors::restore::OpenSectors;
use zoneward_sectors::tree::entry::{Entry, Extent};
use zoneward_zone::Zone;
use zoneward_zone::content::{ContentReader, IndexedFile, PlacedExtent, PlacedExtents};
use zoneward_zone::util::log::{chain, dropped};

use super::classification::{HistoryPoint, VersionReader};
use crate::journal::changes::TimelineSectors;

/// A check for an alarm stops reading once it has so many versions, which is ten times what any alarm needs, and has
/// also read so many bytes. A backup then does not download a whole archive of photos.
const ALARM_VERSIONS: u64 = 500;
const ALARM_BYTES: u64 = 256 << 20;
/// So many versions are remembered: about 50 MB.
const REMEMBERED_MAX: usize = 200_000;

/// The stored versions of one source's files.
pub struct StoredVersions<'a> {
    pub(super) zone: &'a Zone,
    pub(super) moments: Option<(SourceId, &'a TimelineSectors)>,
    reads_all: bool,
    content: OnceCell<ContentReader>,
    /// By path and hash of the content.
    described: RefCell<HashMap<(Vec<u8>, u64), FileVersion>>,
    /// The numbers of the sectors that are out of reach.
    unreachable: RefCell<HashSet<u32>>,
    first_failure: OnceCell<Text>,
    versions_read: Cell<u64>,
    bytes_read: Cell<u64>,
}

impl<'a> StoredVersions<'a> {
    /// Reads every version that is asked for.
    pub fn for_undo(zone: &'a Zone) -> Self {
        Self { reads_all: true, ..Self::for_alarm(zone) }
    }

    /// Reads as many versions as the decision about an alarm needs.
    pub fn for_alarm(zone: &'a Zone) -> Self {
        Self {
            zone,
            moments: None,
            reads_all: false,
            content: OnceCell::new(),
            described: RefCell::default(),
            unreachable: RefCell::default(),
            first_failure: OnceCell::new(),
            versions_read: Cell::new(0),
            bytes_read: Cell::new(0),
        }
    }

    /// Includes the versions in the source's recovery points.
    pub fn with_moments(self, source: SourceId, moments: &'a TimelineSectors) -> Self {
        Self { moments: Some((source, moments)), ..self }
    }

    /// Why the first version that could not be read was not.
    pub fn failure(&self) -> Option<&Text> {
        self.first_failure.get()
    }

    /// The bytes of a version that a verifier takes.
    fn beginning(&self, entry: &Entry, at: HistoryPoint) -> io::Result<Vec<u8>> {
        let mut entry = entry.clone();
        if let Some((source, moments)) = self.moments {
            for run in moments.timeline.runs(source) {
                if run.unfolded.iter().any(|(_, moment)| Some(moment.at_ms) == at.moment_ms) {
                    moments.find_in_base(self.zone, run, vec![&mut entry]).map_err(|e| io::Error::other(chain(&e)))?;
                }
            }
        }
        let mut beginning = Vec::new();
        for extent in entry.extents.iter() {
            let space = VERIFIED_LEN_MAX - beginning.len();
            if space == 0 {
                break;
            }
            let extent = extent?;
            self.append(extent, extent.len().min(space as u64) as usize, &mut beginning)?;
        }
        Ok(beginning)
    }

    /// Appends the first `wanted` bytes of an extent, after comparing all of it with its fingerprint.
    fn append(&self, extent: Extent, wanted: usize, to: &mut Vec<u8>) -> io::Result<()> {
        let Extent::Data { sector, offset, len, fingerprint } = extent else {
            to.resize(to.len() + wanted, 0);
            return Ok(());
        };
        if let Some((_, moments)) = self.moments
            && moments.moving().leaves.contains(&sector)
        {
            let record = moments.open(sector).map_err(|e| io::Error::other(e.why))?;
            let bytes = record.read_tar(offset, len, CHUNK_MAX as u64).map_err(io::Error::other)?;
            if ChunkHash::of(self.zone.keys().fingerprint_key(), &bytes).fingerprint != fingerprint {
                return Err(io::Error::other(SectorReadError::Fingerprint));
            }
            to.extend_from_slice(&bytes[..wanted]);
            return Ok(());
        }
        let content = self.content.get_or_init(|| ContentReader::new(Arc::new(self.zone.still())));
        let read = content.read(0, &OneExtent(extent), 0, wanted as u64);
        if read.as_ref().is_err_and(|e| e.kind() != ErrorKind::InvalidData) {
            self.unreachable.borrow_mut().insert(sector);
        }
        to.extend_from_slice(&read?);
        Ok(())
    }
}

impl VersionReader for StoredVersions<'_> {
    fn read(&self, entry: &Entry, at: HistoryPoint) -> Option<FileVersion> {
        let key = (entry.path.clone(), entry.extents.mark());
        if let Some(version) = self.described.borrow().get(&key) {
            return Some(version.clone());
        }
        let has_enough = self.versions_read.get() >= ALARM_VERSIONS && self.bytes_read.get() >= ALARM_BYTES;
        let is_unreachable = entry.extents.sectors().any(|sector| self.unreachable.borrow().contains(&sector));
        if is_unreachable || (has_enough && !self.reads_all) {
            return None;
        }
        let beginning = match self.beginning(entry, at) {
            Ok(beginning) => beginning,
            Err(e) => {
                let why = t!("could not verify an earlier version of {}: {}", show_path(&entry.path), chain(&e));
                self.first_failure.get_or_init(|| why);
                dropped("verify an earlier version of a file", Err::<(), _>(e));
                return None;
            }
        };
        let version = FileVersion::of_content(entry, &beginning);
        // Files that were always broken must not use up the reads for those that an attack has broken.
        if version.form.kind != ContentKind::Broken {
            self.versions_read.update(|count| count + 1);
        }
        self.bytes_read.update(|sum| sum + beginning.len() as u64);
        let mut described = self.described.borrow_mut();
        if described.len() < REMEMBERED_MAX {
            described.insert(key, version.clone());
        }
        Some(version)
    }
}

/// An extent, read as a file of its own. It is too short for the reader to read ahead in it.
struct OneExtent(Extent);

impl IndexedFile for OneExtent {
    fn size(&self) -> u64 {
        self.0.len()
    }

    fn stretches(&self, _: u64) -> io::Result<PlacedExtents<'_>> {
        Ok(Box::new(std::iter::once(Ok(PlacedExtent { start: 0, extent: self.0 }))))
    }
}
