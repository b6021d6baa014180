//! Keeps the zone's state on disk, and replicates it with raft. The state and its rules are in [`zoneward_model`].
//!
//! This crate never reads a wall clock, and never touches content or targets.
//!
//! A module uses only those above it in this table. A test reads the table and checks that.
//!
//! | module | content |
//! | --- | --- |
//! | `raft_types` | the types and the runtime that openraft is used with |
//! | `observer` | the hooks through which the simulation observes a node |
//! | `store` | the file that keeps the log and the state |
//! | `raft` | the agreement of several nodes on the log. Only this part waits and uses random numbers |
//!
//! The module `sim` simulates whole zones. It may use all others, and is never part of the product.
//!
//! Start at [`store::Store`] and [`raft::Consensus`].
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

#[macro_use]
extern crate zoneward_base;

mod observer;
pub mod raft;
mod raft_types;
#[cfg(any(test, feature = "sim"))]
#[allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
pub mod sim;
pub mod store;

pub use raft::force_quorum;

#[cfg(test)]
mod tests {
    #[test]
    fn a_module_uses_only_those_above_it_in_the_table() {
        zoneward_support::ladder::check(env!("CARGO_MANIFEST_DIR"));
    }
}
