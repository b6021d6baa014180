//! A laptop may write a sector's first copy to a disk that only it reaches, and go to sleep before the other copies are
//! made. Then no node could make them.
//!
//! So a second node fetches the sector's encrypted bytes into its spool, and makes the copies from there. This is
//! *staging*. A spool has little space, so a sector is staged only while it waits for a copy that another node could
//! make.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use zoneward_base::ids::{CheckpointId, NodeId, SectorId};

use super::{Work, plan, stored_len};
use crate::limits::PLAN_STAGE_MAX;
use crate::records::{MemberState, RawSector, State};

/// Plans the staging of sectors that only one node can read, and that wait for a copy which another node could make.
/// The copies in `out`, in `deferred` and under leases count.
pub(super) fn plan_stages(state: &State, deferred: &[Work], out: &mut Vec<Work>) {
    let working =
        state.nodes.values().filter(|node| matches!(node.standing, MemberState::Member | MemberState::Draining));
    if working.count() < 2 {
        return;
    }
    let leased = state.leases.values().flat_map(|lease| &lease.work);
    let mut sectors = BTreeSet::new();
    for work in out.iter().chain(deferred).chain(leased) {
        let Work::Copy { sector, target } = work else { continue };
        let Some(target) = state.targets.get(target) else { continue };
        let holders = state.holders(*sector);
        let another_node_reaches_target = !target.reached_by.is_subset(&holders);
        if holders.len() == 1 && another_node_reaches_target {
            sectors.insert(*sector);
        }
    }
    for sector in sectors.into_iter().take(PLAN_STAGE_MAX) {
        out.push(Work::Stage { sector });
    }
}

/// The members that cannot read a sector, and reach a target that may get it. Staging is of no use on other nodes.
pub(crate) fn stagers(state: &State, sector: SectorId) -> BTreeSet<NodeId> {
    let Some(record) = state.sectors.get(&sector) else { return BTreeSet::new() };
    let holders = state.holders(sector);
    let reaching = state.usable_of(&record.targets).flat_map(|target| &target.reached_by).copied();
    reaching.filter(|node| state.takes_work(*node) && !holders.contains(node)).collect()
}

pub fn staged_len(state: &State, sector: SectorId) -> u64 {
    stored_len(state, sector)
}

/// Sectors that wait for copies, planned or being made, on targets that some node can use.
fn awaiting_copies(state: &State) -> BTreeSet<SectorId> {
    let planned = plan(state);
    let leased = state.leases.values().flat_map(|lease| &lease.work);
    let mut sectors = BTreeSet::new();
    for work in planned.iter().chain(leased) {
        if let Work::Copy { sector, target } = work
            && let Some(target) = state.targets.get(target)
            && !target.reached_by.is_empty()
        {
            sectors.insert(*sector);
        }
    }
    sectors
}

/// Sectors that a node has staged although no copy waits for them any more.
pub fn staged_in_vain(state: &State, node: NodeId) -> Vec<SectorId> {
    let awaiting = LazyCell::new(|| awaiting_copies(state));
    let staged = state.sectors.unsettled().filter(|sector| sector.staged.contains_key(&node));
    staged.map(|sector| sector.id).filter(|id| !awaiting.contains(id)).collect()
}

/// True if a second node can continue with all sectors of a checkpoint, as far as that would help.
///
/// Beside other checkpoints, only staging that has begun is waited for: their sectors may fill the spools for weeks.
/// `takes` says whether a node responds and has space for so many bytes.
pub fn is_staged(state: &State, checkpoint: CheckpointId, takes: impl Fn(NodeId, u64) -> bool) -> bool {
    let planned = plan(state);
    let is_crowded = state.running_all().len() > 1 || others_need_spools(state, checkpoint, &planned);
    for work in planned {
        let Work::Stage { sector } = work else { continue };
        let Some(record) = state.sectors.get(&sector) else { continue };
        if record.checkpoint != checkpoint {
            continue;
        }
        let has_space = |node: NodeId| takes(node, staged_len(state, sector));
        let will_begin = !is_crowded && stagers(state, sector).into_iter().any(has_space);
        if will_begin || state.lease_of(&work).is_some() {
            return false;
        }
    }
    true
}

/// True if content of another checkpoint is staged, or is to be.
fn others_need_spools(state: &State, checkpoint: CheckpointId, planned: &[Work]) -> bool {
    let is_of_another = |sector: &RawSector| !sector.system && sector.checkpoint != checkpoint;
    for work in planned {
        if let Work::Stage { sector } = work
            && state.sectors.get(sector).is_some_and(is_of_another)
        {
            return true;
        }
    }
    state.sectors.unsettled().any(|sector| !sector.staged.is_empty() && is_of_another(sector))
}
