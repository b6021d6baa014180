//! The settings and records of sources: their names, their kinds, and their mirrors.

pub mod consistency;
pub mod continuous;
pub mod exclude_filters;
pub mod journals;
pub mod mirrors;
pub mod names;
pub mod partial_backups;
pub mod path_clashes;
pub mod target_choice;
pub mod workloads;
pub mod write_only;
