//! A whole backup in one command, where no daemon's leader opens and closes the checkpoint.
//!
//! A backup checks the targets' heads, cleans up after an interrupted run, and surveys its sources. Then it opens a
//! checkpoint or resumes the interrupted one, has the executor pack it, and stores it. Copies, heads and retention
//! follow.
//!
//! The order matters. An outdated state directory is refused before anything on a target is deleted. The survey comes
//! before the checkpoint is opened, so that a backup whose sources are all refused leaves none behind.

use std::sync::Arc;

use zoneward_model::commands::Command;
use zoneward_model::planning::backup_queue::{self, NodeReadiness};
use zoneward_model::planning::plan::Work;
use zoneward_model::records::{Checkpoint, CheckpointKind, State, TaskState, TaskStats};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{CheckpointId, NodeId, SourceId};
use zoneward_sectors::pack::PackProgress;
use zoneward_sources::{Cleaning, CleaningDepth, ReadingDevice, clean_up};
use zoneward_zone::Zone;
use zoneward_zone::cache::{self, TrimEffort};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::dropped;
use zoneward_zone::util::parallel;

use super::foreground::{self, CopyScope, SettleReport, UnfinishedSectors};
use super::until_it_fits;
use crate::heads::freshness::TargetHeads;
use crate::heads::offline_import;
use crate::journal::survey;
use crate::packing::plan_source::{PackOptions, SurveyedSources, plan_source};
use crate::packing::reachable_base::ReachableBase;
use crate::packing::source_report::unpacked;
use crate::packing::{PackEvent, PackOutcome, SourceReport};
use crate::repack::plan::unfinished;
use crate::retention;

#[derive(Clone, Debug)]
pub struct BackupRequest {
    /// The sources, which the zone knows already.
    pub sources: Vec<SourceId>,
    pub kind: CheckpointKind,
    pub dry_run: bool,
    pub allow_empty: bool,
    /// This state directory is the right one, though a target shows that the zone continued without it.
    pub allow_older_home: bool,
    pub threads: usize,
}

#[derive(Debug, Default)]
pub struct BackupReport {
    /// `None` for a dry run.
    pub checkpoint: Option<CheckpointId>,
    pub seq: u64,
    pub resumed: bool,
    pub sources: Vec<SourceReport>,
    /// The figures of the parts that this run has stored before.
    pub parts: Vec<(SourceId, TaskStats)>,
    /// Sources that were not backed up, and why: they keep what the last checkpoint holds of them.
    pub refused: Vec<ZoneError>,
    pub sectors: u64,
    pub stored_bytes: u64,
    pub settled: SettleReport,
    pub retention: retention::AppliedRetention,
}

impl BackupReport {
    /// Adds the next checkpoint of the same run.
    fn add(&mut self, next: Self) {
        let is_read_again = |old: &mut SourceReport| next.sources.iter().any(|new| new.source == old.source);
        self.parts.extend(self.sources.extract_if(.., is_read_again).map(|old| (old.source, old.stats())));
        self.checkpoint = next.checkpoint;
        self.seq = next.seq;
        self.resumed |= next.resumed;
        self.sources.extend(next.sources);
        self.refused.extend(next.refused);
        self.sectors += next.sectors;
        self.stored_bytes += next.stored_bytes;
        self.retention.forgotten += next.retention.forgotten;
        self.retention.forgotten_versions += next.retention.forgotten_versions;
        self.settled.add(next.settled);
    }
}

