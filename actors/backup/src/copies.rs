//! Copies of sectors on targets: where they go, and how they are made and kept.

pub mod bucket_locks;
pub mod copy_sector;
pub(crate) mod first_target;
pub(crate) mod hashing;
pub mod keyless;
pub mod listing;
pub mod new_copy;
pub(crate) mod relay;
pub mod target_capacity;

/// Random segments read of a copy that is not read whole. With its tables, some 20 MiB a week for each copy; the rest is
/// left to the reading of everything now and then.
pub const SAMPLES: u64 = 16;
