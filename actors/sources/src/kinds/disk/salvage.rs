//! Reads a failing disk. Unreadable sectors become zeros, and are listed.

use std::io::{self, Cursor};
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use zoneward_base::message::Text;
use zoneward_sectors::pack::DiskBlocks;
use zoneward_zone::errors::WorkloadError;

use crate::kinds::shared::image::partitions::Partition;
use crate::kinds::shared::image::unreadable::RefusedRead;
use crate::kinds::shared::joined::JoinedReader;
use crate::kinds::shared::workload::ContentStream;

/// The one pattern that a disk takes for `--exclude`.
pub const PATTERN: &str = "unreadable";
/// Lists the start and the length of each unreadable range, in bytes.
pub(super) const LIST: &str = "unreadable.txt";
/// The kernel reads whole pages.
const BLOCK_LEN: usize = 4096;
/// A disk with more read errors is dead, and each further try may take half a minute.
const LOST_LEN_MAX: u64 = 256 << 20;

#[derive(Clone, Default)]
pub(super) struct LostRanges(Arc<Mutex<Vec<Range<u64>>>>);

impl LostRanges {
    /// Returns the bytes of all ranges.
    fn add(&self, new: Range<u64>) -> u64 {
        let mut all = self.0.lock();
        match all.last_mut().filter(|last| (last.start..=last.end).contains(&new.start)) {
            Some(last) => last.end = last.end.max(new.end),
            None => all.push(new),
        }
        all.iter().map(|range| range.end - range.start).sum()
    }

    /// The list, as it is when it is read.
    pub fn list(self) -> ContentStream {
        let line = |range: &Range<u64>| format!("{} {}\n", range.start, range.end - range.start);
        let text = move || Ok(Cursor::new(String::from_iter(self.0.lock().iter().map(line))));
        Box::new(JoinedReader::new(std::iter::once_with(text)))
    }

    pub fn warning(&self, partitions: &[Partition]) -> Option<Text> {
        let all = self.0.lock();
        let first = all.first()?.start;
        let len: u64 = all.iter().map(|range| range.end - range.start).sum();
        let is_hit = |p: &&Partition| all.iter().any(|range| range.start < p.range().end && p.start < range.end);
        let hit = Vec::from_iter(partitions.iter().filter(is_hit).map(|p| p.number.to_string())).join(", ");
        let hit = if hit.is_empty() { "-".into() } else { hit };
        Some(t!(
            "{len} bytes of the disk are unreadable, starting at byte {first} (partitions: {hit}), and are zeros in \
             the image. {LIST} lists them"
        ))
    }
}

/// The failure of a backup that may not continue after a read error.
pub(super) fn refused(refusal: &io::Error) -> WorkloadError {
    WorkloadError::Failed(t!("{refusal}; to back up the rest of it, use --exclude {PATTERN}"))
}

/// A disk, with or without permission to continue after a read error.
pub(super) struct SalvagingDisk {
    pub blocks: Box<dyn DiskBlocks>,
    pub lost: Option<LostRanges>,
}

impl DiskBlocks for SalvagingDisk {
    fn read_at(&mut self, buf: &mut [u8], at: u64) -> io::Result<()> {
        let refusal = match self.blocks.read_at(buf, at) {
            Err(e) if RefusedRead::is_of_medium(&e) => e,
            done => return done,
        };
        let Some(lost) = &self.lost else { return Err(refused(&refusal).into()) };
        let mut at = at;
        let (first, rest) = buf.split_at_mut(((at.next_multiple_of(BLOCK_LEN as u64) - at) as usize).min(buf.len()));
        for block in std::iter::once(first).filter(|first| !first.is_empty()).chain(rest.chunks_mut(BLOCK_LEN)) {
            let end = at + block.len() as u64;
            match self.blocks.read_at(block, at) {
                Err(e) if RefusedRead::is_of_medium(&e) && lost.add(at..end) <= LOST_LEN_MAX => block.fill(0),
                done => done?,
            }
            at = end;
        }
        Ok(())
    }

    fn run_at(&mut self, at: u64) -> io::Result<(bool, u64)> {
        self.blocks.run_at(at)
    }
}
