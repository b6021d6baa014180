//! A backup stores only the differences from an earlier one, its *base*. This file chooses the base of one source,
//! prepares the source, and has its kind compare the two.
//!
//! The usual base may be unusable: its sectors are lost, unreachable or on other targets, or its catalog is unreadable.
//! A new backup must not inherit that. It then gets a full catalog and rereads the affected files, or stores everything
//! again. Nothing in the zone's state changes here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use zoneward_model::records::{CheckpointKind, Source};
use zoneward_model::sources::partial_backups::RemainingFiles;
use zoneward_sectors::catalog::MergedEntries;
use zoneward_sectors::ids::{CheckpointId, LayerId, SourceId};
use zoneward_sectors::limits::{CATALOG_PART_MAX, CATALOG_PART_WRITTEN_MAX};
use zoneward_sectors::pack::ProfileMode;
use zoneward_sources::kinds::folder::tree::FolderTree;
use zoneward_sources::kinds::folder::watch::round::WatchRound;
use zoneward_sources::ready::ReadySource;
use zoneward_sources::survey::{CompareMode, Survey, SurveyBase};
use zoneward_sources::{Pass, PassPurpose, ReadingDevice, files_of, source_path};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::storage::copy_reader::SectorOpener;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::dropped;

use super::PackEvent;
use super::compaction::{self, LayerMerge};
use crate::copies::first_target::lacks_target;
use crate::packing::reachable_base::{BaseReach, ReachableBase};
use crate::packing::sector_provider::SectorGroup;
use crate::ransomware;

/// The note for a source that could not be compared with its last backup.
const NO_BASE: &str = "all its data was stored again: only the owner can read its last checkpoint, and this node has no list of the \
     files in it";
/// The note for a source on a new node whose newest catalog is lost or unreachable.
const NOT_COMPARED: &str =
    "its last checkpoint cannot be read at present, and may contain newer files than its new node has";
/// The note for a source whose last catalog no release reads.
const TOO_LONG: &str = "all its data was stored again: a part of its last catalog exceeds 1 GiB and cannot be read";
/// The note for a source that was partly stored again.
const READ_AGAIN: &str =
    "some stored data has no intact copy left: the affected files are stored again if they can still be read";
/// The note for a source that has left the targets of other sources.
const OWN_SECTORS: &str = "data that shared sectors with sources that use other targets is stored again";

#[derive(Debug)]
pub(crate) struct PackOptions {
    pub kind: CheckpointKind,
    pub dry_run: bool,
    pub allow_empty: bool,
    pub threads: usize,
    pub followed: zoneward_sources::link::FollowedPaths,
}

/// Sources that were surveyed before their work was claimed.
pub type SurveyedSources = BTreeMap<SourceId, Result<PlannedSource, ZoneError>>;

pub struct PlannedSource {
    /// When its survey began.
    pub(super) begun_ms: u64,
    pub(super) source: Source,
    pub(super) ready: ReadySource,
    pub(super) survey: Survey,
    pub(super) base: Vec<LayerId>,
    /// Numbers of the sectors whose content is read again: they have no copy left, or none reachable.
    pub(super) gone: Arc<BTreeSet<u32>>,
    pub(super) reach: BaseReach,
    pub(super) compare: CompareMode,
    /// See [`SurveyBase::completes_forms`].
    pub(super) completes_forms: bool,
    pub(super) merge: Option<LayerMerge>,
    pub(super) group: SectorGroup,
    /// Files that its last backup holds.
    pub(super) files_before: u64,
    /// Set if this daemon watches the source.
    pub(super) round: Option<WatchRound>,
    /// The new files that are left to a later part.
    pub(super) rest: Arc<Mutex<RemainingFiles>>,
}

impl PlannedSource {
    /// The base for a further scan. `entries` are those of its layers.
    pub(super) fn survey_base(&self, entries: MergedEntries) -> SurveyBase {
        SurveyBase { entries, gone: self.gone.clone(), compare: self.compare, completes_forms: self.completes_forms }
    }
}

/// The layers that a source is usually compared with. A resumed checkpoint adds those that it has stored so far.
fn base_of(zone: &Zone, source: SourceId, request: &PackOptions, resumed: Option<CheckpointId>) -> Vec<LayerId> {
    if let Some(checkpoint) = resumed.and_then(|id| zone.state().checkpoints.get(&id)) {
        let task = checkpoint.tasks.iter().find(|task| task.source == source);
        return task.map(|task| task.layers.clone()).unwrap_or_default();
    }
    zone.state().base_chain(source, request.kind)
}

struct ChosenBase {
    base: Vec<LayerId>,
    compare: CompareMode,
    /// Numbers of the sectors whose content is read again.
    gone: Arc<BTreeSet<u32>>,
    reach: BaseReach,
    /// Explain to the user why more is stored than usual.
    notes: Vec<&'static str>,
}

