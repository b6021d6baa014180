//! One device's access to its zone: the home folder, the replicated state, the keys and the open targets.
//!
//! Commands and the daemon's actors need all of these, and must work the same wherever the state is kept. [`Zone`] is
//! their handle. Behind it an [`Authority`] keeps the state: the state directory's own store, the cluster of this node,
//! or the daemon that serves the state directory. Every change of the zone goes through [`Zone::propose`].
//!
//! A module uses only those above it in this table. A test reads the table and checks that.
//!
//! | module | content |
//! | --- | --- |
//! | `util::clock`, `util::log`, `util::parallel`, `util::lru`, `util::paths`, `util::path_warnings`, `util::test_switch` | small helpers for all crates |
//! | `mounts` | the kernel's mount table, and shares that do not answer |
//! | `home`, `storage::s3_dialect_cache`, `storage::store_mark` | the folder of one node, and its consent to be read |
//! | `locations`, `storage::distance` | the disks and sites of targets and sources |
//! | `errors`, `util::failure_log` | errors, and their log lines |
//! | `keys::at_rest`, `device_records` | a device's secrets and its own settings |
//! | `follow_status`, `storage::borrowed_targets`, `state::feature_level`, `state::authority`, `state::local_authority`, `state::simulated` | the keepers of the state |
//! | `state::trusted_time`, `storage::speed_limits` | time that passed for certain; limits on bandwidth and cores |
//! | `storage::copy_reader` | reads a sector from any of its copies |
//! | `handle` | [`Zone`] itself |
//! | `state::read_only`, `state::dry_run`, `state::offline_state` | handles on a snapshot, a throwaway copy or a private fork of the state |
//! | `keys::roster`, `keys::secrets`, `keys::sealed_key` | changes that the owner signs; the zone's secret; the owner's key files |
//! | `storage::stored_zones`, `storage::recovery_check` | the zones on a target; whether a recovery could read it |
//! | `storage::archived` | copies in cold storage |
//! | `cache`, `catalogs` | catalogs, and their local cache |
//! | `state::frozen_zone`, `content` | random access to stored files |
//! | `init` | creates a zone, and adds and edits targets |
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

#[macro_use]
extern crate zoneward_base;

pub mod cache;
pub mod catalogs;
pub mod content;
pub mod device_records;
pub mod errors;
pub mod follow_status;
mod handle;
pub mod home;
pub mod init;
pub mod keys;
pub mod locations;
pub mod mounts;
pub mod state;
pub mod storage;
pub mod util;

pub use self::handle::{
    PublishedHead, UnreachableTarget, Zone, ZoneParts, create_store, open_credentials, open_target, seal_credentials,
};
pub use crate::state::authority::Authority;

#[cfg(test)]
mod tests {
    #[test]
    fn a_module_uses_only_those_above_it_in_the_table() {
        zoneward_support::ladder::check(env!("CARGO_MANIFEST_DIR"));
    }
}