/// Runs a backup, or continues the same one if it was interrupted. A long one takes several checkpoints.
pub fn backup(
    zone: &mut Zone,
    request: &BackupRequest,
    progress: &Arc<PackProgress>,
    tell: &mut dyn FnMut(PackEvent<'_>),
) -> Result<BackupReport, ZoneError> {
    if !request.dry_run {
        for e in clean_up(Cleaning::of(ReadingDevice::of(zone), CleaningDepth::Servers)) {
            // The backup of that source reports the failure.
            dropped::<(), _>("clean up", Err(e));
        }
    }
    let mut report = BackupReport::default();
    if let Some(sources) = cut_part(zone, request) {
        let cut = BackupRequest { sources, ..*request };
        match until_it_fits(|| backup_once(zone, &cut, CopyScope::OfSystemData, progress, tell)) {
            // The backup of all sources meets the same problem, and reports it.
            Err(e) if e.is_about_the_source() => {}
            made => report.add(BackupReport { refused: Vec::new(), ..made? }),
        }
    }
    let mut made = until_it_fits(|| backup_once(zone, request, CopyScope::All, progress, tell))?;
    loop {
        let sources = Vec::from_iter(made.sources.iter().filter(|r| r.rest.is_some()).map(|r| r.source));
        report.add(made);
        if sources.is_empty() {
            return Ok(report);
        }
        fsx::point("next-part:before");
        let next = BackupRequest { sources, kind: CheckpointKind::Incremental, allow_empty: false, ..*request };
        made = match until_it_fits(|| backup_once(zone, &next, CopyScope::All, progress, tell)) {
            Err(e) if e.is_about_the_source() => {
                report.refused.push(e);
                report.settled.add(foreground::settle(zone, request.threads, progress)?);
                return Ok(report);
            }
            made => made?,
        };
    }
}

/// The sources of an interrupted part of a long backup, if the request has them and more. That part is finished first,
/// because a backup of other sources would abandon it.
fn cut_part(zone: &Zone, request: &BackupRequest) -> Option<Vec<SourceId>> {
    if request.dry_run || request.kind != CheckpointKind::Incremental || zone.is_offline() {
        return None;
    }
    let state = zone.state();
    let is_requested_part = |id: &SourceId| request.sources.contains(id) && state.rest_of(*id).is_some();
    for checkpoint in state.running_on(zone.node()) {
        let sources = Vec::from_iter(checkpoint.reads());
        let has_fewer_sources = !sources.is_empty() && sources.len() < request.sources.len();
        if has_fewer_sources && sources.iter().all(is_requested_part) {
            return Some(sources);
        }
    }
    None
}

fn backup_once(
    zone: &mut Zone,
    request: &BackupRequest,
    mut copies: CopyScope,
    progress: &Arc<PackProgress>,
    tell: &mut dyn FnMut(PackEvent<'_>),
) -> Result<BackupReport, ZoneError> {
    let list_leftovers = || {
        if request.dry_run {
            return None;
        }
        let (leftovers, ()) = parallel::both(|| UnfinishedSectors::list(zone), || ask_ahead(zone));
        Some(leftovers)
    };
    let (heads, leftovers) = parallel::both(|| TargetHeads::read(zone), list_leftovers);
    // An offline backup writes no head, and the zone may well have advanced.
    if !zone.is_offline() {
        heads.refuse_older_home(zone, request.allow_older_home)?;
    }
    let mut warnings = Vec::new();
    let mut resumed = None;
    // A dry run has no list of leftovers, and changes nothing.
    if let Some(leftovers) = leftovers {
        warnings = heads.correct_records(zone)?;
        leftovers.tidy(zone)?;
        if !zone.is_offline() {
            foreground::advance_trusted_time(zone)?;
            foreground::renew_secret(zone)?;
            offline_import::without_daemon(zone)?;
        }
        resumed = resumable(zone, request)?;
        cache::trim(zone, TrimEffort::IfDue);
    }
    let (mut surveyed, mut refused) = survey_all(zone, request, resumed, progress, tell)?;
    let sources: Vec<SourceId> = request.sources.iter().copied().filter(|id| surveyed.contains_key(id)).collect();
    if request.dry_run {
        let sources = unpacked(sources.iter().filter_map(|id| surveyed.remove(id)?.ok()).collect());
        return Ok(BackupReport { sources, refused, ..BackupReport::default() });
    }
    let checkpoint = resumed.unwrap_or_else(CheckpointId::random);
    let work: Vec<Work> = sources.iter().map(|source| Work::Pack { checkpoint, source: *source }).collect();
    if resumed.is_none() {
        let checkpoint_kind = request.kind;
        let allow_empty = request.allow_empty;
        fsx::point("open-checkpoint:before");
        zone.propose(Command::OpenCheckpoint { checkpoint, checkpoint_kind, sources, allow_empty })?;
        fsx::point("open-checkpoint:after");
    }
    let done = foreground::run(zone, &work, surveyed, request.threads, progress, tell)?;
    // Work that could not be claimed is still open, so the zone refuses to store the checkpoint.
    let PackOutcome { sources, refused: more, sectors, stored_bytes } = done.unwrap_or_default().packed;
    refused.extend(more);
    tell(PackEvent::Finishing);
    fsx::point("store-checkpoint:before");
    zone.propose(Command::StoreCheckpoint { checkpoint })?;
    fsx::point("store-checkpoint:after");
    for rest in sources.iter().filter_map(|r| r.rest) {
        copies = CopyScope::OfSystemData;
        tell(PackEvent::PartStored { rest_bytes: rest.bytes });
    }
    let mut settled = foreground::settle_with(zone, warnings, copies, request.threads, progress)?;
    settled.failed.extend(foreground::needed_targets(zone.state(), &[checkpoint], &zone.absent()));
    if !zone.is_offline() && zone.state().waiting_journals().next().is_some() {
        survey::record_all(zone)?;
    }
    let retention = zone.chore(retention::apply)?;
    cache::trim(zone, TrimEffort::IfDue);
    let seq = seq_of(zone, checkpoint);
    let checkpoint = Some(checkpoint);
    let resumed = resumed.is_some();
    Ok(BackupReport {
        checkpoint,
        seq,
        resumed,
        sources,
        parts: Vec::new(),
        refused,
        sectors,
        stored_bytes,
        settled,
        retention,
    })
}

/// Warms the targets' caches with the answers that the first write needs. After a failure, they ask again then.
fn ask_ahead(zone: &Zone) {
    parallel::each(zone.targets().values(), |target| (target.capabilities(), target.versioning().protection().is_ok()));
}

/// Surveys the sources before a checkpoint is opened: a backup of which all are refused changes nothing. Returns the
/// sources of the checkpoint, and the reasons of those that stay out of it.
fn survey_all(
    zone: &Zone,
    request: &BackupRequest,
    resumed: Option<CheckpointId>,
    progress: &PackProgress,
    tell: &mut dyn FnMut(PackEvent<'_>),
) -> Result<(SurveyedSources, Vec<ZoneError>), ZoneError> {
    let BackupRequest { kind, dry_run, allow_empty, threads, .. } = *request;
    let options = PackOptions { kind, dry_run, allow_empty, threads, followed: Default::default() };
    let mut surveyed = SurveyedSources::new();
    let mut refused = Vec::new();
    let mut reachable_base = ReachableBase::of(zone, &|_| false);
    for source in request.sources.iter().filter_map(|id| zone.state().sources.get(id)) {
        match plan_source(zone, source.clone(), &options, resumed, &mut reachable_base, &progress.stop, tell) {
            // One source with a problem must not stop the others.
            Err(e) if e.is_about_the_source() => refused.push((source.id, e)),
            Err(e) => return Err(e),
            Ok(planned) => {
                surveyed.insert(source.id, Ok(planned));
            }
        }
    }
    if surveyed.is_empty()
        && let Some((_, e)) = refused.pop()
    {
        return Err(e);
    }
    // A resumed checkpoint has a task for each of them already, which the packing step must close. A new one gets a
    // task for each that was stored before, so that its refusal is recorded and `status` reports it.
    let was_stored = |id: &SourceId| !dry_run && zone.state().layers.values().any(|layer| layer.source == *id);
    for (id, e) in refused.extract_if(.., |(id, _)| resumed.is_some() || was_stored(id)) {
        surveyed.insert(id, Err(e));
    }
    Ok((surveyed, refused.into_iter().map(|(_, e)| e).collect()))
}

/// Resumes an interrupted checkpoint that matches the request. Any other one that blocks this node is abandoned.
fn resumable(zone: &mut Zone, request: &BackupRequest) -> Result<Option<CheckpointId>, ZoneError> {
    defer_others(zone)?;
    if let Some(command) = zone.state().separation() {
        zone.propose(command)?;
    }
    let state = zone.state();
    let mut in_the_way = Vec::new();
    for checkpoint in state.running_on(zone.node()) {
        let may_stay = !zone.is_offline() && can_run_beside(state, checkpoint, request);
        if !may_stay {
            in_the_way.push((checkpoint.id, is_same_backup(checkpoint, request)));
        }
    }
    let mut found = None;
    for (checkpoint, is_same) in in_the_way {
        if is_same && found.is_none() {
            zone.propose(Command::ResumeCheckpoint { checkpoint })?;
            found = Some(checkpoint);
        } else {
            zone.propose(Command::AbandonCheckpoint { checkpoint })?;
        }
        foreground::tidy(zone)?;
    }
    Ok(found)
}

/// An unfinished prune blocks nothing. A minor backup does not block other, important sources.
fn can_run_beside(state: &State, interrupted: &Checkpoint, request: &BackupRequest) -> bool {
    if let Some(prune) = unfinished(state)
        && prune.id == interrupted.id
    {
        return true;
    }
    let shares_a_source = interrupted.reads().any(|id| request.sources.contains(&id));
    !shares_a_source && state.overtakes(&request.sources, interrupted)
}

/// Whether an interrupted checkpoint is of the requested kind, and reads exactly the requested sources.
fn is_same_backup(interrupted: &Checkpoint, request: &BackupRequest) -> bool {
    let tasks = interrupted.tasks.iter().filter(|task| task.state != TaskState::Carried);
    let mut read: Vec<SourceId> = tasks.map(|task| task.source).collect();
    let mut requested = request.sources.clone();
    read.sort();
    requested.sort();
    interrupted.kind == request.kind && interrupted.rewrite.is_none() && read == requested
}

/// Other nodes read their part of an interrupted checkpoint when daemons run again.
fn defer_others(zone: &mut Zone) -> Result<(), ZoneError> {
    let state = zone.state();
    let me = zone.node();
    let alone = |id: NodeId| if id == me { NodeReadiness::Able } else { NodeReadiness::Unasked };
    let commands: Vec<_> =
        state.running_on(me).flat_map(|c| backup_queue::let_go_of_others(state, c, me, &alone)).collect();
    for command in commands {
        zone.propose(command)?;
    }
    Ok(())
}

pub(super) fn seq_of(zone: &Zone, checkpoint: CheckpointId) -> u64 {
    zone.state().checkpoints.get(&checkpoint).map_or(0, |c| c.seq)
}
