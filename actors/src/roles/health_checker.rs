//! Stored copies rot or vanish without notice. The health checker finds that out while another copy is still there.
//!
//! Under a lease it audits the bytes of copies, by [`zoneward_backup::health::audit`]. Without a lease it examines
//! copies that readers found damaged, and on the leader it compares each target's listing with the state. It also
//! measures unsaved changes (`backlog`) and begins automatic prunes (`pruning`). Lost and damaged copies are only
//! marked here: the rebuilder replaces them.

pub mod backlog;
pub(crate) mod pruning;

use std::sync::Arc;
use std::time::Duration;

use tracing::debug;
use zoneward_backup::copies::bucket_locks::ProtectionRound;
use zoneward_backup::copies::listing;
use zoneward_backup::health::parity_repair;
use zoneward_model::commands::Command;
use zoneward_model::limits;
use zoneward_model::planning::choose::WorkKind;
use zoneward_model::planning::plan::Work;
use zoneward_model::records::State;
use zoneward_sectors::ids::{CopyId, SourceId, TargetId};
use zoneward_targets::{ParityWork, Target};
use zoneward_zone::Authority;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::storage::copy_reader::Targets;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::failure_log::{self, whole};
use zoneward_zone::util::log;

use super::scheduler::try_propose;
use super::{ActorRole, ChosenWork};
use crate::claim;
use crate::node::RunningNode;

pub(super) const ROLE: ActorRole = ActorRole { name: "health-checker", width: 1, choose, run };

/// The pause after a check of a target that failed.
const CHECK_SOON: Duration = Duration::from_secs(3600);
/// A listing renews the verification date of at most this many copies. Each is a record that every node rewrites.
const RENEWED_MAX: usize = 256;

fn choose(state: &State, node: &Arc<RunningNode>, busy: &[TargetId]) -> ChosenWork {
    if pruning::is_due(state, node) || check_is_due(state, node) {
        return Some(Vec::new());
    }
    node.memory.audit_scan.find(state, || claim::choose(WorkKind::Audit, state, node, busy, |_| true))
}

fn run(node: &Arc<RunningNode>, work: Vec<Work>) -> Result<bool, ZoneError> {
    if !work.is_empty() {
        return claim::run(node, &work);
    }
    if !pruning::step(node)? {
        check(node)?;
    }
    Ok(true)
}

/// True if [`check`] has something to do.
fn check_is_due(state: &State, node: &Arc<RunningNode>) -> bool {
    has_suspects(node)
        || !repaired_locally(state, node).is_empty()
        || !copies_are_due(state, node).is_empty()
        || waiting_source(state, node).is_some()
}

fn repaired_locally(state: &State, node: &RunningNode) -> Vec<TargetId> {
    parity_repair::due(state).into_iter().filter(|id| node.reaches(*id) && !node.is_restrained()).collect()
}

/// True if readers on this node have found damaged copies, and the gate lets it examine them.
fn has_suspects(node: &RunningNode) -> bool {
    let Some(parts) = &node.parts else { return false };
    !parts.suspects.is_empty() && !node.is_restrained()
}

/// The targets whose listing is due. Only the leader lists targets.
fn copies_are_due(state: &State, node: &Arc<RunningNode>) -> Targets {
    if !node.cluster.leads() || state.copies.is_empty() {
        return Targets::new();
    }
    node.check_due()
}

/// The next source whose backlog this node should measure.
fn waiting_source(state: &State, node: &Arc<RunningNode>) -> Option<SourceId> {
    let leads = node.cluster.leads();
    if node.parts.is_none() || node.is_restrained() {
        return None;
    }
    let now_ms = node.cluster.time().now_ms;
    node.memory.backlog_scan.find(state, || backlog::next(state, node.id(), leads, &node.backlog(), now_ms))
}

/// Does all the checks that are due and need no lease.
fn check(node: &Arc<RunningNode>) -> Result<(), ZoneError> {
    if has_suspects(node) {
        let mut zone = node.zone(None)?;
        let suspects = zone.suspects().clone();
        node.gated(|stop| zoneward_backup::health::suspects::examine(&mut zone, &suspects, stop))??;
    }
    let state = node.view();
    let repaired = repaired_locally(&state, node);
    if !repaired.is_empty() {
        parity_repair::tend(&node.available_zone(None)?, ParityWork::Rewrite, |id| repaired.contains(&id));
    }
    if let Some(source) = waiting_source(&state, node) {
        measure_backlog(node, source)?;
    }
    check_targets(node, &state)
}

