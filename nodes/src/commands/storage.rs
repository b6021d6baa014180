//! The commands for targets, and for what is stored on them.

pub(crate) mod erase;
pub(crate) mod forget;
pub(crate) mod prune;
pub(crate) mod sector;
pub(crate) mod store;
pub(crate) mod target;
pub(crate) mod target_place;
