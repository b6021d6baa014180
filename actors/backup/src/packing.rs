//! The packing step of a backup: turns the changes of some sources into sealed sectors and new layers of their
//! catalogs.
//!
//! Each source is first compared with its last backup ([`plan_source()`]). Sources that may share sectors then go
//! through one packer, the most important first. Last, each result is checked for signs of loss or ransomware, and its
//! task is finished.
//!
//! A command records each effect, so the next holder of the work resumes after the last sealed sector. A source with a
//! problem keeps its last backup, and must not stop the others.

pub(crate) mod chunk_index;
mod compaction;
pub mod dropped_files;
mod expected_files;
mod journal_compaction;
mod mass_change;
pub(crate) mod orphans;
mod parts;
pub mod patches;
pub mod plan_source;
mod ransomware_check;
pub(crate) mod reachable_base;
mod remote_index;
mod rounds;
pub mod sector_provider;
pub(crate) mod sector_time;
pub(crate) mod source_report;
pub(crate) mod unread;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use plan_source::{PackOptions, PlannedSource, SurveyedSources, plan_second_pass, plan_source};
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::limits;
use zoneward_model::records::{CheckpointKind, RefusedSource};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{CheckpointId, LayerId, NodeId, SectorId, SourceId};
use zoneward_sectors::pack::{PackProgress, PackReport, PackSettings, Packer};
use zoneward_sectors::scan::diff::DiffCounts;
use zoneward_sources::ready::SourceChanges;
use zoneward_sources::source_path;
use zoneward_sources::survey::{CompareMode, Survey};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::files;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::{chain, dropped};

use crate::packing::reachable_base::ReachableBase;
use crate::packing::sector_provider::{SectorGroup, SectorProvider};
use crate::packing::sector_time::SectorTime;
use crate::packing::unread::{LackingSource, UnreadPaths};
pub use source_report::SourceReport;
use source_report::{recount, report_of};

#[derive(Debug, Default)]
pub struct PackOutcome {
    pub sources: Vec<SourceReport>,
    /// Why sources were not backed up. They keep what the last checkpoint holds of them.
    pub refused: Vec<ZoneError>,
    pub sectors: u64,
    pub stored_bytes: u64,
}

/// An event for a progress display.
#[derive(Debug)]
pub enum PackEvent<'a> {
    Scanning(&'a std::path::Path),
    Scanned(&'a std::path::Path, &'a DiffCounts),
    Packing {
        path: &'a std::path::Path,
        bytes: u64,
    },
    Finishing,
    /// The next scan finds the rest again.
    PartStored {
        rest_bytes: u64,
    },
    /// A description of work other than packing.
    Doing(Text),
}

impl PackEvent<'_> {
    pub const FINISHING: &'static str = "copies and zone metadata";

    /// The new label of a progress display, if the event changes it.
    pub fn label(&self) -> Option<Text> {
        match self {
            Self::Scanning(path) => Some(t!("scanning {}", path.display())),
            Self::Scanned(..) | Self::PartStored { .. } => None,
            Self::Packing { path, .. } => Some(t!("packing {}", path.display())),
            Self::Finishing => Some(Self::FINISHING.into()),
            Self::Doing(label) => Some(label.clone()),
        }
    }

    /// The bytes that the event adds to the total of a progress display.
    pub fn bytes_found(&self) -> u64 {
        if let Self::Scanned(_, counts) = self { counts.changed_bytes } else { 0 }
    }
}

