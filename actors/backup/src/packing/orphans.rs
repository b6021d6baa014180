//! A node that is offline or gone may have left journals with changes that no backup holds. It cannot compact them
//! itself, so another node makes a backup of them, without reading the source.
//!
//! The recovery points are stored as in any compaction, and the last readable one becomes the source's content. One
//! that has emptied the source does not: a backup would refuse that folder too.

use std::sync::Arc;

use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::records::{CheckpointKind, Source, TaskStats};
use zoneward_model::sources::continuous::{CompactedRun, RunEnd, TimeSpan};
use zoneward_model::sources::journals::JournalChange;
use zoneward_sectors::catalog::CatalogLine;
use zoneward_sectors::dedup::index::ChunkIndex;
use zoneward_sectors::ids::{CheckpointId, LayerId, SourceId};
use zoneward_sectors::journal::RecoveryPoint;
use zoneward_sectors::pack::{PackError, PackProgress, PackSettings, PackTask, Packer};
use zoneward_sectors::scan::diff::{CatalogDifference, DiffCounts};
use zoneward_sectors::tree::entry::{Entry, EntryKind, path_cmp};
use zoneward_sources::files_of;
use zoneward_sources::kinds::shared::workload;
use zoneward_zone::Zone;
use zoneward_zone::catalogs::accounts_of;
use zoneward_zone::errors::ZoneError;

use super::dropped_files;
use super::sector_provider::{SectorGroup, SectorProvider};
use crate::journal::changes::{TimelineSectors, of_catalog};
use crate::journal::compaction::{ENTRIES_MAX, FoldedTask, pack_lines};
use crate::journal::timeline::Timeline;

/// A source's newest recovery point, if its last backup lacks it.
struct LastMoment {
    task: PackTask,
    lines: Vec<CatalogLine>,
    moment: RecoveryPoint,
    /// The time up to which it is known to be current.
    until_ms: u64,
    log: Option<TimeSpan>,
}

/// Packs these sources of a checkpoint that is made of journals, and finishes their tasks.
pub(crate) fn fold(
    zone: &mut Zone,
    checkpoint: CheckpointId,
    sources: &[SourceId],
    threads: usize,
    progress: &Arc<PackProgress>,
) -> Result<(), ZoneError> {
    zone.renumber(None);
    let changes = TimelineSectors::new(zone, Timeline::with_marks(zone, &[]));
    let mut space = ENTRIES_MAX;
    let mut finished = Vec::new();
    let mut has_news = false;
    for id in sources {
        let source = zone.state().source_ever(*id).cloned().ok_or(ZoneError::State { what: "a source" })?;
        let fold = FoldedTask::open(zone, checkpoint, &changes, &source, &mut space)?;
        let last = last_moment(zone, &changes, &source)?;
        has_news |= last.is_some() || !fold.is_empty();
        if let Some(last) = &last {
            zone.propose(Command::OpenLayer { layer: last.task.layer, checkpoint, source: *id, full: false })?;
        }
        let new_bytes = pack(zone, checkpoint, &source, &changes, (last.as_ref(), &fold), threads, progress)?;
        let mut warnings = Vec::from_iter(fold.finish(zone, checkpoint)?);
        let mut stats = TaskStats::default();
        if let Some(last) = last {
            stats = TaskStats { new_bytes, ..take(zone, checkpoint, &last, &mut warnings)? };
        }
        let entries = stats.files + stats.dirs + stats.others;
        finished.push(Command::FinishTask { checkpoint, source: *id, stats, warnings, ground: None, entries });
    }
    if !has_news {
        // The writer returned and compacted them, or their target went offline.
        return zone.propose(Command::AbandonCheckpoint { checkpoint });
    }
    for command in finished {
        zone.propose(command)?;
    }
    Ok(())
}

fn last_moment(zone: &Zone, changes: &TimelineSectors, source: &Source) -> Result<Option<LastMoment>, ZoneError> {
    let task = zone.state().newest().and_then(|c| c.tasks.iter().find(|task| task.source == source.id));
    let Some(task) = task else { return Ok(None) };
    let Some(newest_base) = task.base.as_deref() else { return Ok(None) };
    let Some(run) = changes.timeline.newest_run(source.id, newest_base) else { return Ok(None) };
    let replayed = changes.replay(zone, run, &mut |_| true)?;
    let Some(moment) = replayed.moment else { return Ok(None) };
    if replayed.lines.is_empty() {
        return Ok(None);
    }
    let until_ms = match run.whole.spans.last() {
        Some(span) if replayed.failure.is_none() => span.until_ms,
        _ => moment.at_ms,
    };
    let readable = CompactedRun { next: moment.number.saturating_add(1), changed_ms: until_ms, ..run.whole.clone() };
    let is_on_older_base = newest_base.id != run.base.id;
    if is_on_older_base && !newest_base.is_behind(&readable) {
        // An earlier compaction has all that is readable.
        return Ok(None);
    }
    if is_emptied(zone, &run.layers, &replayed.lines)? {
        // A backup would refuse such a folder until the user confirms it. The compaction still keeps the recovery
        // points.
        return Ok(None);
    }
    let accounts = accounts_of(zone.state(), &zone.opener(), &run.layers).map_err(of_catalog)?;
    let task = PackTask { accounts, ..workload::task(source, LayerId::random(), 0) };
    let log = run.base.log.map(|log| TimeSpan { until_ms, ..log });
    Ok(Some(LastMoment { task, lines: replayed.lines, moment, until_ms, log }))
}

