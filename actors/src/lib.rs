//! A running node: its actors and services, and its place in the cluster. The steps that they run lie in the crates
//! below.
//!
//! This crate never decides what the zone should hold (`consensus` does), and never talks to a person (`nodes`).
//!
//! A module uses only those above it in this table. A test reads the table and checks that.
//!
//! | module | content |
//! | --- | --- |
//! | `handler` | the first steps of each answer to another node |
//! | `health_board`, `scan_pace` | failures and backoff of background work; the rate limit for costly scans |
//! | `cluster` | raft and the links, on threads of their own; refetching a lost state |
//! | `node` + `calls` + `claim` + `roles` + `services` | the running node and its work: see below |
//! | `worker`, `supervisor` | start the actors and services, wake them, and restart them after a panic |
//!
//! Five modules share a rung, because the one [`node::RunningNode`] holds the memory of each actor, service and call,
//! and each of those works through that node.
//!
//! - [`node`] has the shared state: targets within reach, reports and running steps. It also joins and wipes.
//! - [`calls`] answers other nodes, besides raft.
//! - `claim` runs work under a lease.
//! - [`roles`] are the actors: the work that each chooses, and how it runs.
//! - [`services`] work for as long as the node runs.
//!
//! Start at [`roles`] and [`supervisor`].
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

#[macro_use]
extern crate zoneward_base;

pub mod calls;
pub(crate) mod claim;
pub mod cluster;
mod handler;
pub mod health_board;
pub mod node;
pub mod roles;
pub mod scan_pace;
pub mod services;
pub mod supervisor;
mod worker;

#[cfg(test)]
mod tests {
    #[test]
    fn a_module_uses_only_those_above_it_in_the_table() {
        zoneward_support::ladder::check(env!("CARGO_MANIFEST_DIR"));
    }
}