/// Packs sources of a checkpoint, from where their sealed work ended. Those that are not in `surveyed` are surveyed
/// first. A source with a problem is left to another node if one `answers`, and else it is refused. The other sources
/// go on.
#[allow(clippy::too_many_arguments)] // The executor's context, taken apart: this folder does not know the executor.
pub(crate) fn pack_sources(
    zone: &mut Zone,
    checkpoint: CheckpointId,
    sources: &[SourceId],
    mut surveyed: SurveyedSources,
    threads: usize,
    progress: &Arc<PackProgress>,
    answers: &dyn Fn(&[NodeId]) -> bool,
    tell: &mut dyn FnMut(PackEvent<'_>),
) -> Result<PackOutcome, ZoneError> {
    // A compaction numbers thousands of records, which a daemon must not retain.
    if surveyed.is_empty() && zone.state().has_moments() {
        zone.renumber(None);
    }
    let known = zone.state().checkpoints.get(&checkpoint);
    let known = known.ok_or(ZoneError::State { what: "a backup in progress" })?;
    let followed = Default::default();
    let request = PackOptions { kind: known.kind, dry_run: false, allow_empty: known.allow_empty, threads, followed };
    let mut planned = Vec::new();
    let mut refused = Vec::new();
    let mut reachable_base = ReachableBase::of(zone, answers);
    for id in sources {
        let Some(source) = zone.state().sources.get(id).cloned() else {
            let gone = RefusedSource { source: *id, code: RefusedSource::GONE, why: t!("the source was removed") };
            zone.propose(Command::RefuseTask { checkpoint, refused: gone })?;
            continue;
        };
        let mut other_readers: Vec<NodeId> = zone.state().left_to(checkpoint, &source, now_ms()).into_iter().collect();
        other_readers.retain(|id| *id != zone.node());
        let survey = match surveyed.remove(id) {
            Some(survey) => survey,
            None => plan_source(zone, source, &request, Some(checkpoint), &mut reachable_base, &progress.stop, tell),
        };
        match survey {
            Ok(source) => planned.push(source),
            Err(e) if e.is_about_the_source() => {
                zone.propose(has_problem(zone, checkpoint, *id, &e, &other_readers, answers))?;
                refused.push(e);
            }
            Err(e) => return Err(e),
        }
    }
    let mut packed = pack_all(zone, checkpoint, planned, &request, progress, tell)?;
    packed.refused.splice(..0, refused);
    Ok(packed)
}

/// The command for a source that this node cannot read. Another node may try if one responds. Each node passes a source
/// on only once, so that the checkpoint ends.
fn has_problem(
    zone: &Zone,
    checkpoint: CheckpointId,
    source: SourceId,
    e: &ZoneError,
    other_readers: &[NodeId],
    answers: &dyn Fn(&[NodeId]) -> bool,
) -> Command {
    let state = zone.state();
    let task = state.checkpoints.get(&checkpoint).and_then(|c| c.tasks.iter().find(|t| t.source == source));
    let has_passed_it_on = task.is_some_and(|task| task.passed.contains_key(&zone.node()));
    let another_answers = !other_readers.is_empty() && answers(other_readers);
    let names: Vec<&str> = other_readers.iter().filter_map(|id| Some(&state.nodes.get(id)?.name[..])).collect();
    let mut why = chain(e);
    if !another_answers && !names.is_empty() {
        why += &t!("; these nodes may be able to read it, but do not respond: {}", Text::join(names.iter(), ", "));
    }
    let why = why.shortened(limits::WHY_LEN_MAX - 4);
    let refused = RefusedSource { source, code: e.source_code(), why };
    if another_answers && !has_passed_it_on {
        Command::PassTask { checkpoint, refused }
    } else {
        Command::RefuseTask { checkpoint, refused }
    }
}

fn pack_all(
    zone: &mut Zone,
    checkpoint: CheckpointId,
    mut planned: Vec<PlannedSource>,
    request: &PackOptions,
    progress: &Arc<PackProgress>,
    tell: &mut dyn FnMut(PackEvent<'_>),
) -> Result<PackOutcome, ZoneError> {
    planned.sort_by_key(|p| std::cmp::Reverse(p.source.priority));
    for planned in &planned {
        raise_copies(zone, &planned.base, &planned.survey.relies_on, &planned.group)?;
    }
    // The scans of these sources see only a part of their changes: an earlier run or pass has stored the rest.
    let mut resumed = Vec::new();
    let is_own = |id: &LayerId| zone.state().layers.get(id).is_some_and(|layer| layer.checkpoint == checkpoint);
    for planned in &planned {
        if planned.base.iter().any(is_own) || planned.ready.needs_second_pass() {
            resumed.push(planned.source.id);
        }
    }
    // One group after another: the content of one sector has the same number of copies and expires together.
    let mut groups: BTreeMap<(std::cmp::Reverse<SectorGroup>, u32), Vec<PlannedSource>> = BTreeMap::new();
    for planned in planned {
        let key = (std::cmp::Reverse(planned.group.clone()), size_class(zone, &planned));
        groups.entry(key).or_default().push(planned);
    }
    let mut packed = PackOutcome::default();
    let mut refusals = Vec::new();
    for group in groups.into_values() {
        // Each second pass runs alone, so that its containers wait for no other source.
        for (first, new_bytes) in pack_group(zone, checkpoint, group, request, progress, tell, &mut packed)? {
            let source = first.source.id;
            match plan_second_pass(zone, first, request, checkpoint, &progress.stop) {
                Err(e) if e.is_about_the_source() => refusals.push((source, e)),
                Err(e) => return Err(e),
                Ok(second) => {
                    pack_group(zone, checkpoint, vec![second], request, progress, tell, &mut packed)?;
                    if let Some(report) = packed.sources.last_mut() {
                        report.packed.new_bytes += new_bytes;
                    }
                }
            }
        }
    }
    for report in &mut packed.sources {
        if report.refusal.is_none() {
            report.refusal = mass_change::judge(zone, checkpoint, report).err();
        }
    }
    for report in packed.sources.extract_if(.., |report| report.refusal.is_some()) {
        if let Some(e) = report.refusal {
            refusals.push((report.source, e));
        }
    }
    for (source, e) in refusals {
        if !e.is_about_the_source() {
            return Err(e);
        }
        zone.propose(has_problem(zone, checkpoint, source, &e, &[], &|_| false))?;
        packed.refused.push(e);
    }
    for report in &mut packed.sources {
        let is_resumed = resumed.contains(&report.source);
        examine_changes(zone, checkpoint, report, is_resumed);
        // Up to here the chain begins with its base, so the comparisons read only the new layers.
        if let Some(merge) = report.merge.take() {
            merge.finish(zone)?;
        }
        if let Some(round) = report.round.take() {
            // Without the ledger, the next backup scans.
            dropped("summarize a watched source", round.end(zone, checkpoint, report.unread_scope()));
        }
    }
    fsx::point("finish-task:before");
    zone.propose_all(packed.sources.iter().flat_map(|report| finish_task(checkpoint, report)))?;
    fsx::point("finish-task:after");
    Ok(packed)
}

/// Completes the figures and findings by which the zone raises alarms. No failure in here may fail the backup.
fn examine_changes(zone: &Zone, checkpoint: CheckpointId, report: &mut SourceReport, is_resumed: bool) {
    if is_resumed {
        match recount(zone, checkpoint, report.source) {
            Ok(whole) => report.whole = Some(whole),
            // The old catalog may be write-only or unreachable.
            failed => dropped("count the changes of a resumed backup", failed),
        }
    }
    // If that fails, the alarm stays.
    dropped("compare the content of changed files", mass_change::clear_restored(zone, checkpoint, report));
    if let Err(e) = ransomware_check::judge(zone, checkpoint, report, is_resumed) {
        report.notes.insert(0, ransomware_check::not_judged(&e));
    }
    match expected_files::is_fed(zone, checkpoint, report.source) {
        Ok(is_fed) => report.is_fed = is_fed,
        // It counts as having no new file, so the warning about that comes too early rather than never.
        failed => dropped("look for new files", failed),
    }
}

/// Sources of very different size share no sector, or small documents would reach a slow target only with large videos.
/// The classes begin at 8 MiB, 128 MiB, 2 GiB and so on.
fn size_class(zone: &Zone, planned: &PlannedSource) -> u32 {
    let state = zone.state();
    let has_further_copies = state.targets.len() >= 2 && planned.group.copies >= 2;
    if !has_further_copies {
        return 0;
    }
    (estimate(&planned.survey) / (512 << 10)).max(1).ilog(16)
}

/// Raises the copies of the sectors that a source relies on to the number that it asks for now. These are
/// the sectors of its catalog's layers, and those that hold content which they name.
fn raise_copies(
    zone: &mut Zone,
    layers: &[LayerId],
    content: &BTreeSet<u32>,
    group: &SectorGroup,
) -> Result<(), ZoneError> {
    let state = zone.state();
    let copies = group.copies;
    let parts = layers.iter().filter_map(|l| state.layers.get(l)).flat_map(|l| &l.parts).map(|part| part.sector);
    let content = content.iter().filter_map(|n| zone.table().id(*n));
    let wants_too_few = |id: &SectorId| match state.sectors.get(id) {
        Some(sector) => sector.is_sealed() && sector.copies_wanted < copies && sector.targets == group.targets,
        None => false,
    };
    let to_raise: BTreeSet<SectorId> = parts.chain(content).filter(wants_too_few).collect();
    let to_raise = Vec::from_iter(to_raise);
    for batch in to_raise.chunks(limits::VERIFIED_MAX) {
        zone.propose(Command::RaiseCopies { sectors: batch.to_vec(), copies })?;
    }
    Ok(())
}

fn finish_task(checkpoint: CheckpointId, report: &SourceReport) -> impl Iterator<Item = Command> {
    let step = report.read.clone().map(|step| Command::Continuous { checkpoint, source: report.source, step });
    step.into_iter().chain([Command::FinishTask {
        checkpoint,
        source: report.source,
        stats: report.stats(),
        warnings: report.warnings(),
        ground: Some(report.ground.clone()),
        entries: report.counts.files + report.counts.dirs + report.counts.others,
    }])
}

/// Packs sources of one [`SectorGroup`], and adds the result to `total`. Returns those that need a second pass, with
/// the new bytes of their first.
fn pack_group(
    zone: &mut Zone,
    checkpoint: CheckpointId,
    group: Vec<PlannedSource>,
    request: &PackOptions,
    progress: &Arc<PackProgress>,
    tell: &mut dyn FnMut(PackEvent<'_>),
    total: &mut PackOutcome,
) -> Result<Vec<(PlannedSource, u64)>, ZoneError> {
    let Some(placement) = group.first().map(|p| p.group.clone()) else { return Ok(Vec::new()) };
    let started = group.iter().map(|p| p.begun_ms).min().unwrap_or_else(now_ms);
    let zstd_level = zone.state().zone.as_ref().map_or(3, |z| z.zstd_level);
    let time = SectorTime::of(zone, &placement.targets)?;
    let live = PackSettings::of_live(request.threads, zstd_level, started, crate::ransomware::form_use(zone.state()));
    // A source that lacks the space to move off the offline targets may as well share their content.
    let far = group.iter().map(|p| p.reach.far.clone()).min_by_key(|far| far.len()).unwrap_or_default();
    let mut meagre = placement.apart(zone);
    meagre.extend(far.iter().map(|s| zone.table().number(*s)));
    let blocks = Some(files::BLOCKS.path(zone.home.dir()));
    let is_full = request.kind == CheckpointKind::Full && group.iter().any(|p| p.files_before > 0);
    // A full backup relies on no earlier one.
    let remote_index = if request.kind == CheckpointKind::Full { None } else { remote_index::open(zone, &placement) };
    let verifies_all = is_full || placement.write_only;
    let settings = PackSettings { meagre, whole_len: time.whole_len(), blocks, verifies_all, remote_index, ..live };
    let index = chunk_index::open(zone, request.kind, &group, &far)?;
    let keys = zone.keys().clone();
    let table = zone.table().clone();
    let opener = zone.opener();
    let mut todo = Vec::from_iter(group.into_iter().map(|planned| (planned, LayerId::random())));
    let mut later_rounds = Vec::new();
    let mut merges = compaction::MergeQueue::default();
    zone.propose_all(todo.iter().filter(|(planned, _)| planned.survey.any_change).map(|(planned, layer)| {
        let full = planned.compare != CompareMode::Changes || planned.base.is_empty();
        Command::OpenLayer { layer: *layer, checkpoint, source: planned.source.id, full }
    }))?;
    for (planned, _) in &mut todo {
        later_rounds.push(rounds::LaterRounds::open(zone, &opener, checkpoint, planned)?);
        merges.open(zone, &opener, checkpoint, planned)?;
    }
    let mut layers = Vec::from_iter(todo.iter().map(|(_, layer)| *layer));
    layers.extend(later_rounds.iter().flat_map(|rounds| rounds.layers()));
    let folds = journal_compaction::PendingCompactions::open(
        zone,
        checkpoint,
        request.kind,
        todo.iter().map(|(p, _)| p).collect(),
    )?;
    // The estimated bytes that follow the source which is being packed.
    let mut after = todo.iter().map(|(p, _)| estimate(&p.survey)).sum::<u64>() + merges.estimate();
    let min_priority = todo.iter().map(|(p, _)| p.source.priority).min().unwrap_or(0);
    let mut scans = Vec::new();
    for (planned, _) in &mut todo {
        // The changes of a survey are used up; where there were too many to keep, the source is scanned again.
        let (mut changes, found): (SourceChanges, _) = match planned.survey.changes.take() {
            Some(kept) if planned.compare != CompareMode::WholeCatalog => (Box::new(kept.into_iter().map(Ok)), None),
            _ => {
                let entries = zone.catalogs(&opener).entries(&planned.base)?;
                let base = planned.survey_base(entries);
                let (changes, found) = planned.ready.scan_again(base, request.threads)?;
                (changes, Some(found))
            }
        };
        if planned.compare != CompareMode::All {
            changes = Box::new(std::mem::take(&mut planned.survey.related).offer_to(changes, planned.gone.clone()));
        }
        let is_import = planned.source.taken_ms.is_some();
        if is_import {
            changes = unread::without_fallbacks(changes);
        }
        scans.push((parts::limit(zone, checkpoint, planned, changes)?, found));
    }
    let mut provider = SectorProvider::new(zone, checkpoint, placement.clone(), min_priority)?;
    if request.kind != CheckpointKind::Full {
        provider.index = Some(&index);
    }
    provider.time = Some(time);
    let mut packer = Packer::new(&settings, &index, &table, keys.gear(), *keys.fingerprint_key(), &mut provider)?;
    let mut reports = Vec::new();
    let mut unread = Vec::new();
    let mut tracked = BTreeMap::new();
    let mut failed = None;
    let mut unfinished = Vec::new();
    for (((mut planned, layer), (changes, found)), later) in todo.into_iter().zip(scans).zip(later_rounds) {
        let bytes = estimate(&planned.survey);
        after = after.saturating_sub(bytes);
        let path = source_path(&planned.source);
        let mut packed = PackReport::default();
        if planned.survey.any_change && failed.is_none() {
            tell(PackEvent::Packing { path: &path, bytes: planned.survey.scanned.counts.changed_bytes });
            let task = planned.ready.task(&planned.source, layer, bytes);
            let first_round = packer.run(&task, changes, after, progress);
            match first_round.and_then(|first| later.pack(&mut packer, &mut planned, first, after, progress)) {
                Ok(figures) => packed = figures,
                Err(e) => failed = Some(e),
            }
        } else {
            // The scan may hold files of the snapshot open.
            drop(changes);
        }
        // The scan that was packed is the one that counts.
        if let Some(again) = found.and_then(Arc::into_inner).and_then(OnceLock::into_inner) {
            planned.survey.scanned = again;
        }
        if planned.survey.any_change {
            tracked.insert(planned.source.id, [&packed.tracked[..], &planned.survey.scanned.large_kept].concat());
        }
        if planned.ready.needs_second_pass() {
            unfinished.push((planned, packed.new_bytes));
            continue;
        }
        let unseen = std::mem::take(&mut planned.survey.scanned.unseen);
        let lacking = std::mem::take(&mut packed.lacking);
        let report = report_of(planned, packed, failed.is_some());
        unread.push(if report.refusal.is_none() { UnreadPaths::new(unseen, lacking) } else { UnreadPaths::default() });
        reports.push(report);
    }
    let finished = match failed {
        Some(e) => Err(e),
        None => folds
            .pack(&mut packer, progress)
            .and_then(|()| merges.pack(&mut packer, &opener, progress))
            .and_then(|()| packer.finish()),
    };
    let sectors = provider.sectors;
    let bytes = provider.stored_bytes;
    if let Err(e) = finished {
        provider.abandon();
        return Err(match e {
            zoneward_sectors::pack::PackError::Interrupted => ZoneError::Interrupted,
            e => e.into(),
        });
    }
    folds.finish(zone, checkpoint, &mut reports)?;
    dropped("delete old block hashes", patches::keep_only(zone, tracked));
    let lacking = reports.iter_mut().zip(unread).map(|(report, unread)| LackingSource::new(report, unread)).collect();
    let (kept_sectors, kept_bytes) =
        crate::packing::unread::keep(zone, checkpoint, placement, lacking, &settings, &index, progress)?;
    if request.kind != CheckpointKind::Full {
        chunk_index::commit(zone, &index, &layers, &far)?;
    }
    if index.is_full() {
        tracing::warn!("the home has no room for the chunk index: duplicates may be stored twice");
    }
    total.sources.extend(reports);
    total.sectors += sectors + kept_sectors;
    total.stored_bytes += bytes + kept_bytes;
    Ok(unfinished)
}

/// Estimates a source's bytes: content without holes, plus headers and a catalog line for each entry.
fn estimate(survey: &Survey) -> u64 {
    let counts = &survey.scanned.counts;
    counts.changed_data + 1024 * (counts.new + counts.changed + counts.again)
}
