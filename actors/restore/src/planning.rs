//! Decides what a restore reads and where it writes, before anything is written.

pub(crate) mod dry_run;
pub mod dry_run_summary;
pub(crate) mod filter;
pub mod in_place;
pub(crate) mod plan;
pub mod point_in_time;
pub mod size;
pub(crate) mod source_destinations;
