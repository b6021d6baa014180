//! Followers find changes, and this module writes them to the journal as the moments of one source. Changes pass the
//! same packer as in a backup, and its sectors become records. The recorder numbers the moments of a run, and begins a
//! new run when the base changes or the spool begins again.
//!
//! A moment may name only content in its own journal or in its base, because other journals are deleted on their own.
//! It is written in the last of its records, so it never counts before its content is durable.

use std::io::Cursor;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_model::sources::continuous::{MomentBase, TimeSpan};
use zoneward_sectors::catalog::{CatalogLine, PartReader, SectorTable};
use zoneward_sectors::dedup::index::ChunkIndex;
use zoneward_sectors::format::sector_writer::{FinishedSector, SectorFacts};
use zoneward_sectors::ids::{CheckpointId, CopyId, LayerId, SectorId, SourceId};
use zoneward_sectors::journal::{CLASS_LOG2, CapturedSector, RecordSector, RecoveryPoint};
use zoneward_sectors::pack::{
    HashUse, OpenedSector, PackError, PackProgress, PackReport, PackSettings, PackTask, Packer, PlacedPart,
    SectorSupply,
};
use zoneward_sectors::path_display::show_path;
use zoneward_sources::ready::SourceChanges;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::follow_status::MomentMark;
use zoneward_zone::home::files;
use zoneward_zone::util::clock::now_ms;

use crate::journal::space;
use crate::journal::spool::{JournalSpool, JournalWriter};
use crate::packing::chunk_index::learn;

/// Changes of this many bytes are worth loading the base's chunks, for deduplication.
const LEARN_MIN: u64 = 1 << 20;
/// After the owner's prune, moments that no target has taken for this long call for a backup.
const UNSENT_MS: u64 = 10_000;
/// The most late files that a moment names.
const LATE_NAMED_MAX: usize = 10;
/// The most bytes of each such name.
const LATE_NAME_LEN_MAX: usize = 200;

/// The chunks that a moment may name: those in its own journal, and those of the base.
struct KnownChunks {
    journal: CopyId,
    index: ChunkIndex,
    has_base: bool,
}

/// Packed changes. They count once they are [recorded](MomentRecorder::record), and may be dropped if no byte is new.
pub struct PackedChanges {
    pub lines: Vec<CatalogLine>,
    pub report: PackReport,
    writer: Arc<JournalWriter>,
    layer: LayerId,
    parts: Vec<(SectorId, u64, u64)>,
    last: Option<RecordSector>,
}

pub struct MomentRecorder {
    spool: Arc<JournalSpool>,
    source: SourceId,
    stop: Arc<AtomicBool>,
    pub base: MomentBase,
    /// The base's catalog.
    pub layers: Vec<LayerId>,
    /// The last moment, and the time until which it is known to be true.
    last: Option<(RecoveryPoint, u64)>,
    is_new_run: bool,
    /// The spool's era in which the run began.
    era: u64,
    known: Option<KnownChunks>,
    /// The run's own numbers of sectors.
    table: Option<SectorTable>,
}

impl MomentRecorder {
    pub fn new(spool: Arc<JournalSpool>, source: &Source, base: MomentBase, stop: Arc<AtomicBool>) -> Self {
        Self {
            spool,
            source: source.id,
            stop,
            base,
            layers: Vec::new(),
            last: None,
            is_new_run: true,
            era: 0,
            known: None,
            table: None,
        }
    }

    /// Prepares a look with this handle. Another base begins a new run.
    pub fn begin_look(&mut self, zone: &mut Zone, base: MomentBase, layers: &[LayerId]) {
        let era = self.spool.era(zone.state());
        if self.is_given_up(zone, era) {
            self.last = None;
        }
        if base.id != self.base.id || era != self.era {
            self.base = base;
            self.era = era;
            self.is_new_run = true;
            self.known = None;
            self.table = None;
        }
        self.layers = layers.to_vec();
        zone.renumber(self.table.take());
        self.table = Some(zone.table().clone());
    }

