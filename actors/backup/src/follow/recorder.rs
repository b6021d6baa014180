//! Writes the changes that followers find to the journal, as the recovery points of one source. Changes pass through
//! the same packer as in a backup, and its sectors become records. The recorder numbers the points of a run, and begins
//! a new run when the base changes or the spool restarts.
//!
//! A recovery point may refer only to content in its own journal or its base, because other journals are deleted
//! independently. It is written in its last record, so it never counts before its content is durable.

use std::io::Cursor;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_model::sources::continuous::{RecoveryPointBase, TimeSpan};
use zoneward_sectors::catalog::{CatalogLine, PartReader, SectorTable};
use zoneward_sectors::dedup::index::ChunkIndex;
use zoneward_sectors::format::sector_writer::{FinishedSector, SectorFacts};
use zoneward_sectors::ids::{CheckpointId, CopyId, LayerId, SectorId, SourceId};
use zoneward_sectors::journal::{CLASS_LOG2, CapturedSector, RecordSector, RecoveryPoint};
use zoneward_sectors::pack::{
    BlockHashMode, OpenedSector, PackError, PackProgress, PackReport, PackSettings, PackTask, Packer, PlacedPart,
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
/// After the owner's prune, recovery points that stay unsent for this long trigger a backup.
const UNSENT_MS: u64 = 10_000;
/// The most late files that a recovery point lists.
const LATE_NAMED_MAX: usize = 10;
/// The most bytes of each such name.
const LATE_NAME_LEN_MAX: usize = 200;

/// The chunks that a recovery point may refer to: its own journal's and the base's.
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
    pub base: RecoveryPointBase,
    /// The base's catalog.
    pub layers: Vec<LayerId>,
    /// The last recovery point, and until when it is known to be current.
    last: Option<(RecoveryPoint, u64)>,
    is_new_run: bool,
    /// The spool's era in which the run began.
    era: u64,
    known: Option<KnownChunks>,
    /// The run's own numbers of sectors.
    table: Option<SectorTable>,
}

impl MomentRecorder {
    pub fn new(spool: Arc<JournalSpool>, source: &Source, base: RecoveryPointBase, stop: Arc<AtomicBool>) -> Self {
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

    /// Prepares a poll with this handle. A different base begins a new run.
    pub fn begin_look(&mut self, zone: &mut Zone, base: RecoveryPointBase, layers: &[LayerId]) {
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

    /// Whether the run's journals may have been dropped for lack of space. Their recovery points cannot be continued.
    fn is_given_up(&self, zone: &Zone, era: u64) -> bool {
        era != self.era && space::pruned_ms(zone.state(), self.base.id).is_some()
    }

    /// Whether the owner has freed space that recovery points still wait for. A backup must use that space first.
    pub fn needs_backup(&self, zone: &Zone) -> bool {
        let Some(since_ms) = self.spool.unsent_since_ms(zone.state(), self.source) else { return false };
        let is_stuck = now_ms().saturating_sub(since_ms) >= UNSENT_MS;
        is_stuck && space::awaits_backup(zone.state(), self.source)
    }

    /// Whether the next recovery point is the first of a run. It must then hold all differences from the base.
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

    /// Notes in memory that the last recovery point is valid until this time.
    pub fn confirm(&mut self, until_ms: u64) {
        if let Some((_, known_ms)) = &mut self.last {
            *known_ms = until_ms.max(*known_ms);
        }
    }

    /// Records how long the last recovery point stayed current, as a point without changes. That precedes a gap or a
    /// stop.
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
            hashing: BlockHashMode::Borrowed,
            splits_entries: false,
            verifies_all: zone.state().sources.get(&self.source).is_some_and(|source| source.write_only),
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

    /// Records the recovery point at the end of `span`. A span whose start differs from the last one's follows a gap.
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
        // The next poll begins a new run, which has these changes too.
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

/// Receives the packer's sectors. The last is deferred, to share a record with its recovery point.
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
