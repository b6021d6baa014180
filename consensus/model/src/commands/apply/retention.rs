//! The commands that delete checkpoints and repack their data, and those that prevent it.

pub(crate) mod abandoned;
pub(crate) mod alarms;
pub(crate) mod erasure;
pub(crate) mod forget;
pub(crate) mod previous_policy;
pub(crate) mod rewrites;
pub(crate) mod trusted_time;
pub(crate) mod unreferenced;
pub(crate) mod versions;
