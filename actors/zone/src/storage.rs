//! Reads from targets: which one is nearest, which is available, and how fast it may be used.

pub mod archived;
pub mod borrowed_targets;
pub mod copy_reader;
pub mod distance;
pub mod recovery_check;
pub(crate) mod s3_dialect_cache;
pub mod speed_limits;
pub mod store_mark;
pub mod stored_zones;
