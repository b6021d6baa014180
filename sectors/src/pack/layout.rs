//! The last stage of packing. Workers finish in any order and know no sector, but the tar and the catalog must be in
//! path order, and no sector may outgrow its class.
//!
//! So one thread puts the pieces back in order, appends their frames to the open sector, gives the extents their
//! locations, and writes the catalog. It seals the sector when that is full, is due, or reaches another limit of the
//! format.
//!
//! A sector never ends inside a tar member, and always keeps space for the catalog part under way and for its index
//! member. All extents of a unit get their sector before any of its lines is written, because a line may end the
//! sector.

mod catalog_lines;
mod parts;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crossbeam_channel::{Receiver, Sender};

use super::index_member::{IndexAbove, IndexJson, IndexPart, IndexStarts};
use super::links::LinkHolders;
use super::tracking::{BlockHashMode, HashTracker};
use super::unit::{BufferedChunk, HERE, PackUnit, UnitEvent, UnitFrame};
use super::work::{DonePiece, LargeFile};
use super::{PackBounds, PackContext, PackError, PackReport, PackSettings, PackTask, PlacedPart, SectorSupply};
use crate::catalog::{CatalogPartWriter, SectorTable};
use crate::dedup::index::ChunkLocation;
use crate::format::frames::FrameWriter;
use crate::format::sector_writer::{SealJob, SectorWriter};
use crate::ids::{LayerId, SectorId, SourceId};
use crate::tree::accounts::{IndexAccounts, SystemAccounts};
use crate::tree::ancestors::ParentFolder;
use crate::tree::entry::Extent;
use crate::tree::extents::{Extents, ExtentsBuilder};

/// A catalog part is written when it has grown to this. That bounds the memory for writing it and for reading it.
const PART_FLUSH_LEN: usize = 2 << 20;

/// Space kept for the index member, the end of the tar and the rest that closes a sector.
const CLOSING_SPACE: u64 = 64 << 10;

struct CurrentSector {
    writer: SectorWriter,
    number: u32,
    parts: Vec<PlacedPart>,
    /// The other sectors that its layers name.
    refs: HashSet<(LayerId, SectorId)>,
    above: Vec<IndexAbove>,
    accounts: IndexAccounts,
    starts: Vec<IndexStarts>,
    /// The bytes that they take in the index.
    starts_len: u64,
    holders: LinkHolders,
    /// The bytes that it took before it was due.
    in_time: u64,
}

struct CurrentTask {
    source: SourceId,
    layer: LayerId,
    /// Empty once the first part is written.
    above: Vec<ParentFolder>,
    accounts: SystemAccounts,
    next_part: u32,
    /// The first path of each part that is written.
    starts: Vec<Vec<u8>>,
    part: Option<CatalogPartWriter>,
    /// Bytes still expected, with later tasks.
    remaining: u64,
    extents: ExtentsBuilder,
    tracker: HashTracker,
    /// The first reading of a large file that changed meanwhile and is being read again.
    first_reading: Option<(Arc<LargeFile>, Extents)>,
    /// A whole member is under way: the sector must not end.
    inside: bool,
    /// The paths that could not be read.
    failed: HashMap<Vec<u8>, UnreadPathAction>,
}

/// The new layer's line for a path that could not be read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UnreadPathAction {
    /// The base's entry was written again.
    Rewritten,
    /// The new layer has no line for it.
    Unlisted,
}

pub(super) struct SectorFiller<'a, S: SectorSupply> {
    sectors: &'a mut S,
    table: SectorTable,
    writer: FrameWriter,
    fingerprint_key: [u8; 32],
    bounds: PackBounds,
    /// The extents of a file may fill several parts.
    may_split: bool,
    open: Option<CurrentSector>,
    current: Option<CurrentTask>,
    jobs: Option<Sender<SealJob>>,
    report: PackReport,
    /// The bytes that the previous sector took before it was due.
    in_time: u64,
}

impl<'a, S: SectorSupply> SectorFiller<'a, S> {
    pub fn new(
        sectors: &'a mut S,
        table: &SectorTable,
        settings: &PackSettings,
        fingerprint_key: [u8; 32],
    ) -> Result<Self, PackError> {
        let writer = FrameWriter::new(settings.zstd_level).map_err(PackError::Compress)?;
        Ok(Self {
            sectors,
            table: table.clone(),
            writer,
            fingerprint_key,
            bounds: settings.bounds,
            may_split: settings.splits_entries,
            open: None,
            current: None,
            jobs: None,
            report: PackReport::default(),
            in_time: 0,
        })
    }