    /// Whether the run's journals may have gone for lack of space. Nothing can follow their moments.
    fn is_given_up(&self, zone: &Zone, era: u64) -> bool {
        era != self.era && space::pruned_ms(zone.state(), self.base.id).is_some()
    }

    /// Whether the owner has made space for moments that still wait for it. A backup has to use that space first.
    pub fn needs_backup(&self, zone: &Zone) -> bool {
        let Some(since_ms) = self.spool.unsent_since_ms(zone.state(), self.source) else { return false };
        let is_stuck = now_ms().saturating_sub(since_ms) >= UNSENT_MS;
        is_stuck && space::awaits_backup(zone.state(), self.source)
    }

    /// Whether the next moment is the first of a run. It must then hold all differences to the base.
    pub fn is_new_run(&self) -> bool {
        self.is_new_run
    }

    /// The bytes that may still be recorded.
    pub fn room(&self) -> u64 {
        self.spool.room()
    }

    pub fn mark(&self) -> Option<MomentMark> {
        let (moment, until_ms) = self.last.as_ref()?;
        Some(MomentMark { moment: moment.id, span: TimeSpan { from_ms: moment.from_ms, until_ms: *until_ms } })
    }

    /// Notes in memory that the last moment covers the time up to this one.
    pub fn confirm(&mut self, until_ms: u64) {
        if let Some((_, known_ms)) = &mut self.last {
            *known_ms = until_ms.max(*known_ms);
        }
    }

    /// Records how long the last moment stayed current, as a moment without changes. That precedes a gap or a stop.
    pub fn write_mark(&mut self, zone: &Zone) -> Result<(), ZoneError> {
        if self.is_given_up(zone, self.spool.era(zone.state())) {
            return Ok(());
        }
        let Some((last, until_ms)) = &mut self.last else { return Ok(()) };
        if *until_ms <= last.at_ms {
            return Ok(());
        }
        let id = LayerId::random();
        let number = last.number + 1;
        let after = Some(last.id);
        let mark = RecoveryPoint { id, number, after, at_ms: *until_ms, parts: Vec::new(), ..last.clone() };
        self.spool.writer(zone, self.source)?.append(zone, self.source, None, Some(mark.clone()))?;
        *last = mark;
        Ok(())
    }

    /// Reads changes into the journal. The task's layer must be new. A file's former content must be the base's, of
    /// the same path.
    pub fn pack(&mut self, zone: &Zone, task: PackTask, changes: SourceChanges) -> Result<PackedChanges, ZoneError> {
        let writer = self.spool.writer(zone, self.source)?;
        let mut known = self.known.take().filter(|known| known.journal == writer.id()).unwrap_or_else(|| KnownChunks {
            journal: writer.id(),
            index: ChunkIndex::temporary(&zone.home.index(), zone.table()),
            has_base: false,
        });
        // A database's log repeats nothing of its base.
        let is_database = self.base.log.is_some();
        if task.estimate >= LEARN_MIN && !known.has_base && !is_database {
            let gone = zone.state().gone_under(&self.layers);
            learn(zone, &known.index, &self.layers, &|sector| !gone.contains(&sector))?;
            known.has_base = true;
        }
        // A restore takes both from the base.
        let task = PackTask { above: Vec::new(), accounts: Default::default(), ..task };
        let packed = PackedChanges {
            lines: Vec::new(),
            report: PackReport::default(),
            writer,
            layer: task.layer,
            parts: Vec::new(),
            last: None,
        };
        let forms = crate::ransomware::form_use(zone.state());
        let mut records = Records { zone, source: self.source, base: self.base.id, open: None, packed };
        let blocks = Some(files::BLOCKS.path(zone.home.dir()));
        // The fastest level, and one thread: people are working on this machine.
        let settings = PackSettings {
            blocks,
            hashing: HashUse::Borrowed,
            splits_entries: false,
            ..PackSettings::of_live(1, 1, now_ms(), forms)
        };
        let keys = zone.keys();
        let progress = PackProgress { stop: self.stop.clone(), ..PackProgress::default() };
        let mut packer =
            Packer::new(&settings, &known.index, zone.table(), keys.gear(), *keys.fingerprint_key(), &mut records)?;
        let report = packer.run(&task, changes, 0, &progress)?;
        packer.finish()?;
        self.known = Some(known);
        Ok(PackedChanges { report, ..records.packed })
    }

