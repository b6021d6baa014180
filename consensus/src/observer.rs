//! Calls through which the simulator observes a node. In a program without the simulator, they do nothing.

#[cfg(any(test, feature = "sim"))]
pub(crate) use crate::sim::eyes::{applied, installed};

#[cfg(not(any(test, feature = "sim")))]
mod nobody {
    use zoneward_base::ids::NodeId;

    use crate::raft_types::{EntryResult, LogEntry};
    use zoneward_model::records::State;

    #[inline]
    pub(crate) fn applied(_: Option<NodeId>, _: &[LogEntry], _: &[EntryResult], _: &State) {}

    #[inline]
    pub(crate) fn installed(_: Option<NodeId>, _: &State) {}
}

#[cfg(not(any(test, feature = "sim")))]
pub(crate) use nobody::{applied, installed};