    pub fn begin_task(
        &mut self,
        task: &PackTask,
        estimate_after: u64,
        shared: &PackContext<'_>,
        jobs: &Sender<SealJob>,
    ) -> Result<(), PackError> {
        self.jobs = Some(jobs.clone());
        if let Some(open) = &mut self.open {
            open.writer.set_jobs(Some(jobs.clone()));
            open.holders = LinkHolders::default();
        }
        let hashes_dir = if shared.settings.hashing == BlockHashMode::Kept { shared.blocks.clone() } else { None };
        self.current = Some(CurrentTask {
            source: task.source,
            layer: task.layer,
            above: task.above.clone(),
            accounts: task.accounts.clone(),
            next_part: self.sectors.next_part(task.layer),
            starts: Vec::new(),
            part: None,
            remaining: task.estimate + estimate_after,
            extents: self.table.extents(),
            tracker: HashTracker::new(hashes_dir),
            first_reading: None,
            inside: false,
            failed: HashMap::new(),
        });
        if self.open.is_none() {
            self.open_sector(task.estimate + estimate_after, 0)?;
        }
        self.report_free(shared);
        Ok(())
    }

    /// From here on segments are sealed by this thread; the packing threads can end.
    pub fn end_task_threads(&mut self) {
        self.jobs = None;
        if let Some(open) = &mut self.open {
            open.writer.set_jobs(None);
        }
    }

    fn open_sector(&mut self, estimate: u64, at_least: u64) -> Result<(), PackError> {
        let opened = self.sectors.open(estimate, at_least)?;
        let number = self.table.number(opened.facts.sector);
        let writer = SectorWriter::begin(opened.facts, &opened.header, opened.keys, opened.out, self.jobs.clone())?;
        self.open = Some(CurrentSector {
            writer: writer.sparing(opened.spare, &self.fingerprint_key),
            number,
            parts: Vec::new(),
            refs: HashSet::new(),
            above: Vec::new(),
            accounts: IndexAccounts::default(),
            starts: Vec::new(),
            starts_len: 0,
            holders: LinkHolders::default(),
            in_time: 0,
        });
        Ok(())
    }

    fn part_len(&self) -> usize {
        match &self.current {
            Some(CurrentTask { part: Some(part), .. }) => part.len(),
            _ => 0,
        }
    }

    /// Bytes that closing the sector will take, about, with a catalog part of this length under way.
    fn reserve_with(&self, part_len: u64) -> u64 {
        let without_lists = CLOSING_SPACE + part_len + part_len / 64;
        let Some(open) = &self.open else { return without_lists };
        let folders: usize = open.above.iter().map(|above| above.folders.len() + 2).sum();
        let above_len = ParentFolder::JSON_LEN_MAX * folders as u64;
        let parts_len = 256 * open.parts.len() as u64;
        without_lists + open.accounts.json_len_max() + open.starts_len + parts_len + above_len
    }

    /// Bytes of frames that the open sector can still take.
    fn room(&self) -> u64 {
        match &self.open {
            Some(open) => open.writer.room(self.reserve_with(self.part_len() as u64)),
            None => 0,
        }
    }

    /// Publishes the figures by which the first stage decides whether a file becomes one member.
    fn report_free(&self, shared: &PackContext<'_>) {
        shared.free.store(self.room(), Ordering::SeqCst);
        let in_time = match &self.open {
            Some(open) => self.in_time.max(open.in_time),
            None => self.in_time,
        };
        shared.whole_len.store(in_time.max(shared.settings.whole_len), Ordering::SeqCst);
    }

    /// Whether the open sector has reached its limit of frames, of catalog parts, or of other sectors that it names.
    fn is_crowded(&self) -> bool {
        let Some(open) = &self.open else { return false };
        let PackBounds { frames, parts, refs, .. } = self.bounds;
        open.writer.frames() >= frames || open.parts.len() >= parts || open.refs.len() >= refs
    }

    /// Moves to the next sector if the open one is due or crowded, or has no space for `need` bytes.
    fn make_space(&mut self, need: u64) -> Result<(), PackError> {
        let open = self.open.as_ref().ok_or(PackError::Threads)?;
        let at_least = if need > self.room() {
            need + 2 * CLOSING_SPACE
        } else if self.sectors.is_due(open.writer.raw_len()) || self.is_crowded() {
            // Whole members in flight were promised the space of this class.
            open.writer.class_len()
        } else {
            return Ok(());
        };
        self.close_sector()?;
        let remaining = match &self.current {
            Some(current) => current.remaining,
            None => 0,
        };
        self.open_sector(remaining.max(need), at_least)
    }