    /// Records the moment at the end of `span`. A span with another start than the last one follows a gap.
    pub fn record(
        &mut self,
        zone: &Zone,
        packed: Option<PackedChanges>,
        span: TimeSpan,
        late: &[&[u8]],
    ) -> Result<(), ZoneError> {
        let follows_gap = self.last.as_ref().is_some_and(|(last, _)| last.from_ms != span.from_ms);
        if self.is_new_run || follows_gap {
            self.write_mark(zone)?;
        }
        let (writer, id, parts, sector) = match packed {
            Some(packed) => (packed.writer, packed.layer, packed.parts, packed.last),
            None => (self.spool.writer(zone, self.source)?, LayerId::random(), Vec::new(), None),
        };
        // The next look begins a new run, which has these changes too.
        if self.is_given_up(zone, self.spool.era(zone.state())) {
            return Ok(());
        }
        let (run, rank, number, after) = match &self.last {
            Some((last, _)) if !self.is_new_run => (last.run, last.rank, last.number + 1, Some(last.id)),
            _ => (id, self.spool.next_rank(), 0, None),
        };
        let named =
            late.iter().take(LATE_NAMED_MAX).map(|path| Text::plain(show_path(path)).shortened(LATE_NAME_LEN_MAX));
        let moment = RecoveryPoint {
            id,
            run,
            base: self.base.id,
            rank,
            number,
            after,
            from_ms: span.from_ms,
            at_ms: span.until_ms,
            parts,
            late_count: late.len() as u64,
            late: named.map(|name| name.to_string()).collect(),
        };
        writer.append(zone, self.source, sector, Some(moment.clone()))?;
        self.last = Some((moment, span.until_ms));
        self.is_new_run = false;
        Ok(())
    }
}

/// Takes the packer's sectors. The last one is deferred, to share a record with its moment.
struct Records<'a> {
    zone: &'a Zone,
    source: SourceId,
    base: CheckpointId,
    open: Option<(SectorId, CapturedSector)>,
    packed: PackedChanges,
}

fn unwritten(e: impl Into<ZoneError>) -> PackError {
    PackError::Provider(t!("cannot write the journal"), Some(Box::new(e.into())))
}

impl SectorSupply for Records<'_> {
    fn open(&mut self, _: u64, at_least: u64) -> Result<OpenedSector, PackError> {
        if at_least > 1 << CLASS_LOG2 {
            return Err(PackError::Provider(t!("no sector size class is large enough"), None));
        }
        if let Some(full) = self.packed.last.take() {
            self.packed.writer.append(self.zone, self.source, Some(full), None).map_err(unwritten)?;
        }
        let keys = self.zone.keys();
        let sector = SectorId::random();
        let facts = SectorFacts {
            zone: keys.zone(),
            sector,
            checkpoint: self.base,
            packer: self.zone.node(),
            epoch: keys.epoch(),
            system: false,
            created_ms: now_ms(),
        };
        let (capture, opened) = CapturedSector::begin(facts, &self.packed.writer.header);
        self.open = Some((sector, capture));
        Ok(opened)
    }

    fn is_due(&self, _: u64) -> bool {
        false
    }

    fn cache_part(&mut self, part: &PlacedPart, frames: &[u8]) -> Result<(), PackError> {
        let sector = self.open.as_ref().ok_or(PackError::Threads)?.0;
        let text = Cursor::new(zstd::decode_all(frames).map_err(PackError::Compress)?);
        for line in PartReader::new(text, self.zone.table(), sector, part.source, part.layer, part.part)? {
            self.packed.lines.push(line?);
        }
        self.packed.parts.push((sector, part.offset, part.length));
        Ok(())
    }

    fn seal(&mut self, _: SectorId, _: FinishedSector, _: Vec<PlacedPart>) -> Result<(), PackError> {
        let (_, capture) = self.open.take().ok_or(PackError::Threads)?;
        self.packed.last = Some(capture.finish().map_err(unwritten)?);
        Ok(())
    }
}
