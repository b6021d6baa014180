//! The steps of a backup and a restore: survey, pack, copy, publish, check, restore; and the zone they work on.
//!
//! What this crate never does: decide what the zone should hold (that is `consensus`), know formats (`sectors`) or talk
//! to a person (`nodes`). Every effect stands between two commands, so that a cut run is carried on by the next.
//!
//! Start at [`zone::Zone`], then [`backup::backup`] and [`node::planned_work::settle`].
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

pub mod backup;
pub mod clock;
pub mod copies;
pub mod heads;
pub mod health;
pub mod home;
pub mod log;
pub mod mounts;
pub mod node;
pub mod paths;
pub mod restore;
mod sync;
pub mod work;
pub mod zone;
