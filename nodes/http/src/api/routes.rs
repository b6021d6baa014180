//! The handlers of the REST API, by resource.

pub(crate) mod activity;
pub(crate) mod alarms;
pub(crate) mod backups;
pub(crate) mod browsers;
pub(crate) mod event_stream;
pub(crate) mod files;
pub(crate) mod health_issues;
pub(crate) mod history;
pub(crate) mod jobs;
pub(crate) mod liveness;
pub(crate) mod nodes;
pub(crate) mod pause;
pub(crate) mod records;
pub(crate) mod recovery;
pub(crate) mod restores;
pub(crate) mod retention;
pub mod safety_rating;
pub mod schedules;
pub(crate) mod sources;
pub(crate) mod stats;
pub(crate) mod store;
pub(crate) mod targets;
