//! Backups must not use up a laptop's battery or a metered connection, and a person may pause all transfers. Yet a
//! backup that a person has just asked for must run.
//!
//! The [`WorkGate`] compares the [`WorkCost`] of each piece of work with the node's [`DeviceRestrictions`]. Deferred
//! work is not claimed, so it stays free for any other node. Requested work passes, unless the pause came after the
//! request, or the work can be left to an unrestricted node. Heads and deletions always pass: they are a few small
//! requests.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{CheckpointId, NodeId, SectorId, SourceId, TargetId};

use crate::planning::work::Work;
use crate::records::{Checkpoint, CheckpointState, CopyState, State};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HoldReason {
    Pause,
    Metered,
    Battery,
}

#[derive(Clone, Copy, Debug)]
pub struct WorkCost {
    /// It uses the network connection.
    pub uses_line: bool,
    /// It may keep processor and disks busy for long.
    pub is_heavy: bool,
}

impl WorkCost {
    /// Work that every restriction defers.
    pub const TRANSFER: Self = Self { uses_line: true, is_heavy: true };
}

/// The restrictions on one node, without those that the zone's conditions waive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeviceRestrictions {
    pub is_paused: bool,
    pub is_metered: bool,
    pub is_on_battery: bool,
}

impl DeviceRestrictions {
    pub fn hold(self, cost: WorkCost) -> Option<HoldReason> {
        if self.is_paused {
            Some(HoldReason::Pause)
        } else if self.is_metered && cost.uses_line {
            Some(HoldReason::Metered)
        } else if self.is_on_battery && cost.is_heavy {
            Some(HoldReason::Battery)
        } else {
            None
        }
    }

    pub fn is_free(self) -> bool {
        self == Self::default()
    }
}

/// Work that a person waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AwaitedWork {
    /// A backup or a prune, with its copies and its system data.
    Checkpoint(CheckpointId),
    /// The backups of a source and the update of its mirror on one node.
    Move { source: SourceId, to: NodeId },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkRequest {
    pub wanted: AwaitedWork,
    /// The node on which the user asked, and the state's revision then.
    pub on: NodeId,
    pub revision: u64,
}

/// One node's gate at one point in time.
pub struct WorkGate<'a> {
    pub state: &'a State,
    pub me: NodeId,
    pub own: DeviceRestrictions,
    /// The other nodes that are on.
    pub others: BTreeMap<NodeId, DeviceRestrictions>,
    pub requests: Vec<WorkRequest>,
}