/// Begins with the usual base, and drops as much of it as is unusable.
fn choose_base(
    zone: &Zone,
    opener: &SectorOpener,
    source: &Source,
    request: &PackOptions,
    resumed: Option<CheckpointId>,
    reachable_base: &mut ReachableBase,
) -> ChosenBase {
    let state = zone.state();
    let is_full = request.kind == CheckpointKind::Full;
    let mut base = base_of(zone, source.id, request, resumed);
    let mut compare = if is_full && resumed.is_none() { CompareMode::All } else { CompareMode::Changes };
    let is_dumped = source.is_dumped() && !source.continuous;
    if source.is_database() && source.continuous {
        // A log continues from the last finished backup, not from an older or interrupted one.
        let kind = if is_full { CheckpointKind::Full } else { CheckpointKind::Incremental };
        let last = state.base_chain(source.id, kind);
        if last != base {
            base = last;
            compare = CompareMode::WholeCatalog;
        }
    }
    let mut reach = reachable_base.decide(state, source.id, &base);
    if reach.moves {
        if let Some(older) = reach.older.take() {
            base = older;
        }
        // The checkpoint's chain is the usual one until a full catalog replaces it.
        compare = CompareMode::WholeCatalog;
    }
    // A write-only backup is no base without a local catalog, so this one starts from nothing.
    let is_closed = !zone.catalogs(opener).are_open(&base);
    if is_closed {
        base = Vec::new();
        compare = CompareMode::All;
    }
    // An earlier release wrote a part that it cannot read itself. The new catalog does without it.
    let parts = base.iter().filter_map(|id| state.layers.get(id)).flat_map(|layer| &layer.parts);
    let longest_part = parts.map(|part| part.length).max().unwrap_or(0);
    let is_too_long = longest_part > CATALOG_PART_MAX;
    if is_too_long {
        base = Vec::new();
        compare = CompareMode::All;
    } else if longest_part > CATALOG_PART_WRITTEN_MAX && compare == CompareMode::Changes {
        compare = CompareMode::WholeCatalog;
    }
    // The content of these sectors is read again, and no later backup builds on them.
    let mut unfit = state.gone_under(&base);
    let is_damaged = !unfit.is_empty();
    if reach.moves {
        unfit.extend(reach.far.iter());
    }
    let on_other_targets = state.of_other_choice(source);
    let is_mixed =
        !on_other_targets.is_empty() && !is_dumped && !state.needed_by(&base).0.is_disjoint(&on_other_targets);
    if is_mixed {
        unfit.extend(on_other_targets);
    }
    if zone.is_offline() {
        // An older base may have sectors that the zone deletes meanwhile.
        unfit.extend(&zoneward_model::planning::offline_backup::unheld(state) & &state.needed_by(&base).0);
    }
    let gone = Arc::new(unfit.iter().map(|sector| zone.table().number(*sector)).collect());
    if compare != CompareMode::All && !unfit.is_empty() {
        if zone.catalogs(opener).are_readable(&base, &unfit) {
            compare = CompareMode::WholeCatalog;
        } else {
            base = Vec::new();
            compare = CompareMode::All;
        }
    }
    if is_dumped {
        // A dump is rewritten each time. A reachable base stays, so that the chunk index learns its chunks.
        if !reach.moves {
            base = Vec::new();
        }
        compare = CompareMode::All;
    }
    let mut notes = Vec::new();
    for (applies, note) in
        [(is_too_long, TOO_LONG), (is_closed, NO_BASE), (is_damaged, READ_AGAIN), (is_mixed, OWN_SECTORS)]
    {
        if applies {
            notes.push(note);
        }
    }
    ChosenBase { base, compare, gone, reach, notes }
}

/// Gives a source its newest backup, if the base lacks that. A full backup must continue even if that catalog is
/// unreadable.
fn recall_newest(zone: &Zone, source: SourceId, base: &[LayerId], ready: &mut ReadySource) {
    let newest = zone.state().base_chain(source, CheckpointKind::Incremental);
    let opener = zone.opener();
    let catalogs = zone.catalogs(&opener);
    if !base.starts_with(&newest)
        && catalogs.are_open(&newest)
        && let Ok(entries) = catalogs.entries(&newest)
    {
        ready.recall_newest(entries);
    }
}