/// Whether these lines leave no file of a base that had some.
fn is_emptied(zone: &Zone, base: &[LayerId], lines: &[CatalogLine]) -> Result<bool, ZoneError> {
    if lines.iter().any(|line| matches!(line, CatalogLine::Entry(entry) if entry.meta.kind == EntryKind::File)) {
        return Ok(false);
    }
    let mut had_files = false;
    for entry in zone.catalogs(&zone.opener()).entries(base)? {
        let entry = entry.map_err(of_catalog)?;
        if entry.meta.kind == EntryKind::File {
            let is_untouched = lines.binary_search_by(|line| path_cmp(line.path(), &entry.path)).is_err();
            if is_untouched {
                return Ok(false);
            }
            had_files = true;
        }
    }
    Ok(had_files)
}

/// Returns the new bytes of the last recovery point. It comes first, so that its files are complete tar members.
fn pack(
    zone: &mut Zone,
    checkpoint: CheckpointId,
    source: &Source,
    changes: &TimelineSectors,
    (last, fold): (Option<&LastMoment>, &FoldedTask),
    threads: usize,
    progress: &PackProgress,
) -> Result<u64, ZoneError> {
    if last.is_none() && fold.is_empty() {
        return Ok(0);
    }
    let state = zone.shared_state();
    let level = state.zone.as_ref().map_or(3, |z| z.zstd_level);
    let settings = PackSettings::of_stored(threads, level);
    let group = SectorGroup { write_only: false, ..SectorGroup::of(&state, source) };
    let index = ChunkIndex::temporary(&zone.home.index(), zone.table());
    let keys = zone.keys().clone();
    let table = zone.table().clone();
    let mut provider = SectorProvider::new(zone, checkpoint, group, source.priority)?;
    let mut write = || -> Result<u64, PackError> {
        let mut packer = Packer::new(&settings, &index, &table, keys.gear(), *keys.fingerprint_key(), &mut provider)?;
        let mut new_bytes = 0;
        if let Some(last) = last {
            new_bytes = pack_lines(&mut packer, changes, &last.task, &mut last.lines.iter().cloned(), progress)?;
        }
        fold.pack(&mut packer, changes, progress)?;
        packer.finish().map(|()| new_bytes)
    };
    let written = write();
    if written.is_err() {
        provider.abandon();
    }
    written.map_err(|e| if matches!(e, PackError::Interrupted) { ZoneError::Interrupted } else { e.into() })
}

/// Makes the recovery point the task's content, and counts it as a scan would.
fn take(
    zone: &mut Zone,
    checkpoint: CheckpointId,
    last: &LastMoment,
    warnings: &mut Vec<Text>,
) -> Result<TaskStats, ZoneError> {
    let LastMoment { task: PackTask { source, layer, .. }, moment, until_ms, log, .. } = last;
    let end = RunEnd { base: moment.base, rank: moment.rank, next: moment.number.saturating_add(1) };
    let change = JournalChange::Take { checkpoint, source: *source, end, layer: *layer, at_ms: *until_ms, log: *log };
    zone.propose(Command::Journals { change })?;
    let state = zone.state();
    let task = state.checkpoints.get(&checkpoint).and_then(|c| c.tasks.iter().find(|task| task.source == *source));
    let task = task.ok_or(ZoneError::State { what: "a backup in progress" })?;
    let opener = zone.opener();
    let catalogs = zone.catalogs(&opener);
    let mut stats = TaskStats { unread: moment.late_count, ..TaskStats::default() };
    let now = catalogs.entries(&task.layers)?.inspect(|entry| {
        if let Ok(entry) = entry {
            count(&mut stats, entry);
        }
    });
    let then = catalogs.entries(&state.base_chain(*source, CheckpointKind::Incremental))?;
    let CatalogDifference { new, changed, gone } = CatalogDifference::between(then, now).map_err(of_catalog)?;
    let late = moment.late.iter().map(|path| t!("{path}: its last change was not recorded"));
    warnings.splice(..0, late);
    let counts = DiffCounts { files: stats.files, gone, ..DiffCounts::default() };
    warnings.extend(dropped_files::notes(files_of(state, *source), &counts));
    match super::ransomware_check::of_corruption(zone, checkpoint, *source) {
        Ok(finding) => stats.finding = finding.map(Box::new),
        Err(e) => warnings.push(super::ransomware_check::not_judged(&e)),
    }
    Ok(TaskStats { new_files: new, changed_files: changed, removed: gone, ..stats })
}

fn count(stats: &mut TaskStats, entry: &Entry) {
    match entry.meta.kind {
        EntryKind::Dir => stats.dirs += 1,
        EntryKind::File => {
            stats.files += 1;
            stats.bytes += entry.meta.size;
        }
        EntryKind::HardLink => stats.files += 1,
        _ => stats.others += 1,
    }
}
