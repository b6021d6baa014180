//! Decides which checkpoints are kept, and when their files may be deleted.

pub mod alarms;
pub mod deletion;
pub mod erasure;
pub mod previous_policy;
pub mod redundancy;
pub mod retention_policy;
pub mod trusted_time;
pub mod unreferenced;
pub mod versions;