/// Makes a source ready and compares it with its base. Changes nothing in the zone.
pub(crate) fn plan_source(
    zone: &Zone,
    source: Source,
    request: &PackOptions,
    resumed: Option<CheckpointId>,
    reachable_base: &mut ReachableBase,
    stop: &Arc<AtomicBool>,
    tell: &mut dyn FnMut(PackEvent<'_>),
) -> Result<PlannedSource, ZoneError> {
    let begun_ms = now_ms();
    let path = source_path(&source);
    let admitted = zoneward_sources::admit(ReadingDevice::of(zone), &source)?;
    if !request.dry_run && lacks_target(zone, &source) {
        return Err(ZoneError::ChosenAway { path, targets: zone.state().target_names(&source.targets).join(", ") });
    }
    tell(PackEvent::Scanning(&path));
    let opener = zone.opener();
    let ChosenBase { base, mut compare, gone, reach, notes } =
        choose_base(zone, &opener, &source, request, resumed, reachable_base);
    // A catalog that cannot be read stops its source alone.
    let of_base = |e: ZoneError| match e {
        ZoneError::Catalogs(_) => ZoneError::NoBase { path: path.clone(), source: Box::new(e) },
        e => e,
    };
    if !request.dry_run {
        // The survey reports a part that cannot be fetched.
        dropped("save the catalog of a base backup", zone.catalogs(&opener).keep(&base));
    }
    let entries = zone.catalogs(&opener).entries(&base).map_err(|e| of_base(e.into()))?;
    let purpose = if request.dry_run { PassPurpose::DryRun } else { PassPurpose::Backup };
    let pass = Pass { zone, purpose, allow_empty: request.allow_empty, stop, followed: &request.followed };
    let mut round = match resumed {
        Some(checkpoint) => WatchRound::begin(pass, &source, checkpoint)?,
        None => None,
    };
    let mut ready = zoneward_sources::prepare(pass, &admitted)?;
    for note in notes {
        ready.note(&(*note).into());
    }
    if let Some(note) = &reach.note {
        ready.note(note);
    }
    if source.is_remote() {
        recall_newest(zone, source.id, &base, &mut ready);
    }
    check_arrival(pass, &source, &base, &mut ready, request.threads)?;
    let completes_forms = ransomware::has_files(&source) && ransomware::form_use(zone.state()) == ProfileMode::Complete;
    let stored = SurveyBase { entries, gone: Arc::clone(&gone), compare, completes_forms };
    let needs_compaction = compaction::is_due(zone.state(), &base);
    let survey = match round.as_mut().zip(FolderTree::of_ready(&mut ready)) {
        // Only a scan tells which sectors are still in use.
        Some((round, tree)) => round.survey(zone, tree, &base, stored, needs_compaction, request.threads),
        None => ready.survey(stored, request.threads, stop),
    };
    let survey = Survey { facts: ready.facts(), ..survey.map_err(of_base)? };
    zoneward_sources::check_scan(pass, &source, &survey)?;
    let mut merge = None;
    if compare == CompareMode::Changes && needs_compaction && survey.any_change {
        merge = LayerMerge::plan(zone, &base, &survey.relies_on);
        if merge.is_none() {
            compare = CompareMode::WholeCatalog;
        }
    }
    tell(PackEvent::Scanned(&path, &survey.scanned.counts));
    let group = SectorGroup::of(zone.state(), &source);
    let files_before = files_of(zone.state(), source.id);
    Ok(PlannedSource {
        begun_ms,
        source,
        ready,
        survey,
        base,
        gone,
        reach,
        compare,
        completes_forms,
        merge,
        group,
        files_before,
        round,
        rest: Arc::default(),
    })
}

/// A full or differential backup is not compared with the newest one. On a new node, a further scan does that.
fn check_arrival(
    pass: Pass<'_>,
    source: &Source,
    base: &[LayerId],
    ready: &mut ReadySource,
    threads: usize,
) -> Result<(), ZoneError> {
    let zone = pass.zone;
    if pass.allow_empty || !zoneward_sources::sanity::may_be_older_copy(zone, source) {
        return Ok(());
    }
    let newest = zone.state().base_chain(source.id, CheckpointKind::Incremental);
    let opener = zone.opener();
    let catalogs = zone.catalogs(&opener);
    if base.starts_with(&newest) || !catalogs.are_open(&newest) {
        return Ok(());
    }
    let surveyed = catalogs.entries(&newest).map_err(ZoneError::from).and_then(|entries| {
        ready.survey(SurveyBase::for_comparison(entries, CompareMode::Changes), threads, pass.stop)
    });
    match surveyed {
        Ok(survey) => zoneward_sources::check_scan(pass, source, &survey),
        // These files may be the last ones that are left, so they are stored.
        Err(ZoneError::Catalogs(_)) => {
            ready.note(&NOT_COMPARED.into());
            Ok(())
        }
        Err(e) => Err(e),
    }
}

/// Compares a source with what its first pass has stored in a checkpoint.
pub(super) fn plan_second_pass(
    zone: &Zone,
    mut first: PlannedSource,
    request: &PackOptions,
    checkpoint: CheckpointId,
    stop: &Arc<AtomicBool>,
) -> Result<PlannedSource, ZoneError> {
    let base = base_of(zone, first.source.id, request, Some(checkpoint));
    let opener = zone.opener();
    let compare = CompareMode::Changes;
    let entries = zone.catalogs(&opener).entries(&base)?;
    let begun_ms = now_ms();
    let stored = SurveyBase { compare, ..first.survey_base(entries) };
    let mut survey = first.ready.survey(stored, request.threads, stop)?;
    survey.scanned.counts.dropped = first.survey.scanned.counts.dropped;
    // The index knows the chunks of the base by now.
    first.reach.moves = false;
    Ok(PlannedSource { begun_ms, survey, base, compare, ..first })
}
