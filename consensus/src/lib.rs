//! The zone's replicated state: its records, the commands that change them, and the rules for what happens next.
//!
//! This crate never reads a wall clock, never touches content or targets, and changes the state by commands only. The
//! proposer of a command chooses its time and its ids. So [`apply`](apply::apply) has the same result on every node and
//! in every release.
//!
//! A module uses only those above it in this table. A test reads the table and checks that.
//!
//! | module | content |
//! | --- | --- |
//! | `limits` | the limits of the control plane, each with its reason |
//! | `planted` | deliberate bugs that the simulation switches on, to test its own checks |
//! | `state` | all records and rules. Pure: the state and the time go in, values come out |
//! | `raft_types` | the types and the runtime that openraft is used with |
//! | `watch` | the hooks through which the simulation observes a node |
//! | `store` | the file that keeps the log and the state |
//! | `raft` | the agreement of several nodes on the log. Only this part waits and uses random numbers |
//!
//! The module `sim` simulates whole zones. It may use all others, and is never part of the product.
//!
//! Start at [`model::State`], then [`command::Command`] and [`apply::apply`]. [`plan::plan`] names the work that is
//! still to be done. Then see [`store::Store`] and [`raft::Consensus`].
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

pub mod limits;
mod planted;
pub mod raft;
mod raft_types;
#[cfg(any(test, feature = "sim"))]
#[allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
pub mod sim;
mod state;
pub mod store;
mod watch;

pub use raft::quorum;
pub use state::apply::{CommandOutcome, Refusal};
pub use state::refusal_code::RefusalCode;
#[cfg(any(test, feature = "sim"))]
pub(crate) use state::samples;
// Other crates name these modules without their folder, so a file can move without a change elsewhere.
pub use crate::state::{bucket_store, deletion, redundancy, rotation, shown};
pub use state::{
    alarms, already_done, apply, audits, choose, chosen, command, continuous, credit, decide, devices, edit_check,
    export, former_rules, gate, habit, heads, hosts, importance, journals, keyless, levels, mandate, migrate, mirrors,
    model, names, owner, parallel, parts, pause, plan, policy, reading, retention_rules, reunion, roster, secrets,
    side, sizes, stripes, system_data, table, terms, time, turns, unreferenced, users, work, workloads,
};

#[cfg(test)]
mod tests {
    #[test]
    fn a_module_uses_only_those_above_it_in_the_table() {
        zoneward_support::ladder::check(env!("CARGO_MANIFEST_DIR"));
    }
}
