//! The role of each actor: the work that it looks for.

use std::sync::Arc;

use zoneward_consensus::choose::{Kind, Me, choose_for};
use zoneward_consensus::limits::COPIES_MAX;
use zoneward_consensus::model::State;
use zoneward_consensus::plan::Work;
use zoneward_consensus::raft;
use zoneward_sectors::ids::TargetId;

use super::{adopter, driller, pruning, scheduler, target_check};
use crate::node::Node;
use crate::node::restore_queue;
use crate::zone::errors::ZoneError;

/// The actors of a node, one for each kind of step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// On the leader: ends leases of silent nodes, closes checkpoints, changes who votes.
    Scheduler,
    /// Packs sources into sectors.
    Packer,
    /// Brings further copies of sectors to their targets.
    Uploader,
    /// Holds sectors that only one other node could read, until all their copies are made.
    Stager,
    /// Makes copies anew that were lost or damaged.
    Rebuilder,
    /// Writes system data, shows the head on targets, removes what was given up.
    Publisher,
    /// Looks after stored copies: that they are listed, and, by their bytes, that they are there. Begins the
    /// zone's own prunes.
    HealthChecker,
    /// Restores into a folder what this node was asked for.
    Restorer,
    /// Makes the scheduled side backups while the zone is out of reach, and has the zone adopt those of all devices.
    Adopter,
    /// Makes scheduled drills.
    Driller,
}

impl Role {
    pub const ALL: [Self; 10] = [
        Self::Scheduler,
        Self::Packer,
        Self::Uploader,
        Self::Stager,
        Self::Rebuilder,
        Self::Publisher,
        Self::HealthChecker,
        Self::Restorer,
        Self::Adopter,
        Self::Driller,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Scheduler => "scheduler",
            Self::Packer => "packer",
            Self::Uploader => "uploader",
            Self::Stager => "stager",
            Self::Rebuilder => "rebuilder",
            Self::Publisher => "publisher",
            Self::HealthChecker => "health-checker",
            Self::Restorer => "restorer",
            Self::Adopter => "adopter",
            Self::Driller => "driller",
        }
    }

    /// How many steps of this role a node runs at once. Each target has its own upload, so a slow one holds up no other.
    pub fn width(self) -> usize {
        if self == Self::Uploader { usize::from(COPIES_MAX) } else { 1 }
    }

    /// Chooses this node's next work in this role. `busy` are the targets of the steps that it runs already.
    pub fn choose(self, state: &State, node: &Arc<Node>, busy: &[TargetId]) -> Chosen {
        let claim = |kind, state, node| claim(kind, state, node, busy);
        let due = match self {
            Self::Scheduler => scheduler::schedule_is_due(node),
            Self::HealthChecker if pruning::is_due(state, node) => true,
            Self::HealthChecker if !target_check::check_is_due(state, node) => return claim(Kind::Audit, state, node),
            Self::HealthChecker => true,
            Self::Restorer => node.restores.waits(),
            Self::Adopter => adopter::is_due(node),
            Self::Driller => driller::is_due(state, node),
            Self::Packer => return claim(Kind::Pack, state, node),
            Self::Uploader => return claim(Kind::Upload, state, node),
            Self::Stager => return claim(Kind::Stage, state, node),
            Self::Rebuilder => return claim(Kind::Rebuild, state, node),
            Self::Publisher => return claim(Kind::Publish, state, node),
        };
        if due { Chosen::Look } else { Chosen::Nothing }
    }

    /// Does what was chosen, on a thread of its own. `false`: others were faster.
    pub fn run(self, node: &Arc<Node>, chosen: Chosen) -> Result<bool, ZoneError> {
        match (chosen, self) {
            (Chosen::Claim(work), _) => super::claimed::claim_and_do(self, node, work),
            (Chosen::Look, Self::HealthChecker) => Ok(pruning::step(node)? || target_check::check(node)?),
            (Chosen::Look, Self::Restorer) => restore_queue::run(node),
            (Chosen::Look, Self::Adopter) => adopter::step(node),
            (Chosen::Look, Self::Driller) => driller::step(node),
            (Chosen::Look, _) => scheduler::schedule(node),
            (Chosen::Nothing, _) => Ok(false),
        }
    }
}

/// An actor's next work.
#[derive(Clone, Debug, PartialEq)]
pub enum Chosen {
    Nothing,
    /// This work, under a lease.
    Claim(Vec<Work>),
    /// Any work that the actor finds: nobody else would do the same at the same time.
    Look,
}

fn claim(kind: Kind, state: &State, node: &Arc<Node>, busy: &[TargetId]) -> Chosen {
    let leads = node.cluster.metrics().role == raft::Role::Leader;
    // Only packing writes through other nodes. All other work stays with the node that has the target at hand.
    let reaches = |t| node.reaches(t) || (kind == Kind::Pack && node.lender(t).is_some());
    let is_busy = |w: &Work| w.target().is_some_and(|t| busy.contains(&t));
    let me = Me { id: node.id(), reaches: &reaches, rests: &|w| is_busy(w) || node.memory.rests(w), leads };
    let mut work = choose_for(kind, state, &me, node.cluster.time().now_ms, &node.takes(state));
    work.retain(|w| !node.leaves_to_lender(state, w) && !pruning::leaves_to_others(state, node, w));
    if kind == Kind::Upload && work.is_empty() {
        work.extend(super::stranded::next(node, state));
    }
    work.retain(|w| !is_busy(w));
    work.retain(|w| match w {
        Work::Pack { .. } => !node.makes_side_backup(),
        // The other history may need them.
        Work::RemoveCopy { .. } => !node.hears_of_fork(),
        _ => true,
    });
    if work.is_empty() { Chosen::Nothing } else { Chosen::Claim(work) }
}
