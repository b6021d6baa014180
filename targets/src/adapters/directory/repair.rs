//! Reads a sector through its parity, remembers what was repaired, and rewrites such files.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use tracing::warn;
use zoneward_base::fsx;
use zoneward_base::ids::{CopyId, ZoneAlias};
use zoneward_base::page_cache;
use zoneward_base::parity::BlockDamage;

use super::dir::{FoundFile, TargetDir};
use super::disk_scheduling::{DiskScheduler, SHORT_LEN, SectorPrefetch};
use super::parity::{DraftFile, Parity};
use super::{DirectoryTarget, OpSubject, OpenDirectory, marker, sector_file};
use crate::errors::{Op, TargetError};
use crate::target::{RepairedFile, TargetReader, in_range};

/// Files that are remembered. The oldest is evicted.
const MET_MAX: usize = 256;
const PIECE_LEN: u64 = 1 << 20;

/// A sector, or with `None` the marker.
type Place = Option<(ZoneAlias, CopyId)>;

struct Met {
    url: String,
    place: Place,
    ms: u64,
    /// A rewrite is tried once each time the damage is found.
    is_tried: bool,
    is_rewritten: bool,
}

/// Process-wide, because a zone reopens its targets often.
fn met() -> MutexGuard<'static, VecDeque<Met>> {
    static MET: Mutex<VecDeque<Met>> = Mutex::new(VecDeque::new());
    MET.lock()
}

pub(super) fn note(url: &str, place: Place) {
    let now = u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or(0);
    let mut all = met();
    let before = all.iter().position(|it| it.url == url && it.place == place).and_then(|at| all.remove(at));
    if before.as_ref().is_none_or(|it| it.is_rewritten) {
        warn!(
            target = url,
            copy = place.map(|(_, copy)| copy.to_string()),
            "parity has mended damage: the disk may be failing"
        );
    }
    // Each call reads the marker, so one that cannot be written would be retried forever.
    let is_tried = place.is_none() && before.as_ref().is_some_and(|it| it.is_tried && !it.is_rewritten);
    all.push_front(Met {
        url: url.into(),
        place,
        ms: now.max(before.map_or(0, |it| it.ms + 1)),
        is_tried,
        is_rewritten: false,
    });
    all.truncate(MET_MAX);
}

impl Met {
    fn is_of(&self, url: &str, alias: ZoneAlias) -> bool {
        self.url == url && self.place.is_none_or(|(own, _)| own == alias)
    }
}

pub(super) fn mended(url: &str, alias: ZoneAlias) -> Vec<RepairedFile> {
    let reported =
        |it: &Met| RepairedFile { copy: it.place.map(|(_, copy)| copy), met_ms: it.ms, is_rewritten: it.is_rewritten };
    met().iter().filter(|it| it.is_of(url, alias)).map(reported).collect()
}

/// Whether this process has repaired a file of the target with this URL, and has not tried to rewrite it.
pub fn has_files_to_rewrite(url: &str, alias: ZoneAlias) -> bool {
    met().iter().any(|it| it.is_of(url, alias) && !it.is_tried)
}

/// The same for any target.
pub fn has_any_file_to_rewrite() -> bool {
    met().iter().any(|it| !it.is_tried)
}

pub(super) struct DirectoryReader {
    file: File,
    pub parity: Option<Parity>,
    pub len: u64,
    url: String,
    alias: ZoneAlias,
    copy: CopyId,
    prefetch: Option<SectorPrefetch>,
    /// Bytes that its reads have brought into the page cache.
    fetched: AtomicU64,
}

impl Drop for DirectoryReader {
    /// A copy or an audit reads a sector through once. It should not push other programs' files out of memory.
    fn drop(&mut self) {
        if self.len > SHORT_LEN && *self.fetched.get_mut() > self.len / 4 * 3 {
            page_cache::evict_from(&self.file, 0);
        }
    }
}

impl DirectoryReader {
    pub fn open(shared: &OpenDirectory, alias: ZoneAlias, copy: CopyId) -> Result<Self, TargetError> {
        Self::open_in(shared, alias, copy).map(|(reader, _)| reader)
    }

    fn open_in(shared: &OpenDirectory, alias: ZoneAlias, copy: CopyId) -> Result<(Self, TargetDir), TargetError> {
        let op = Op::Read;
        let what = OpSubject::Sector(copy).to_string();
        shared.check(op)?;
        let Some(dir) = shared.find_shard(op, alias, copy)? else { return Err(TargetError::NotFound { op, what }) };
        let (file, len) = match dir.read(&sector_file(copy)).map_err(|e| TargetError::from_io(op, &what, e))? {
            FoundFile::File(file, st) => (file, u64::try_from(st.st_size).unwrap_or(0)),
            FoundFile::Nothing => return Err(TargetError::NotFound { op, what }),
            FoundFile::Foreign(reason) => return Err(TargetError::Foreign { op, what, reason }),
        };
        let prefetch = DiskScheduler::below(&file).map(SectorPrefetch::on);
        let mut reader = Self {
            file,
            parity: shared.open_parity(alias, copy, prefetch.is_some()),
            len,
            url: shared.url.clone(),
            alias,
            copy,
            prefetch,
            fetched: AtomicU64::new(0),
        };
        if let Some(written) = reader.parity.as_ref().map(|parity| parity.layout.len).filter(|written| *written != len)
        {
            // The parity's length is valid if the last block that it covers exists, or can be rebuilt.
            if reader.read(&mut [0], written - 1).is_ok_and(|harm| harm.left == 0) {
                reader.len = written;
                note(&reader.url, Some((alias, copy)));
            } else if len > written {
                reader.parity = None;
            }
        }
        Ok((reader, dir))
    }

