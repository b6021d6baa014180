//! Makes the files of a mirror equal to their entries, and fetches and writes as little as it can.
//!
//! An extent is skipped unread if the catalog of the present content has the same bytes at its place. Otherwise it is
//! looked for in the file, then in an older copy of the disk, and only then fetched. Only blocks that differ are
//! written, each after its old bytes have reached the undo log.

use std::fs::File;
use std::io;
use std::iter::Peekable;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use zoneward_sectors::crypto::keyed_fingerprint;
use zoneward_sectors::fsx;
use zoneward_sectors::restore::{RestoreProgress, SequentialFileReader};
use zoneward_sectors::system::free_space;
use zoneward_sectors::tree::entry::Extent;
use zoneward_sectors::tree::extents::Extents;
use zoneward_sources::standby::LocalDisk;
use zoneward_zone::errors::ZoneError;

use super::undo_log::{BATCH_LEN, PIECE_LEN, UndoLog, Writes, is_zero};
use crate::mirror::compare::SourceCatalogs;
use crate::safeguards::content_check::next_data;

/// The unit in which files are compared and written, in bytes.
const BLOCK_LEN: u64 = 4096;
/// Extents that are fetched by one reader.
const FETCH_COUNT: usize = 32 << 10;
/// Bytes that are fetched ahead.
const AHEAD_LEN: u64 = 32 << 20;

/// An extent with its offset in the file.
type Placed = (u64, Extent);

fn placed(extents: &Extents) -> impl Iterator<Item = io::Result<Placed>> {
    let mut next = 0;
    extents.iter().map(move |extent| {
        let extent = extent?;
        let at = next;
        next += extent.len();
        Ok((at, extent))
    })
}

/// Whether a file that has the extent `old` also has `new`, by the catalogs alone.
fn covers((start, old): Placed, (at, new): Placed) -> bool {
    let is_within = start <= at && at + new.len() <= start + old.len();
    match (old, new) {
        (Extent::Hole(_), Extent::Hole(_)) => is_within,
        (Extent::Data { sector, offset, len, fingerprint }, Extent::Data { .. }) if is_within => {
            // The rest of a patched extent has a new fingerprint, but stays where it was stored.
            matches!(new, Extent::Data { sector: s, offset: o, .. } if s == sector && o == offset + (at - start))
                || matches!(new, Extent::Data { len: l, fingerprint: f, .. } if l == len && f == fingerprint)
        }
        _ => false,
    }
}

/// Advances the extents of the present content to a new one, and returns whether they cover it.
fn is_known(known: &mut Peekable<impl Iterator<Item = io::Result<Placed>>>, new: Placed) -> io::Result<bool> {
    let is_passed = |old: &io::Result<Placed>| old.as_ref().ok().is_none_or(|(at, old)| at + old.len() <= new.0);
    while let Some(old) = known.next_if(is_passed) {
        old?;
    }
    Ok(matches!(known.peek(), Some(Ok(old)) if covers(*old, new)))
}

fn has_fingerprint(stored: &SourceCatalogs<'_>, extent: &Extent, bytes: &[u8]) -> bool {
    let key = stored.zone.keys().fingerprint_key();
    matches!(extent, Extent::Data { fingerprint, .. } if keyed_fingerprint(key, bytes) == *fingerprint)
}

fn not_stopped(stored: &SourceCatalogs<'_>) -> io::Result<()> {
    stored.not_stopped().map_err(|_| io::Error::other(ZoneError::Interrupted))
}

/// Reads a whole disk, and returns whether it has exactly this content.
pub fn has_content(stored: &SourceCatalogs<'_>, disk: &mut LocalDisk, extents: &Extents) -> io::Result<bool> {
    if disk.len != extents.sums().len {
        return Ok(false);
    }
    for one in placed(extents) {
        not_stopped(stored)?;
        let (mut at, extent) = one?;
        let end = at + extent.len();
        if matches!(extent, Extent::Data { .. }) {
            if !has_fingerprint(stored, &extent, &disk.read(at, extent.len())?) {
                return Ok(false);
            }
            continue;
        }
        while at < end {
            let (may_have_data, until) = disk.run_at(at)?;
            let until = until.clamp(at + 1, if may_have_data { end.min(at + PIECE_LEN) } else { end });
            if may_have_data && !is_zero(&disk.read(at, until - at)?) {
                return Ok(false);
            }
            at = until;
        }
    }
    Ok(true)
}

