//! The actors of a node, one for each kind of step.
//!
//! An actor keeps no state of the zone. Its role chooses work by the state, and a thread claims that work and does it.
//! After a crash the leader ends the lease, and the next holder repeats or continues the step.

pub mod adopter;
mod driller;
pub mod health_checker;
pub(crate) mod packer;
mod pruner;
mod publisher;
mod rebuilder;
pub mod restorer;
pub mod scheduler;
pub(crate) mod stager;
pub(crate) mod uploader;

use std::sync::Arc;

use zoneward_consensus::model::State;
use zoneward_consensus::plan::Work;
use zoneward_sectors::ids::TargetId;
use zoneward_zone::errors::ZoneError;

use crate::node::Node;

/// Work that is to be claimed under a lease. An empty list stands for work that nobody else would do at the same time.
type Chosen = Option<Vec<Work>>;

pub(crate) struct Role {
    pub name: &'static str,
    /// How many of its steps a node runs at once.
    pub width: usize,
    /// Finds this node's next work, and never blocks. It gets the targets of the steps that run already.
    pub choose: fn(&State, &Arc<Node>, &[TargetId]) -> Chosen,
    /// Does that work, on a thread of its own. `false`: others were faster.
    pub run: fn(&Arc<Node>, Vec<Work>) -> Result<bool, ZoneError>,
}

pub(crate) const ALL: [&Role; 11] = [
    &scheduler::ROLE,
    &packer::ROLE,
    &pruner::ROLE,
    &uploader::ROLE,
    &stager::ROLE,
    &rebuilder::ROLE,
    &publisher::ROLE,
    &health_checker::ROLE,
    &restorer::ROLE,
    &adopter::ROLE,
    &driller::ROLE,
];