    pub fn read(&self, buf: &mut [u8], offset: u64) -> io::Result<BlockDamage> {
        let (harm, fetched) = page_cache::fetched_by(|| {
            if let Some(prefetch) = &self.prefetch {
                prefetch.before(offset..offset + buf.len() as u64, &self.file, self.len, self.parity.as_ref());
            }
            self.read_repairing(buf, offset)
        });
        self.fetched.fetch_add(fetched, Ordering::Relaxed);
        harm
    }

    fn read_repairing(&self, buf: &mut [u8], offset: u64) -> io::Result<BlockDamage> {
        let sector = |buf: &mut [u8], at| fsx::read_exact_at(&self.file, buf, at);
        let Some(Parity { file, layout, .. }) = &self.parity else {
            return sector(buf, offset).map(|()| BlockDamage::default());
        };
        let harm = layout.read(&sector, &|buf, at| fsx::read_exact_at(file, buf, at), buf, offset)?;
        if harm.mended > 0 {
            note(&self.url, Some((self.alias, self.copy)));
        }
        Ok(harm)
    }

    /// Whether its first block differs from the parity. If the sector is right, the parity is of other bytes.
    pub fn has_left_harm(&self) -> bool {
        self.read(&mut [0], 0).is_ok_and(|harm| harm.left > 0)
    }

    /// Returns the number of blocks that still fail their checksums.
    pub fn each_piece(&self, mut take: impl FnMut(&[u8], u64) -> io::Result<()>) -> io::Result<u64> {
        let mut piece = vec![0; self.len.min(PIECE_LEN) as usize];
        let mut left = 0;
        for at in (0..self.len).step_by(PIECE_LEN as usize) {
            let piece = &mut piece[..(self.len - at).min(PIECE_LEN) as usize];
            left += self.read(piece, at)?.left;
            take(piece, at)?;
        }
        Ok(left)
    }
}

impl TargetReader for DirectoryReader {
    fn len(&self) -> u64 {
        self.len
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<(), TargetError> {
        let op = Op::Read;
        let what = OpSubject::Sector(self.copy).to_string();
        let wanted = buf.len() as u64;
        in_range(&what, offset, wanted, self.len)?;
        self.read(buf, offset).map(drop).map_err(|e| match e.kind() {
            // Truncated since opening.
            io::ErrorKind::UnexpectedEof => TargetError::Truncated {
                op,
                what,
                offset,
                wanted,
                have: self.file.metadata().map_or(offset, |m| m.len()),
            },
            _ => TargetError::from_io(op, what, e),
        })
    }
}

impl DirectoryTarget {
    /// A file with damage beyond its parity stays as it is.
    fn rewrite(&self, alias: ZoneAlias, copy: CopyId) -> io::Result<()> {
        let (reader, dir) = DirectoryReader::open_in(&self.shared, alias, copy).map_err(io::Error::other)?;
        let draft = DraftFile::new(&self.shared, alias, copy)?;
        let name = sector_file(copy);
        if reader.each_piece(|piece, at| fsx::write_all_at(&draft.file, piece, at))? > 0 {
            return Err(io::Error::other(t!("some of the damage is more than its parity can repair")));
        }
        fsx::sync(&draft.file)?;
        // A sector that was removed meanwhile must not come back.
        if dir.holds(&name, &reader.file)? { draft.place(&dir, &name) } else { Ok(()) }
    }

    /// An unwritable file is reported as such, and blocks no other.
    pub(super) fn rewrite_all(&self, alias: ZoneAlias) {
        let url = &self.shared.url;
        let due = Vec::from_iter(met().iter().filter(|it| it.is_of(url, alias) && !it.is_tried).map(|it| it.place));
        for place in due {
            let written = match place {
                Some((_, copy)) => self.rewrite(alias, copy),
                None => marker::rewrite(&self.shared.root, self.shared.id),
            };
            if let Err(e) = &written {
                warn!(target = url, copy = place.map(|(_, copy)| copy.to_string()), error = %e, "a mended file cannot be written anew");
            }
            let mut all = met();
            for it in all.iter_mut().filter(|it| it.url == *url && it.place == place) {
                (it.is_tried, it.is_rewritten) = (true, written.is_ok());
            }
        }
    }
}
