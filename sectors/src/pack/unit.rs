//! The output of the middle stage. A worker compresses content before its sector and offset are known.
//!
//! So a unit holds finished frames, and the events for the catalog with offsets that count from the unit's start. The
//! last stage puts all frames of a unit into one sector, and replaces [`HERE`] by that sector's number.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use blake3::hazmat::ChainingValue;

use super::PackError;
use super::links::UnitLinks;
use super::repack::UnmovedContent;
use super::work::{LargeEnd, LargeFile};
use crate::dedup::blocks::BlockHash;
use crate::format::frames::{FrameWriter, stored_len};
use crate::format::pax;
use crate::limits::FRAME_TAR_MAX;
use crate::scan::walk::FallbackEntry;
use crate::tree::entry::{Entry, Extent};

/// The placeholder in an extent for the sector that the last stage will choose. The offset then counts from the unit's
/// start.
pub(super) const HERE: u32 = u32::MAX;

/// The length of a header that [`PackUnit::add_member`] writes.
pub(super) const MEMBER_HEAD_LEN: u64 = 512;

/// A chunk in the piece's read buffer, and the chaining values that its fingerprint left.
pub(super) struct BufferedChunk {
    pub range: Range<usize>,
    pub values: Vec<ChainingValue>,
}

pub(super) enum UnitFrame {
    /// A finished frame in [`PackUnit::raw`].
    Packed { raw: Range<usize>, tar_len: usize },
    /// Content that does not compress. It stays in the piece's read buffer until it is copied into a segment.
    Stored(BufferedChunk),
}

/// Frames that must go into one sector, and their events.
#[derive(Default)]
pub(super) struct PackUnit {
    /// Compressed frames, one after another.
    pub raw: Vec<u8>,
    pub frames: Vec<UnitFrame>,
    pub links: UnitLinks,
    /// A large member continues in the next unit, so nothing may come between them.
    pub open_end: bool,
    /// Tar bytes of the whole member that begins here, if one does.
    pub member_len: u64,
    /// Its content is short patches. The index does not list them: they would fill it, and no lookup would ask for
    /// them.
    pub is_patches: bool,
    pub news: Vec<UnitEvent>,
}

/// One message for the catalog or the report. The last stage handles them in order.
pub(super) enum UnitEvent {
    Entry(Entry),
    /// A hard link. It counts as unread if its first name does.
    Link(Entry, FallbackEntry),
    Gone(Vec<u8>),
    /// An entry of the base, unchanged.
    Kept(Entry),
    /// An entry whose content was moved, and the part of it that could not be.
    Moved(Entry, Option<UnmovedContent>),
    /// Content of the current large file that could not be moved.
    Unmoved(UnmovedContent),
    /// The entry of a large file that was moved. It follows its extents.
    MovedLarge(Entry, Option<UnmovedContent>),
    /// More extents of the large file under way.
    Extents(Vec<Extent>),
    /// Moved stretches that several extents share. The index learns their location, and no catalog names them.
    Overlaps(Vec<Extent>),
    /// More block hashes of the large file under way. `shares`: some of these blocks were stored before.
    Hashes {
        hashes: Vec<BlockHash>,
        shares: bool,
    },
    /// The large file is complete.
    LargeEnd(Arc<LargeFile>, LargeEnd),
    Failed {
        path: Vec<u8>,
        error: io::Error,
        fallback: FallbackEntry,
    },
    Unsteady(Vec<u8>),
}

impl PackUnit {
    pub fn tar_len(&self) -> usize {
        let len = |frame: &UnitFrame| match frame {
            UnitFrame::Packed { tar_len, .. } => *tar_len,
            UnitFrame::Stored(chunk) => chunk.range.len(),
        };
        self.frames.iter().map(len).sum()
    }

    /// Bytes that the frames take in a raw sector.
    pub fn raw_len(&self) -> usize {
        let len = |frame: &UnitFrame| match frame {
            UnitFrame::Packed { raw, .. } => raw.len(),
            UnitFrame::Stored(chunk) => stored_len(chunk.range.len()),
        };
        self.frames.iter().map(len).sum()
    }

    /// Replaces the frames by a batch of whole members. That is one frame, unless many headers make it too long.
    pub fn set_members(&mut self, writer: &mut FrameWriter, tar: &[u8]) -> Result<(), PackError> {
        self.raw.clear();
        self.frames.clear();
        self.links.keep_tar(tar);
        for piece in tar.chunks(FRAME_TAR_MAX) {
            self.add_frame(writer, piece)?;
        }
        Ok(())
    }

    /// Adds neighbouring chunks of the piece's read buffer: as one compressed frame, or as a stored frame each.
    pub fn add_read(
        &mut self,
        writer: &mut FrameWriter,
        read: &[u8],
        chunks: Vec<BufferedChunk>,
    ) -> Result<(), PackError> {
        let Some(first) = chunks.first() else { return Ok(()) };
        let last = chunks.last().unwrap_or(first);
        let all = &read[first.range.start..last.range.end];
        if writer.worth_compressing(all).map_err(PackError::Compress)? {
            return self.add_frame(writer, all);
        }
        self.frames.extend(chunks.into_iter().map(UnitFrame::Stored));
        Ok(())
    }

    pub fn add_frame(&mut self, writer: &mut FrameWriter, tar: &[u8]) -> Result<(), PackError> {
        let before = self.raw.len();
        writer.append(tar, &mut self.raw).map_err(PackError::Compress)?;
        self.frames.push(UnitFrame::Packed { raw: before..self.raw.len(), tar_len: tar.len() });
        Ok(())
    }

    /// Adds a member of extents whose content is these runs. Each run is a frame.
    pub fn add_member(&mut self, writer: &mut FrameWriter, name: &str, runs: &[Vec<u8>]) -> Result<(), PackError> {
        let len = runs.iter().map(|run| run.len() as u64).sum();
        let mut head = Vec::new();
        pax::append_simple(&mut head, name, len);
        debug_assert_eq!(head.len() as u64, MEMBER_HEAD_LEN);
        self.add_frame(writer, &head)?;
        for run in runs {
            self.add_uniform(writer, run)?;
        }
        match pax::padding(len) {
            0 => Ok(()),
            pad => self.add_frame(writer, &[0; 512][..pad]),
        }
    }

    /// Adds a frame with content of one file. Samples of it tell whether compressing is worth it.
    fn add_uniform(&mut self, writer: &mut FrameWriter, tar: &[u8]) -> Result<(), PackError> {
        let before = self.raw.len();
        writer.append_uniform(tar, &mut self.raw).map_err(PackError::Compress)?;
        self.frames.push(UnitFrame::Packed { raw: before..self.raw.len(), tar_len: tar.len() });
        Ok(())
    }
}
