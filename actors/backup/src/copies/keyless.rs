//! Verifies copies that the zone has no key to, and so cannot decrypt: by the hashes of their stored bytes.
//!
//! The state keeps one hash for each copy, its stored id. A node that made or fully read the copy caches the hashes of
//! its pieces in `pieces/`, 32 bytes for each MiB. With that table, a single piece can be checked. Without it, the
//! whole copy is read, which fills the cache. The stored id is the hash of the table, and a cached table that does not
//! match it is never used.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use zoneward_model::records::{Copy as BackupCopy, State};
use zoneward_sectors::format::encryption::{PieceHash, SectorLayout, stored_id};
use zoneward_sectors::format::sector_reader::{PrefetchGuard, SEGMENTS_AHEAD, SectorIn, SectorReadError};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{Digest, LayerId, SectorId};
use zoneward_sectors::limits::SEGMENTS_MAX;
use zoneward_zone::Zone;
use zoneward_zone::home::StateDir;
use zoneward_zone::storage::copy_reader::SectorOpener;

/// The hashes of a copy's pieces, if this state directory's cache has them intact.
pub(crate) fn kept(home: &StateDir, id: Digest) -> Option<Vec<PieceHash>> {
    let bytes = fsx::read_limited(&home.pieces(id), 32 * (SEGMENTS_MAX + 2)).ok()?;
    let (pieces, rest) = bytes.as_chunks::<32>();
    if !rest.is_empty() || stored_id(pieces) != id {
        return None;
    }
    Some(pieces.to_vec())
}

/// Caches the hashes of a copy's pieces. A failure only costs a full read later.
pub(crate) fn keep(home: &StateDir, pieces: &[PieceHash]) {
    let path = home.pieces(stored_id(pieces));
    if let Some(dir) = path.parent() {
        let made = fsx::create_dir_all(dir, 0o700);
        let kept = made.and_then(|()| fsx::write_plainly(&path, pieces.as_flattened(), 0o600));
        zoneward_zone::util::log::dropped("save the hashes of a copy", kept);
    }
}

/// A stored copy whose header is the one that was minted, and whose length is right.
pub struct SealedCopy {
    input: Arc<dyn SectorIn>,
    layout: SectorLayout,
    id: Digest,
    table: Option<Vec<PieceHash>>,
}

/// The byte counter and the stop flag for the reading of a copy.
#[derive(Debug, Default)]
pub struct CopyReadProgress<'a> {
    pub done: Option<&'a AtomicU64>,
    pub stop: Option<&'a AtomicBool>,
}

impl CopyReadProgress<'_> {
    fn read(&self, len: u64) {
        if let Some(done) = self.done {
            done.fetch_add(len, Ordering::Relaxed);
        }
    }

    fn stopped(&self) -> bool {
        self.stop.is_some_and(|s| s.load(Ordering::Relaxed))
    }
}

impl SealedCopy {
    pub fn of(opener: &SectorOpener, copy: &BackupCopy) -> Result<Self, SectorReadError> {
        let input = opener.sealed(copy)?;
        let len = input.len()?;
        let layout = match SectorLayout::of_file(len) {
            Some(layout) if layout.file_len() == copy.stored_len => layout,
            _ => return Err(SectorReadError::Length(len)),
        };
        // Without a stored id, only the owner's key can verify the bytes.
        let id = copy.stored_id.ok_or(SectorReadError::OwnerOnly)?;
        let table = kept(opener.home(), id).filter(|t| t.len() as u64 == layout.pieces());
        Ok(Self { input, layout, id, table })
    }

    pub fn layout(&self) -> SectorLayout {
        self.layout
    }

    /// Whether single pieces can be verified.
    pub fn has_table(&self) -> bool {
        self.table.is_some()
    }

    /// Announces that these pieces will be read, in this order.
    pub fn announce(&self, pieces: impl Iterator<Item = u64>) -> PrefetchGuard {
        self.input.announce(&mut pieces.map(|k| self.layout.piece(k)), SEGMENTS_AHEAD)
    }

    fn bytes(&self, k: u64, buf: &mut Vec<u8>) -> Result<(), SectorReadError> {
        let at = self.layout.piece(k);
        buf.resize((at.end - at.start) as usize, 0);
        Ok(self.input.read_at(buf, at.start)?)
    }

    /// Reads piece `k` and verifies it. Without a table, that fails.
    pub fn read(&self, k: u64, buf: &mut Vec<u8>) -> Result<(), SectorReadError> {
        self.bytes(k, buf)?;
        let known = self.table.as_ref().and_then(|t| t.get(k as usize));
        if known == Some(blake3::hash(buf).as_bytes()) { Ok(()) } else { Err(SectorReadError::Piece(k)) }
    }

    /// Reads and verifies the whole copy. Returns the hashes of its pieces, or `None` if it was stopped.
    pub fn read_all(
        &self,
        buf: &mut Vec<u8>,
        how: &CopyReadProgress<'_>,
    ) -> Result<Option<Vec<PieceHash>>, SectorReadError> {
        let mut pieces = Vec::with_capacity(self.layout.pieces() as usize);
        let _ahead = self.announce(0..self.layout.pieces());
        for k in 0..self.layout.pieces() {
            if how.stopped() {
                return Ok(None);
            }
            self.bytes(k, buf)?;
            how.read(buf.len() as u64);
            let piece = *blake3::hash(buf).as_bytes();
            // A table identifies the damaged piece. Without one, only the whole copy can be verified.
            if let Some(table) = &self.table
                && table.get(k as usize) != Some(&piece)
            {
                return Err(SectorReadError::Piece(k));
            }
            pieces.push(piece);
        }
        if stored_id(&pieces) == self.id { Ok(Some(pieces)) } else { Err(SectorReadError::Stored) }
    }

    /// Makes sure that there is a table, by reading the whole copy if none is cached. Returns false if that was
    /// stopped.
    pub fn with_table(&mut self, home: &StateDir, how: &CopyReadProgress<'_>) -> Result<bool, SectorReadError> {
        if self.table.is_none() {
            let Some(pieces) = self.read_all(&mut Vec::new(), how)? else { return Ok(false) };
            keep(home, &pieces);
            self.table = Some(pieces);
        }
        Ok(true)
    }
}

/// Removes the cached tables of copies that the state no longer has.
pub fn forget_pieces(home: &StateDir, state: &State) {
    let known: BTreeSet<Digest> = state.copies.values().filter_map(|c| c.stored_id).collect();
    let Ok(entries) = std::fs::read_dir(home.all_pieces()) else { return };
    for entry in entries.flatten() {
        let id = entry.file_name().to_str().and_then(|n| n.parse::<Digest>().ok());
        if let Some(id) = id
            && !known.contains(&id)
        {
            zoneward_zone::util::log::dropped("remove the hashes of a copy", fsx::remove_file(&entry.path()));
        }
    }
}

/// The sectors that these layers need and that only the owner can read. Empty if the owner's key is available.
pub fn closed(zone: &Zone, layers: &[LayerId]) -> BTreeSet<SectorId> {
    if zone.has_owner_keys() {
        return BTreeSet::new();
    }
    let (needed, _) = zone.state().needed_by(layers);
    needed.intersection(&zone.state().keyless()).copied().collect()
}
