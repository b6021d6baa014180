//! One device's access to its zone: the home folder, the replicated state, the keys and the open targets.
//!
//! Commands and the daemon's actors need all of these, and must work the same wherever the state is kept. [`Zone`] is
//! their handle. Behind it an [`Authority`] keeps the state: the home's own store, the cluster of this node, or the
//! daemon that serves the home. Every change of the zone goes through [`Zone::propose`].
//!
//! A module uses only those above it in this table. A test reads the table and checks that.
//!
//! | module | content |
//! | --- | --- |
//! | `clock`, `log`, `at_once`, `lru`, `paths`, `path_warnings`, `test_switch` | small helpers for all crates |
//! | `mounts` | the kernel's mount table, and shares that do not answer |
//! | `home`, `s3_dialect_cache`, `store_mark` | the folder of one node, and its consent to be read |
//! | `places`, `distance` | the disks and sites of targets and sources |
//! | `errors`, `failure_log` | errors, and their log lines |
//! | `at_rest`, `device_records` | a device's secrets and its own settings |
//! | `following`, `borrowed_targets`, `level`, `authority`, `local_authority` | the keepers of the state |
//! | `credited_time`, `speed_limits` | time that passed for certain; limits on bandwidth and cores |
//! | `copy_reader` | reads a sector from any of its copies |
//! | `handle` | [`Zone`] itself |
//! | `read_only`, `rehearsal`, `side_state` | handles on a snapshot, a throwaway copy or a private fork of the state |
//! | `roster`, `secrets`, `sealed_key` | changes that the owner signs; the zone's secret; the owner's key files |
//! | `archived` | copies in cold storage |
//! | `cache`, `catalogs` | catalogs, and their local cache |
//! | `frozen_zone`, `content` | random access to stored files |
//! | `init` | creates a zone, and adds and edits targets |
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

pub mod archived;
pub mod at_once;
pub mod at_rest;
mod authority;
pub mod borrowed_targets;
pub mod cache;
pub mod catalogs;
pub mod clock;
pub mod content;
pub mod copy_reader;
pub mod credited_time;
pub mod device_records;
pub mod distance;
pub mod errors;
pub mod failure_log;
pub mod following;
pub mod frozen_zone;
mod handle;
pub mod home;
pub mod init;
pub mod level;
mod local_authority;
pub mod log;
pub mod lru;
pub mod mounts;
pub mod path_warnings;
pub mod paths;
pub mod places;
pub mod read_only;
pub mod rehearsal;
pub(crate) mod roster;
mod s3_dialect_cache;
pub mod sealed_key;
pub mod secrets;
pub mod side_state;
pub mod speed_limits;
pub mod store_mark;
pub mod test_switch;

pub use self::authority::Authority;
pub use self::handle::{
    PublishedHead, UnreachableTarget, Zone, ZoneParts, create_store, open_credentials, open_target, seal_credentials,
};

#[cfg(test)]
mod tests {
    #[test]
    fn a_module_uses_only_those_above_it_in_the_table() {
        zoneward_support::ladder::check(env!("CARGO_MANIFEST_DIR"));
    }
}