fn measure_backlog(node: &Arc<RunningNode>, source: SourceId) -> Result<(), ZoneError> {
    let unknown = backlog::SourceBacklog { source, bytes: None, files: 0, at_ms: now_ms() };
    let found = match node.gated(|stop| backlog::look(node, source, stop))? {
        Ok(found) => found,
        // The backup of an unreadable source reports that. The measurement is retried after the usual pause.
        Err(e) => {
            debug!(%source, error = %whole(&e), "a source whose backup is old cannot be looked at");
            Some(unknown)
        }
    };
    node.found(source, found);
    Ok(())
}

/// Compares the listings of reachable targets with the state. A copy that is missing or has another length is marked as
/// lost. A lost copy that is back counts again. A listing that fails does not hold up the other targets.
fn check_targets(node: &Arc<RunningNode>, state: &State) -> Result<(), ZoneError> {
    let mut verified = Vec::new();
    let mut first_failure = None;
    for (id, target) in copies_are_due(state, node) {
        // This retry stands if anything below fails.
        node.check_in(id, CHECK_SOON);
        let Some(record) = state.targets.get(&id) else { continue };
        let (hidden, pause) = check_protection(node, state, id, &*target);
        if target.connection().through().is_none() {
            log::dropped("delete parity that has no sector", target.upkeep().parity(record.alias, ParityWork::Sweep));
        }
        let listed = match listing::of(state, &*target, record.alias) {
            Ok(listed) => listed,
            Err(e) => {
                first_failure.get_or_insert(e);
                continue;
            }
        };
        let present = listing::compare(&**node, state, (id, listed), |copy| hidden.contains(&copy.id))?;
        verified.extend(to_record(present, |copy| state.copies.get(copy)?.verified_ms));
        node.check_head(id)?;
        if record.is_disk() {
            // A round of audits wakes the disk sooner, unless another node runs it.
            node.check_when_awake(id, pause + Duration::from_secs(state.policy.audits.every_s.into()));
        } else {
            node.check_in(id, pause);
        }
        let home = node.parts.as_ref().map(|parts| &*parts.home);
        let current_hash = || node.view().targets.get(&id).and_then(|t| t.owner_key_hash);
        if let Some(command) = zoneward_zone::keys::sealed_key::look(state, id, target.as_ref(), home, current_hash) {
            try_propose(node, command)?;
        }
    }
    for batch in verified.chunks(limits::VERIFIED_MAX) {
        node.propose(Command::Verified { copies: batch.to_vec(), read: false, sampled: false })?;
    }
    match first_failure {
        Some(e) => Err(e.into()),
        None => Ok(()),
    }
}

/// Checks how a target protects deleted data. Returns the copies that delete markers hide there, and the pause until
/// the next check. A failure is only logged: the target's listing counts all the same.
fn check_protection(node: &RunningNode, state: &State, id: TargetId, target: &dyn Target) -> (Vec<CopyId>, Duration) {
    match zoneward_backup::copies::bucket_locks::protect(state, id, target, true, node.protection(id)) {
        Ok(ProtectionRound { guard: protection, hidden, pause }) => {
            failure_log::alarms(id, state, protection.alarms());
            if !protection.is_plain() {
                node.note_protection(id, protection);
            }
            (hidden, pause)
        }
        Err(e) => {
            log::dropped("check how a target retains deleted data", Err::<(), _>(e));
            (Vec::new(), CHECK_SOON)
        }
    }
}

/// The listed copies whose verification date is renewed: all that have none yet, and those with the oldest ones.
fn to_record<T>(mut listed: Vec<T>, verified_ms: impl Fn(&T) -> Option<u64>) -> Vec<T> {
    listed.sort_by_cached_key(&verified_ms);
    listed.truncate(listed.partition_point(|copy| verified_ms(copy).is_none()) + RENEWED_MAX);
    listed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_records_all_new_copies_and_only_the_longest_unseen_of_the_others() {
        let mut recorded = to_record((0..2000).rev().collect(), |copy: &u64| copy.checked_sub(500));
        recorded.sort_unstable();
        assert_eq!(recorded, Vec::from_iter(0..500 + RENEWED_MAX as u64));
    }
}
