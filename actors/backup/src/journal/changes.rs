//! A recovery point lists only what changed since the previous one. To restore or compact it, a reader needs the lines
//! of all points of its run, and their content. This module reads those from compactions and journals, and serves the
//! journals' records to the packer as if they were sectors.
//!
//! A line in a journal may also refer to content of the base, at its location when the point was recorded. A prune may
//! have moved that since. So such a line must pass [`TimelineSectors::find_in_base`] before its content is read.

use std::collections::{HashMap, HashSet, VecDeque};
use std::io::{self, Cursor};
use std::sync::Arc;

use parking_lot::Mutex;
use zoneward_base::message::Text;
use zoneward_sectors::catalog::{CatalogError, CatalogLine, PartReader, SectorTable};
use zoneward_sectors::format::sector_reader::{SectorReadError, SectorReader};
use zoneward_sectors::ids::{LayerId, SourceId};
use zoneward_sectors::journal::{RecordSector, RecoveryPoint};
use zoneward_sectors::limits::CATALOG_PART_WRITTEN_MAX;
use zoneward_sectors::pack::ContentMove;
use zoneward_sectors::restore::{NoReadableCopy, OpenSectors};
use zoneward_sectors::tree::entry::{Entry, Extent, path_cmp};
use zoneward_sectors::tree::extents::ExtentsBuilder;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::chain;

use super::compacted::{CompactedEntry, item_of};
use super::timeline::{MomentRun, Timeline};

/// The size of the cache of open records. Each has up to 16 MiB.
const OPEN_MAX: usize = 3;

pub fn of_catalog(e: impl Into<CatalogError>) -> ZoneError {
    ZoneError::Catalogs(e.into().into())
}

fn damage(why: Text) -> NoReadableCopy {
    NoReadableCopy { why, damage: true, owner_only: false }
}

/// A run at one of its recovery points.
pub struct ReplayedRun {
    /// `None` if not even the first one can be read.
    pub moment: Option<RecoveryPoint>,
    /// The difference to the base, in path order.
    pub lines: Vec<CatalogLine>,
    /// Why a later requested recovery point is unreadable.
    pub failure: Option<NoReadableCopy>,
}

/// The raw sectors in the records of a timeline.
pub struct TimelineSectors {
    pub timeline: Timeline,
    table: SectorTable,
    /// The journal and the record of each sector, by its number.
    records: HashMap<u32, (usize, usize)>,
    /// The keys of `records`.
    numbers: HashSet<u32>,
    /// The sectors that were read in full.
    whole: Mutex<HashSet<u32>>,
    /// The records that were opened last, the newest first.
    open: Mutex<VecDeque<(u32, Arc<SectorReader>)>>,
}

impl TimelineSectors {
    /// Each record permanently uses a number of the handle's table, so a daemon [gives it a new one](Zone::renumber)
    /// first.
    pub fn new(zone: &Zone, timeline: Timeline) -> Self {
        let table = zone.table().clone();
        let mut records = HashMap::new();
        let used: HashSet<usize> = timeline.runs.iter().flat_map(|run| &run.unfolded).map(|(at, _)| *at).collect();
        for at in used {
            for (record, (_, note)) in timeline.journals[at].notes.iter().enumerate() {
                // A record must not stand in for a sector of the zone.
                if let Some(trailer) = &note.sector
                    && !zone.state().sectors.contains_key(&trailer.sector)
                {
                    records.insert(table.number(trailer.sector), (at, record));
                }
            }
        }
        let numbers = records.keys().copied().collect();
        Self { timeline, table, records, numbers, whole: Mutex::default(), open: Mutex::default() }
    }

