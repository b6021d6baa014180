//! The one executor of planned work, so that a backup behaves the same with and without a daemon.
//!
//! A daemon's actors take one kind of work each, for as long as they run. Without a daemon, a command takes all kinds
//! in turn until nothing is left ([`foreground`]). Both claim the work with [`under_lease`] and do it with [`run_one`].
//!
//! Any step may be interrupted and then repeated by another node, so each must be idempotent. A removal of copies first
//! checks the target's head, so that an outdated state directory deletes none.

pub mod checkpoint;
mod copy_yield;
pub mod foreground;
pub mod offline_backup;
pub mod synthetic;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tracing::debug;
use zoneward_base::message::Text;
use zoneward_model::RefusalCode;
use zoneward_model::commands::Command;
use zoneward_model::planning::plan::{TargetCapacities, Work};
use zoneward_sectors::ids::{CheckpointId, NodeId, SectorId, TargetId};
use zoneward_sectors::pack::PackProgress;
use zoneward_targets::TargetError;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::failure_log::whole;
use zoneward_zone::util::log::millis;

use crate::copies::copy_sector::{CopyProgress, UnfinishedCopyPolicy, copy_sector};
use crate::copies::removal;
use crate::copies::target_capacity::target_error;
use crate::heads::freshness::{TargetHeads, verify_head};
use crate::heads::system;
use crate::health::audit::{AuditBatch, audit};
use crate::packing::plan_source::SurveyedSources;
use crate::packing::{PackEvent, PackOutcome, pack_sources};
use crate::repack::rewrite::{self, RewriteReport};
use crate::repack::{awaited_copies, plan, readers};

/// The timeout for reading the targets' heads in a daemon's backup. One that hangs must not block the others.
const HEADS_WAIT: Duration = Duration::from_secs(10);

pub trait NodeSupport {
    /// Whether one of these nodes responds now.
    fn answers(&self, nodes: &[NodeId]) -> bool;
    /// Whether any node reads stored data by an older state. This queries them.
    fn has_readers(&self) -> bool;
    /// Notes that a target did not respond.
    fn doubt(&self, target: TargetId);
    /// The zone's time, by which the work was chosen.
    fn now_ms(&self) -> u64;
    /// Fetches a sector from the one node that can read it.
    fn stage(&self, zone: &mut Zone, sector: SectorId) -> Result<(), ZoneError>;
}

pub struct StepContext<'a> {
    pub threads: usize,
    pub pack: &'a Arc<PackProgress>,
    pub copy: &'a CopyProgress,
    pub tell: &'a mut dyn FnMut(PackEvent<'_>),
    pub surveyed: SurveyedSources,
    pub unfinished: UnfinishedCopyPolicy,
    /// The limits of targets with which the work was planned.
    pub takes: &'a TargetCapacities,
    pub daemon: Option<&'a dyn NodeSupport>,
}

/// The figures of a step. Those of other kinds of work are zero.
#[derive(Debug, Default)]
pub struct StepFigures {
    pub packed: PackOutcome,
    pub rewritten: RewriteReport,
    pub copied_bytes: u64,
    pub heads_published: u64,
    pub warnings: Vec<Text>,
}

/// Claims work, runs `step` with the lease's epoch, and ends the lease. `None`: another node has the work, or it is
/// done.
pub fn under_lease<T>(
    zone: &mut Zone,
    incarnation: u64,
    work: &[Work],
    step: impl FnOnce(&mut Zone, u64) -> Result<T, ZoneError>,
) -> Result<Option<T>, ZoneError> {
    match zone.propose(Command::Claim { incarnation, work: work.to_vec() }) {
        Err(e) if matches!(e.refusal(), Some(RefusalCode::Held | RefusalCode::State)) => return Ok(None),
        claimed => claimed?,
    }
    let lease = zone.state().leases.values().find(|l| l.node == zone.node() && l.work == work);
    let Some(epoch) = lease.map(|l| l.epoch) else { return Ok(None) };
    let kind = work.first().map(Work::kind);
    let begun = Instant::now();
    debug!(lease = epoch, work = kind, things = work.len(), "step begun");
    let done = zone.under(epoch, |zone| step(zone, epoch));
    debug!(
        lease = epoch,
        work = kind,
        ms = millis(begun.elapsed()),
        error = done.as_ref().err().map(|e| whole(e).to_string()),
        "step ended"
    );
    // The lease also ends after a failure, so that the next holder gets the rest. The step's own error comes first.
    match zone.propose(Command::EndLease { epoch }) {
        Err(e) if !e.is_refusal() => Err(done.err().unwrap_or(e)),
        _ => done.map(Some),
    }
}

/// Does work that was claimed together. All of it is of one kind.
pub fn run_one(zone: &mut Zone, work: &[Work], cx: StepContext<'_>) -> Result<StepFigures, ZoneError> {
    zone.stoppable(cx.copy.stop.clone(), |zone| dispatch(zone, work, cx))
}