impl WorkGate<'_> {
    /// Why this node must not do the work now.
    pub fn hold(&self, work: &Work) -> Option<HoldReason> {
        let cost = self.cost(work)?;
        let is_metered = self.own.is_metered || self.needs_metered_peer(work);
        let hold = DeviceRestrictions { is_metered, ..self.own }.hold(cost)?;
        for request in self.requests_despite(hold).filter(|request| self.serves(request.wanted, work)) {
            // A manual backup on the NAS must not put a laptop on a hotspot to work without need.
            let is_own = request.on == self.me && !matches!(work, Work::Copy { .. } | Work::Stage { .. });
            if is_own || !self.is_for_free_device(work) {
                return None;
            }
        }
        Some(hold)
    }

    pub fn hold_audits(&self, target: TargetId) -> Option<HoldReason> {
        self.own.hold(WorkCost { uses_line: !self.is_own_disk(target), is_heavy: true })
    }

    /// Why this node must not update its mirror now. One that may have to take over is never deferred.
    pub fn hold_mirror(&self, source: SourceId) -> Option<HoldReason> {
        let hold = self.own.hold(WorkCost::TRANSFER)?;
        let is_asked = self.requests.iter().any(|request| request.wanted == AwaitedWork::Move { source, to: self.me });
        let may_take_over = self.state.sources.get(&source)?.mirrors.is_challenged;
        if is_asked || may_take_over { None } else { Some(hold) }
    }

    /// The requests that override this hold. A pause cancels earlier ones, except a move: its program is stopped
    /// meanwhile.
    fn requests_despite(&self, hold: HoldReason) -> impl Iterator<Item = &WorkRequest> {
        let from_revision = match self.state.policy.pause {
            Some(pause) if hold == HoldReason::Pause => pause.revision,
            _ => 0,
        };
        let all = self.requests.iter();
        all.filter(move |request| {
            request.revision >= from_revision || matches!(request.wanted, AwaitedWork::Move { .. })
        })
    }

    fn is_own_disk(&self, target: TargetId) -> bool {
        self.state.targets.get(&target).is_some_and(|t| t.is_disk() && t.reached_by.contains(&self.me))
    }

    /// `None` for work that always passes. System data is light: without it, a finished backup cannot be recovered.
    fn cost(&self, work: &Work) -> Option<WorkCost> {
        let state = self.state;
        match *work {
            Work::Pack { .. } | Work::Stage { .. } => Some(WorkCost::TRANSFER),
            Work::Copy { sector, target } => {
                let is_local = self.is_own_disk(target)
                    && state.copies.of(sector).any(|c| c.is_stored() && self.is_own_disk(c.target));
                Some(WorkCost { uses_line: !is_local, is_heavy: !state.sectors.get(&sector)?.system })
            }
            Work::Audit { target, .. } => Some(WorkCost { uses_line: !self.is_own_disk(target), is_heavy: true }),
            Work::WriteSystem { .. } => {
                Some(WorkCost { uses_line: !state.usable_targets().any(|t| self.is_own_disk(t.id)), is_heavy: false })
            }
            Work::Publish { .. }
            | Work::RemoveCopy { .. }
            | Work::ResumeCheckpoint { .. }
            | Work::StoreCheckpoint { .. }
            | Work::FinishCheckpoint { .. } => None,
        }
    }

    /// True if the bytes would pass the metered connection of the node that has the disk.
    fn needs_metered_peer(&self, work: &Work) -> bool {
        if !self.others.values().any(|other| other.is_metered) {
            return false;
        }
        let peers = match *work {
            Work::Copy { sector, .. } | Work::Stage { sector } => self.state.holders(sector),
            Work::Pack { .. } => self.devices_with_target(),
            _ => return false,
        };
        if peers.contains(&self.me) {
            return false;
        }
        let online = Vec::from_iter(peers.iter().filter_map(|id| self.others.get(id)));
        !online.is_empty() && online.iter().all(|peer| peer.is_metered)
    }

    fn devices_with_target(&self) -> BTreeSet<NodeId> {
        self.state.usable_targets().flat_map(|t| &t.reached_by).copied().collect()
    }

    /// True if the request is not fulfilled without this work.
    fn serves(&self, wanted: AwaitedWork, work: &Work) -> bool {
        match wanted {
            AwaitedWork::Move { source, .. } => matches!(work, Work::Pack { source: packed, .. } if *packed == source),
            AwaitedWork::Checkpoint(id) => {
                let Some(asked) = self.state.checkpoints.get(&id) else { return false };
                match *work {
                    Work::Pack { checkpoint, .. } => checkpoint == id,
                    Work::WriteSystem { .. } => self.needs_system(asked),
                    Work::Copy { sector, .. } | Work::Stage { sector } => self.needs_sector(asked, sector),
                    _ => false,
                }
            }
        }
    }

    fn needs_system(&self, asked: &Checkpoint) -> bool {
        asked.state == CheckpointState::Stored || self.state.newest().is_some_and(|newest| newest.id == asked.id)
    }

    /// A backup builds on the earlier ones of its sources.
    fn needs_sector(&self, asked: &Checkpoint, sector: SectorId) -> bool {
        let Some(sector) = self.state.sectors.get(&sector) else { return false };
        if sector.system {
            return self.needs_system(asked);
        }
        if asked.state == CheckpointState::Abandoned {
            return false;
        }
        let Some(maker) = self.state.checkpoints.get(&sector.checkpoint) else { return true };
        let shares_source = maker.rewrite.is_some() || maker.reads().any(|one| asked.reads().any(|own| own == one));
        maker.seq <= asked.seq && shares_source
    }

    /// True if an unrestricted node can do the work instead.
    fn is_for_free_device(&self, work: &Work) -> bool {
        let state = self.state;
        let is_free = |id: &NodeId| {
            let Some(restraints) = self.others.get(id) else { return false };
            restraints.is_free() && state.takes_work(*id)
        };
        let able: BTreeSet<NodeId> = match *work {
            Work::Stage { .. } => {
                let mut own_targets = state.usable_targets().filter(|target| target.reached_by.contains(&self.me));
                return !self.own.is_free() && own_targets.all(|target| target.reached_by.iter().any(is_free));
            }
            Work::Copy { sector, target } => {
                let Some(target) = state.targets.get(&target) else { return false };
                &state.holders(sector) & &target.reached_by
            }
            Work::Pack { checkpoint, source } => self.devices_that_can_pack(checkpoint, source),
            _ => self.devices_with_target(),
        };
        able.iter().any(is_free)
    }

    fn devices_that_can_pack(&self, checkpoint: CheckpointId, source: SourceId) -> BTreeSet<NodeId> {
        let state = self.state;
        let with_target = self.devices_with_target();
        let reads_source = state.checkpoints.get(&checkpoint).is_some_and(|c| c.rewrite.is_none());
        match state.sources.get(&source) {
            Some(source) if reads_source => &with_target & &state.left_to(checkpoint, source, state.last_time_ms),
            _ => with_target,
        }
    }
}

/// True if the step with this lease writes to a target that was paused meanwhile.
pub fn writes_to_paused_target(state: &State, epoch: u64) -> bool {
    let Some(lease) = state.leases.get(&epoch) else { return false };
    for paused in state.targets.values().filter(|target| target.paused) {
        let copies_to_it =
            lease.work.iter().any(|work| matches!(work, Work::Copy { target, .. } if *target == paused.id));
        let mut open = state.copies.unsettled().filter(|c| c.state == CopyState::Open && c.lease == Some(epoch));
        if copies_to_it || open.any(|copy| copy.target == paused.id) {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests;