    /// Takes pieces until the stage before ends.
    pub fn run(
        &mut self,
        shared: &PackContext<'_>,
        done: &Receiver<DonePiece>,
        permits: &Sender<()>,
    ) -> Result<PackReport, PackError> {
        let mut waiting: BTreeMap<u64, DonePiece> = BTreeMap::new();
        let mut next = 0;
        for piece in done {
            if piece.result.is_err() {
                return Err(piece.result.err().unwrap_or(PackError::Threads));
            }
            waiting.insert(piece.seq, piece);
            while let Some(piece) = waiting.remove(&next) {
                for unit in piece.result? {
                    self.unit(unit, &piece.read, shared)?;
                }
                shared.buffers.give(piece.read);
                self.report_free(shared);
                shared.placed.fetch_add(piece.tar_bound, Ordering::SeqCst);
                next += 1;
                // The stage before may have ended: then nobody needs the permit.
                let _ = permits.try_send(());
            }
        }
        if !waiting.is_empty() {
            return Err(PackError::Threads);
        }
        self.flush_part()?;
        if let Some(current) = self.current.take() {
            self.list_starts(current.layer, &current.starts);
            (self.report.tracked, self.report.untracked_why) = current.tracker.finish();
        }
        Ok(std::mem::take(&mut self.report))
    }

    /// Appends a unit's frames to the open sector or a new one, and then handles its events.
    fn unit(&mut self, mut unit: PackUnit, read: &[u8], shared: &PackContext<'_>) -> Result<(), PackError> {
        let is_inside_member = self.current.as_ref().is_some_and(|current| current.inside);
        let catalog = 300 * unit.news.len() as u64;
        let need = unit.raw_len() as u64 + catalog;
        if !is_inside_member && !unit.frames.is_empty() {
            // A whole member was promised its space, but a long catalog may have taken that since.
            self.make_space(if unit.open_end { unit.member_len + unit.member_len / 128 } else { need })?;
        }
        let open = self.open.as_mut().ok_or(PackError::Threads)?;
        let base = open.writer.tar_len();
        open.holders.remove_dangling(&mut unit, &mut self.writer)?;
        for frame in &unit.frames {
            match frame {
                UnitFrame::Packed { raw, tar_len } => open.writer.add_frame(&unit.raw[raw.clone()], *tar_len)?,
                UnitFrame::Stored(BufferedChunk { range, values }) => {
                    open.writer.add_stored(&read[range.clone()], values)?
                }
            }
        }
        if !self.sectors.is_due(open.writer.raw_len()) {
            open.in_time = open.writer.raw_len();
        }
        shared.progress.stored.fetch_add(unit.raw_len() as u64, Ordering::Relaxed);
        if let Some(current) = &mut self.current {
            current.remaining = current.remaining.saturating_sub(unit.tar_len() as u64);
            current.inside = unit.open_end;
        }
        // All extents get their sector first: it may end with any line of the catalog.
        for news in &mut unit.news {
            match news {
                UnitEvent::Entry(entry) | UnitEvent::Moved(entry, _) => {
                    self.settle(entry.extents.in_memory(), base, !unit.is_patches, shared)?
                }
                UnitEvent::Extents(extents) | UnitEvent::Overlaps(extents) => {
                    self.settle(extents, base, !unit.is_patches, shared)?
                }
                _ => {}
            }
        }
        for news in unit.news {
            self.news(news, shared)?;
        }
        shared.raws.give(unit.raw);
        if self.part_len() >= PART_FLUSH_LEN && !unit.open_end {
            self.flush_part()?;
        }
        Ok(())
    }

    /// Gives new extents their sector and offset. `base` is the unit's offset in the tar. With `listed`, their chunks
    /// go into the chunk index.
    fn settle(
        &mut self,
        extents: &mut [Extent],
        base: u64,
        listed: bool,
        shared: &PackContext<'_>,
    ) -> Result<(), PackError> {
        let number = match &self.open {
            Some(open) => open.number,
            None => 0,
        };
        for extent in extents {
            if let Extent::Data { sector, offset, len, fingerprint } = extent
                && *sector == HERE
            {
                *sector = number;
                *offset += base;
                self.report.new_bytes += *len;
                shared.progress.new_bytes.fetch_add(*len, Ordering::Relaxed);
                let place = ChunkLocation { sector: number, offset: *offset, len: *len as u32 };
                if listed {
                    shared.index.insert(*fingerprint, place).map_err(PackError::Index)?;
                }
            }
        }
        Ok(())
    }

    fn close_sector(&mut self) -> Result<(), PackError> {
        self.flush_part()?;
        let Some(open) = self.open.take() else { return Ok(()) };
        self.in_time = open.in_time;
        let catalogs = open
            .parts
            .iter()
            .map(|part| IndexPart {
                source: part.source,
                layer: part.layer,
                part: part.part,
                offset: part.offset,
                length: part.length,
                entries: part.entries,
            })
            .collect();
        let index = IndexJson {
            record: None,
            format: 1,
            sector: open.writer.sector(),
            catalogs,
            system: None,
            above: open.above,
            accounts: open.accounts,
            starts: open.starts,
        };
        let json = serde_json::to_vec(&index).map_err(|e| PackError::Compress(e.into()))?;
        let sector = open.writer.sector();
        let done = open.writer.finish(&mut self.writer, &json)?;
        self.sectors.seal(sector, done, open.parts)
    }

    pub fn finish(&mut self) -> Result<(), PackError> {
        self.close_sector()
    }
}