    pub fn moving(&self) -> ContentMove<'_> {
        ContentMove { sectors: self, leaves: &self.numbers, overlaps: None, foreign: None }
    }

    /// The lines of a recovery point in a journal. Records with only its content are not read.
    pub fn listed(
        &self,
        source: SourceId,
        (journal, moment): &(usize, RecoveryPoint),
    ) -> Result<Vec<CatalogLine>, NoReadableCopy> {
        let mut lines = Vec::new();
        for (part, (sector, offset, len)) in (0..).zip(&moment.parts) {
            let number = self.table.number(*sector);
            // The record must be in the recovery point's journal, or another node could substitute its own.
            let is_in_own_journal = self.records.get(&number).is_some_and(|(holder, _)| holder == journal);
            if !is_in_own_journal {
                return Err(unknown());
            }
            let reader = self.open(number)?;
            let text = reader.read_tar(*offset, *len, CATALOG_PART_WRITTEN_MAX).map_err(|e| damage(chain(&e)))?;
            let read = PartReader::new(Cursor::new(text), &self.table, *sector, source, moment.id, part);
            lines.extend(read.and_then(Iterator::collect::<Result<Vec<_>, _>>).map_err(|e| damage(chain(&e)))?);
        }
        Ok(lines)
    }

    /// Like [`Self::listed`]. Fails unless all records with its content are intact.
    pub fn lines(
        &self,
        source: SourceId,
        recorded: &(usize, RecoveryPoint),
    ) -> Result<Vec<CatalogLine>, NoReadableCopy> {
        let mut lines = self.listed(source, recorded)?;
        for number in entries(&mut lines).flat_map(|entry| entry.extents.sectors().collect::<Vec<_>>()) {
            if self.numbers.contains(&number) && !self.whole.lock().contains(&number) {
                self.open(number)?;
            }
        }
        Ok(lines)
    }

    /// Applies a run's recovery points in order, while they are `wanted`.
    pub fn replay(
        &self,
        zone: &Zone,
        run: &MomentRun,
        wanted: &mut dyn FnMut(&RecoveryPoint) -> bool,
    ) -> Result<ReplayedRun, ZoneError> {
        let opener = zone.opener();
        let mut last = None;
        let mut failure = None;
        let mut folded = HashMap::new();
        let mut unfolded = HashMap::new();
        'moments: {
            for chain in &run.folds {
                for entry in zone.catalogs(&opener).entries(chain)? {
                    match entry.and_then(|entry| item_of(run.whole.run, entry)).map_err(of_catalog)? {
                        Some(CompactedEntry::Moment(moment)) if !wanted(&moment) => break 'moments,
                        Some(CompactedEntry::Moment(moment)) => last = Some(moment),
                        Some(CompactedEntry::Line(line)) => {
                            folded.insert(line.path().to_vec(), line);
                        }
                        None => {}
                    }
                }
            }
            for recorded in run.unfolded.iter().take_while(|(_, moment)| wanted(moment)) {
                match self.lines(run.source, recorded) {
                    Ok(lines) => unfolded.extend(lines.into_iter().map(|line| (line.path().to_vec(), line))),
                    Err(e) => {
                        failure = Some(e);
                        break;
                    }
                }
                last = Some(recorded.1.clone());
            }
        }
        folded.retain(|path, _| !unfolded.contains_key(path));
        let mut lines: Vec<CatalogLine> = unfolded.into_values().collect();
        self.find_in_base(zone, run, entries(&mut lines).collect())?;
        lines.extend(folded.into_values());
        lines.sort_unstable_by(|a, b| path_cmp(a.path(), b.path()));
        Ok(ReplayedRun { moment: last, lines, failure })
    }

    /// Calls `each` for every line of a run in order, with its recovery point's time. Uncompacted lines still need
    /// [`Self::find_in_base`].
    pub fn each_line(
        &self,
        zone: &Zone,
        run: &MomentRun,
        each: &mut dyn FnMut(u64, CatalogLine),
    ) -> Result<(), ZoneError> {
        let mut at_ms = 0;
        for chain in &run.folds {
            for entry in zone.catalogs(&zone.opener()).entries(chain)? {
                match entry.and_then(|entry| item_of(run.whole.run, entry)).map_err(of_catalog)? {
                    Some(CompactedEntry::Moment(moment)) => at_ms = moment.at_ms,
                    Some(CompactedEntry::Line(line)) => each(at_ms, line),
                    None => {}
                }
            }
        }
        for recorded in &run.unfolded {
            for line in self.listed(run.source, recorded).map_err(ZoneError::NoCopy)? {
                each(recorded.1.at_ms, line);
            }
        }
        Ok(())
    }

    /// Points the extents that no record holds at their current location in the base. A prune may have moved the
    /// content since it was recorded. It is found by its fingerprint, or else by its position in the file of the same
    /// path.
    pub fn find_in_base(&self, zone: &Zone, run: &MomentRun, mut entries: Vec<&mut Entry>) -> Result<(), ZoneError> {
        let fingerprint_in_base = |extent: &Extent| match extent {
            Extent::Data { sector, fingerprint, .. } if !self.numbers.contains(sector) => Some(*fingerprint),
            _ => None,
        };
        entries.retain(|entry| entry.extents.sectors().any(|number| !self.numbers.contains(&number)));
        if entries.is_empty() {
            return Ok(());
        }
        // The location of each wanted fingerprint, once found.
        let mut places: HashMap<_, Option<Extent>> = HashMap::new();
        for extent in entries.iter().flat_map(|entry| entry.extents.iter()) {
            if let Some(fingerprint) = fingerprint_in_base(&extent.map_err(of_catalog)?) {
                places.insert(fingerprint, None);
            }
        }
        let mut parts = BaseExtents::of(run.whole.run, &entries);
        let note_places = |places: &mut HashMap<_, _>, entry: &Entry| -> Result<(), ZoneError> {
            for extent in entry.extents.iter() {
                let extent = extent.map_err(of_catalog)?;
                if let Some(fingerprint) = fingerprint_in_base(&extent)
                    && let Some(place) = places.get_mut(&fingerprint)
                {
                    *place = Some(extent);
                }
            }
            Ok(())
        };
        let opener = zone.opener();
        let base = zone.catalogs(&opener).seek(&run.layers)?;
        for path in parts.paths() {
            if let Some(entry) = base.get(&path).map_err(of_catalog)? {
                parts.see(&entry).map_err(of_catalog)?;
                note_places(&mut places, &entry)?;
            }
        }
        // The content of a renamed file may be under any path.
        if places.values().any(Option::is_none) {
            for entry in zone.catalogs(&opener).entries(&run.layers)? {
                note_places(&mut places, &entry.map_err(of_catalog)?)?;
            }
        }
        for entry in entries {
            let mut found = ExtentsBuilder::default();
            let mut at = 0u64;
            for extent in entry.extents.iter() {
                let extent = extent.map_err(of_catalog)?;
                let place = match fingerprint_in_base(&extent) {
                    Some(fingerprint) => {
                        let by_fingerprint = places.get(&fingerprint).copied().flatten();
                        by_fingerprint.or_else(|| parts.place(&entry.path, at, extent))
                    }
                    // A hole, or content in a record.
                    None => Some(extent),
                };
                at = at.saturating_add(extent.len());
                found.push(place.ok_or_else(|| ZoneError::NoCopy(unknown()))?);
            }
            entry.extents = found.finish();
        }
        Ok(())
    }
}