fn dispatch(zone: &mut Zone, work: &[Work], cx: StepContext<'_>) -> Result<StepFigures, ZoneError> {
    let mut done = StepFigures::default();
    let Some(first) = work.first() else { return Ok(done) };
    match *first {
        Work::Pack { checkpoint, .. } => return pack(zone, checkpoint, work, cx),
        Work::Copy { sector, target } => {
            let name = zone.state().targets.get(&target).map_or("", |t| &t.name);
            (cx.tell)(PackEvent::Doing(t!("sector {:.8} to {name}", sector.to_string())));
            let copied = copy_sector(zone, sector, target, cx.threads, cx.copy, cx.unfinished);
            if let Err(e) = &copied {
                awaited_copies::give_up_if_refused(zone, sector, target, e);
            }
            done.copied_bytes = copied?;
        }
        Work::Stage { sector } => {
            let no_links = || ZoneError::Sector(t!("only the daemon can fetch sector {sector} from another node"));
            cx.daemon.ok_or_else(no_links)?.stage(zone, sector)?;
        }
        Work::Audit { target, .. } => {
            let now_ms = match cx.daemon {
                Some(daemon) => daemon.now_ms(),
                None => zone.state().last_time_ms,
            };
            if let Some(batch) = AuditBatch::claimed(zone.state(), target, work, now_ms) {
                let doubt = |target: TargetId| {
                    if let Some(daemon) = cx.daemon {
                        daemon.doubt(target);
                    }
                };
                audit(zone, &batch, &mut |label| (cx.tell)(PackEvent::Doing(label)), cx.copy, &doubt)?;
            }
        }
        Work::WriteSystem { checkpoint } => system::write_system(zone, checkpoint)?,
        Work::Publish { target } => {
            let publication = system::publish(zone, target, cx.takes)?;
            done.heads_published = u64::from(publication.is_written);
            done.warnings.extend(publication.warning);
        }
        Work::RemoveCopy { .. } => done.warnings = remove_copies(zone, work, &cx)?,
        // These are single commands of the leader. The zone grants no lease for them.
        Work::ResumeCheckpoint { .. } | Work::StoreCheckpoint { .. } | Work::FinishCheckpoint { .. } => {}
    }
    Ok(done)
}

/// Deletes the copies that `work` names, except those that a reader with an older state may still need. Returns the
/// warnings about targets that were rolled back.
fn remove_copies(zone: &mut Zone, work: &[Work], cx: &StepContext<'_>) -> Result<Vec<Text>, ZoneError> {
    let may_be_read = work.iter().any(|removal| readers::waits_for_them(zone.state(), removal));
    let ask_for_readers = || match cx.daemon {
        Some(daemon) => daemon.has_readers(),
        None => readers::any(&zone.home),
    };
    let has_readers = may_be_read && ask_for_readers();
    let mut by_target = BTreeMap::<TargetId, Vec<_>>::new();
    for removal in work {
        if has_readers && readers::waits_for_them(zone.state(), removal) {
            continue;
        }
        let Work::RemoveCopy { target, copy } = *removal else { continue };
        by_target.entry(target).or_default().push(copy);
    }
    let mut warnings = Vec::new();
    for (target, copies) in by_target {
        let check = verify_head(zone, target)?;
        warnings.extend(check.warning);
        // The head that the target really shows may need these copies. The next plan decides that.
        if !check.is_corrected {
            removal::remove(zone, target, &copies, &cx.copy.stop)?;
        }
    }
    Ok(warnings)
}

fn pack(
    zone: &mut Zone,
    checkpoint: CheckpointId,
    work: &[Work],
    cx: StepContext<'_>,
) -> Result<StepFigures, ZoneError> {
    let source = |w: &Work| if let Work::Pack { source, .. } = w { Some(*source) } else { None };
    let sources: Vec<_> = work.iter().filter_map(source).collect();
    let is_synthetic = zone.state().checkpoints.get(&checkpoint).is_some_and(|c| c.rewrite.is_some());
    if is_synthetic {
        let rewritten = rewrite::or_give_up(zone, checkpoint, &sources, cx.threads, cx.pack)?;
        return Ok(StepFigures { rewritten, ..StepFigures::default() });
    }
    if !zone.is_offline() && zone.state().pruning().is_none() {
        // A prune may have been abandoned, or finished by another node.
        plan::discard(&zone.home);
    }
    // Without a daemon, this was done before the survey.
    if let Some(daemon) = cx.daemon {
        let heads = TargetHeads::read_within(zone, HEADS_WAIT);
        for id in zone.targets().keys() {
            if !heads.has_answered(*id) {
                daemon.doubt(*id);
            }
        }
        // A daemon reports rollbacks from the state, as problems.
        heads.correct_records(zone)?;
    }
    let answers = |nodes: &[NodeId]| cx.daemon.is_some_and(|daemon| daemon.answers(nodes));
    let packed = pack_sources(zone, checkpoint, &sources, cx.surveyed, cx.threads, cx.pack, &answers, cx.tell)?;
    Ok(StepFigures { packed, ..StepFigures::default() })
}

/// Packs again each time that a target learns a smaller limit for its files. Sealed sectors stay, and the rest goes
/// into shorter ones.
pub fn until_it_fits<T>(mut pack: impl FnMut() -> Result<T, ZoneError>) -> Result<T, ZoneError> {
    let mut least = u8::MAX;
    loop {
        let done = pack();
        match done.as_ref().err().and_then(target_error) {
            Some(TargetError::FilesEnd { class_log2, .. }) if *class_log2 < least => least = *class_log2,
            _ => return done,
        }
    }
}
