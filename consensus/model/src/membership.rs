//! The nodes that belong to the zone, and the signatures and secrets that prove it.

pub mod fork_merge;
pub mod mandate;
pub mod roster;
pub mod secrets;
pub mod uptime;
