//! The actors of a node: one [`ActorRole`] for each kind of work, such as packing, uploading or auditing.
//!
//! Any node may crash or sleep at any time, and another one must be able to go on. So an actor keeps no state of the
//! zone. Its role picks work from the replicated state, and a thread claims that work under a lease and does it. After
//! a crash the leader ends the lease, and the next holder repeats or continues the step.

mod driller;
pub mod health_checker;
pub mod offline_importer;
pub(crate) mod packer;
mod pruner;
mod publisher;
mod rebuilder;
pub mod restorer;
pub mod scheduler;
pub(crate) mod stager;
pub(crate) mod uploader;

use std::sync::Arc;

use zoneward_model::planning::plan::Work;
use zoneward_model::records::{MemberState, State};
use zoneward_sectors::ids::{NodeId, TargetId};
use zoneward_zone::errors::ZoneError;

use crate::node::RunningNode;

/// The work to claim under a lease. An empty list stands for work that needs no lease, and `None` for no work.
type ChosenWork = Option<Vec<Work>>;

pub(crate) struct ActorRole {
    pub name: &'static str,
    /// How many of its steps a node runs at once.
    pub width: usize,
    /// Finds this node's next work, and never blocks. It gets the targets of the steps that run already.
    pub choose: fn(&State, &Arc<RunningNode>, &[TargetId]) -> ChosenWork,
    /// Does that work, on a thread of its own. Returns false if nothing was done, as when another node was faster.
    pub run: fn(&Arc<RunningNode>, Vec<Work>) -> Result<bool, ZoneError>,
}

pub(crate) const ALL: [&ActorRole; 11] = [
    &scheduler::ROLE,
    &packer::ROLE,
    &pruner::ROLE,
    &uploader::ROLE,
    &stager::ROLE,
    &rebuilder::ROLE,
    &publisher::ROLE,
    &health_checker::ROLE,
    &restorer::ROLE,
    &offline_importer::ROLE,
    &driller::ROLE,
];

/// The choice of a role whose work needs no lease.
fn without_lease(is_due: bool) -> ChosenWork {
    if is_due { Some(Vec::new()) } else { None }
}

/// True for a full member of the zone: no witness, and neither draining, faulty nor on standby.
pub(crate) fn is_full_member(state: &State, id: NodeId) -> bool {
    state.nodes.get(&id).is_some_and(|node| node.standing == MemberState::Member)
}
