//! Changes to the zone: one function each, with a typed request. REST and the console's forms both call them.

pub mod backups;
pub mod browsers;
pub mod check_jobs;
pub mod drafts;
pub mod jobs;
pub mod nodes;
pub mod notifications;
pub mod people;
pub mod phones;
pub mod restores;
pub mod retention;
pub mod schedules;
pub mod snooze;
pub mod sources;
pub mod target_checks;
pub mod targets;

pub use super::changes::ChangeBasis;