fn unknown() -> NoReadableCopy {
    damage(t!("the catalog refers to an unknown sector"))
}

fn entries(lines: &mut [CatalogLine]) -> impl Iterator<Item = &mut Entry> {
    lines.iter_mut().filter_map(|line| if let CatalogLine::Entry(entry) = line { Some(entry) } else { None })
}

impl OpenSectors for TimelineSectors {
    fn open(&self, number: u32) -> Result<Arc<SectorReader>, NoReadableCopy> {
        let mut open = self.open.lock();
        if let Some((_, reader)) = open.iter().find(|(known, _)| *known == number) {
            return Ok(reader.clone());
        }
        let (journal, record) = *self.records.get(&number).ok_or_else(unknown)?;
        let journal = &self.timeline.journals[journal];
        let record = &journal.notes[record];
        let (_, note) = record;
        let opened = journal.opened.as_ref().ok_or_else(unknown)?;
        let trailer = note.sector.clone().ok_or_else(unknown)?;
        let raw = RecordSector { trailer, bytes: journal.body(record)? };
        let reader = Arc::new(raw.reader(&opened.header).map_err(|e| damage(chain(&e)))?);
        self.whole.lock().insert(number);
        open.truncate(OPEN_MAX - 1);
        open.push_front((number, reader.clone()));
        Ok(reader)
    }

    fn after_failure(
        &self,
        _: u32,
        _: &Arc<SectorReader>,
        why: &SectorReadError,
    ) -> Result<Arc<SectorReader>, NoReadableCopy> {
        Err(damage(chain(why)))
    }
}

// When a large file changes in place, a recovery point refers only to parts of the base's extents. No extent of the
// base has the fingerprint of such a part, so this module finds it by its position in the base's file of the same path.

/// The extents that the base has for some files, each with its position.
struct BaseExtents {
    /// The run's folder in a compaction.
    run: String,
    files: HashMap<Vec<u8>, Vec<(u64, Extent)>>,
}

impl BaseExtents {
    /// For the files of these entries, which come from recovery points or their compaction.
    pub fn of(run: LayerId, entries: &[&mut Entry]) -> Self {
        let run = run.to_string();
        let files = entries.iter().map(|entry| (in_source(&run, &entry.path).to_vec(), Vec::new())).collect();
        Self { run, files }
    }

    /// The paths of those files in the base, in path order.
    pub fn paths(&self) -> Vec<Vec<u8>> {
        let mut paths = Vec::from_iter(self.files.keys().cloned());
        paths.sort_unstable_by(|a, b| path_cmp(a, b));
        paths
    }

    /// Notes the extents of an entry of the base, if it is one of those files.
    pub fn see(&mut self, entry: &Entry) -> io::Result<()> {
        let Some(extents) = self.files.get_mut(&entry.path) else { return Ok(()) };
        let mut at = 0u64;
        for extent in entry.extents.iter() {
            let extent = extent?;
            extents.push((at, extent));
            at = at.saturating_add(extent.len());
        }
        Ok(())
    }

    /// The location in the base of an extent that begins at `at` in its file, if one extent of the base has all of it.
    pub fn place(&self, path: &[u8], at: u64, part: Extent) -> Option<Extent> {
        let extents = self.files.get(in_source(&self.run, path))?;
        let last_begun = extents.partition_point(|(start, _)| *start <= at).checked_sub(1)?;
        let (start, whole) = extents.get(last_begun)?;
        let Extent::Data { sector, offset, .. } = *whole else { return None };
        let Extent::Data { len, fingerprint, .. } = part else { return None };
        let inside = at - start;
        let offset = offset.checked_add(inside)?;
        if inside.checked_add(len)? > whole.len() {
            return None;
        }
        Some(Extent::Data { sector, offset, len, fingerprint })
    }
}

/// A path without its `RUN/NUMBER/files` prefix in a compaction.
fn in_source<'p>(run: &str, path: &'p [u8]) -> &'p [u8] {
    let mut pieces = path.splitn(4, |byte| *byte == b'/');
    if pieces.next() == Some(run.as_bytes()) { pieces.nth(2).unwrap_or_default() } else { path }
}
