//! The ways to read and change the zone's state.

pub mod authority;
pub mod dry_run;
pub mod feature_level;
pub mod frozen_zone;
pub(crate) mod local_authority;
pub mod offline_state;
pub mod read_only;
pub mod simulated;
pub mod trusted_time;
