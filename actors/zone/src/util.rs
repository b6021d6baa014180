//! Small tools that know nothing of zones.

pub mod clock;
pub mod failure_log;
pub mod log;
pub mod lru;
pub mod parallel;
pub mod path_warnings;
pub mod paths;
pub mod test_switch;
