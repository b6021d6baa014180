//! The arguments that name a checkpoint, a recovery point, and a path in them.

mod checkpoint_arg;
mod deleted_paths;
mod time_arg;

pub(crate) use self::checkpoint_arg::CheckpointPath;
pub(crate) use self::deleted_paths::versions_of;
pub(crate) use self::time_arg::{
    SelectedRecoveryPoint, is_for_person, print_json, report_doubts, report_taken, warn_of_alarms,
    warn_of_corrupted_moments, warn_of_moments,
};