/// One update of a mirror's files. An error that carries a [`ZoneError`] is not that of a file.
pub struct ImageWriter<'a> {
    pub stored: &'a SourceCatalogs<'a>,
    pub progress: &'a RestoreProgress,
    /// Each is at least as long as its old and its new content.
    pub files: &'a [Option<File>],
    /// A first fill has none.
    pub log: Option<&'a mut UndoLog>,
    pub batch: Batch,
}

/// Writes that wait for their old bytes to be logged.
#[derive(Default)]
pub struct Batch {
    new: Writes,
    old: Writes,
    /// The bytes that have differed so far, in this batch and the earlier ones.
    pub changed_len: u64,
}

impl<'a> ImageWriter<'a> {
    fn file(&self, number: usize) -> io::Result<&'a File> {
        Ok(self.files[number].as_ref().ok_or(io::ErrorKind::NotFound)?)
    }

    /// `None` if the range is a hole.
    fn read(&self, number: usize, at: u64, len: u64) -> io::Result<Option<Vec<u8>>> {
        let file = self.file(number)?;
        if next_data(file, at) >= at + len {
            return Ok(None);
        }
        let mut bytes = vec![0; len as usize];
        fsx::read_exact_at(file, &mut bytes, at)?;
        Ok(Some(bytes))
    }

    /// Gives a file the content `wanted`. `known` is its present content, and `seed` an older copy.
    pub fn write_file(
        &mut self,
        number: usize,
        wanted: &Extents,
        known: &Extents,
        mut seed: Option<LocalDisk>,
    ) -> io::Result<()> {
        let mut known = placed(known).peekable();
        let mut missing = Vec::new();
        for one in placed(wanted) {
            not_stopped(self.stored)?;
            let (at, extent) = one?;
            let len = extent.len();
            if is_known(&mut known, (at, extent))? {
                continue;
            }
            if matches!(extent, Extent::Hole(_)) {
                self.clear(number, at..at + len)?;
                continue;
            }
            let stored = self.stored;
            let is_right = |bytes: &Vec<u8>| has_fingerprint(stored, &extent, bytes);
            if self.read(number, at, len)?.as_ref().is_some_and(is_right) {
                continue;
            }
            // The old disk may be shorter, or failing. The target has the bytes too.
            match seed
                .as_mut()
                .and_then(|seed| (at + len <= seed.len).then(|| seed.read(at, len))?.ok())
                .filter(is_right)
            {
                Some(bytes) => self.replace(number, at, &bytes)?,
                None => missing.push((at, extent)),
            }
            if missing.len() == FETCH_COUNT {
                self.fetch(number, &std::mem::take(&mut missing))?;
            }
        }
        self.fetch(number, &missing)
    }

    fn fetch(&mut self, number: usize, missing: &[Placed]) -> io::Result<()> {
        let opener = Arc::new(self.stored.opener.clone());
        let key = *self.stored.zone.keys().fingerprint_key();
        let extents = missing.iter().map(|(_, extent)| *extent).collect();
        let mut missing = missing.iter();
        for piece in SequentialFileReader::new(opener, key, extents, AHEAD_LEN) {
            not_stopped(self.stored)?;
            let piece = piece.map_err(|e| io::Error::other(ZoneError::from(e)))?;
            // A piece consists of whole extents.
            let mut rest = &piece[..];
            while !rest.is_empty() {
                let (at, extent) = missing.next().ok_or(io::ErrorKind::InvalidData)?;
                self.replace(number, *at, rest.split_off(..extent.len() as usize).ok_or(io::ErrorKind::InvalidData)?)?;
            }
        }
        Ok(())
    }

    pub fn clear(&mut self, number: usize, range: Range<u64>) -> io::Result<()> {
        let mut at = range.start;
        loop {
            at = next_data(self.file(number)?, at);
            if at >= range.end {
                return Ok(());
            }
            not_stopped(self.stored)?;
            let len = PIECE_LEN.min(range.end - at);
            self.replace(number, at, &vec![0; len as usize])?;
            at += len;
        }
    }

    /// Queues the blocks in which `content` differs from the file.
    fn replace(&mut self, number: usize, at: u64, content: &[u8]) -> io::Result<()> {
        for (at, new) in (at..).step_by(PIECE_LEN as usize).zip(content.chunks(PIECE_LEN as usize)) {
            let len = new.len() as u64;
            let old = self.read(number, at, len)?.unwrap_or_else(|| vec![0; new.len()]);
            // Bytes beyond a file's old end are undone by its length.
            let logged_end = self.log.as_ref().and_then(|log| log.files[number].before).unwrap_or(0);
            let borders = (at / BLOCK_LEN..(at + len).div_ceil(BLOCK_LEN)).map(|n| n * BLOCK_LEN);
            let blocks = borders.map(|start| (start.max(at) - at) as usize..(start + BLOCK_LEN - at).min(len) as usize);
            let differing = Vec::from_iter(blocks.filter(|block| old[block.clone()] != new[block.clone()]));
            let zeros = |block: &Range<usize>| [&old[..], new].map(|bytes| is_zero(&bytes[block.clone()]));
            for run in differing.chunk_by(|a, b| a.end == b.start && zeros(a) == zeros(b)) {
                let range = run[0].start..run[run.len() - 1].end;
                let start = at + range.start as u64;
                self.batch.new.push(number, start, &new[range.clone()]);
                self.batch.changed_len += range.len() as u64;
                let logged_len = logged_end.saturating_sub(start).min(range.len() as u64) as usize;
                if logged_len > 0 {
                    self.batch.old.push(number, start, &old[range][..logged_len]);
                }
            }
            self.progress.bytes.fetch_add(len, Ordering::Relaxed);
            if self.batch.new.len().max(self.batch.old.len()) >= BATCH_LEN {
                self.flush()?;
            }
        }
        Ok(())
    }

    pub fn flush(&mut self) -> io::Result<()> {
        let new = std::mem::take(&mut self.batch.new);
        let old = std::mem::take(&mut self.batch.old);
        // The update stops before the disk is full, so that it can be rolled back where overwriting takes space.
        if let Some(file) = self.files.iter().flatten().next() {
            free_space::check(file, (new.len() + old.len()) as u64)?;
        }
        if let Some(log) = &mut self.log {
            log.append(&old)?;
        }
        new.apply(self.files)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_catalogs_prove_only_the_same_bytes_at_the_same_place() {
        let data = |sector, offset, len, print| Extent::Data { sector, offset, len, fingerprint: [print; 32] };
        let old = (100, data(1, 500, 50, 7));
        for (new, is_covered) in [
            (old, true),
            // It was repacked.
            ((100, data(2, 0, 50, 7)), true),
            // The rest after a patch.
            ((110, data(1, 510, 40, 8)), true),
            ((110, data(1, 510, 41, 8)), false),
            ((110, data(1, 500, 40, 8)), false),
            ((110, data(2, 510, 40, 8)), false),
            ((101, data(1, 500, 50, 7)), false),
            ((99, data(1, 499, 50, 7)), false),
            ((100, Extent::Hole(50)), false),
        ] {
            assert_eq!(covers(old, new), is_covered, "{new:?}");
        }
        assert!(covers((0, Extent::Hole(9)), (2, Extent::Hole(7))));
        assert!(!covers((0, Extent::Hole(9)), (2, Extent::Hole(8))));
    }
}
