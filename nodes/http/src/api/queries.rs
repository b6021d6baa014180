//! Queries about the zone, each answered by a plain struct. REST sends it as JSON, and the console draws it.

pub mod activity;
pub mod alarms;
pub mod browsers;
pub mod covered;
pub mod databases;
pub mod erasures;
pub mod estimate;
pub mod files;
pub mod folders;
pub mod growth;
pub mod history;
pub mod overview;
pub mod people;
pub mod recovery;
pub mod restores;
pub mod retention;
pub mod run_log;
pub mod setup;
pub mod stats;
pub mod top;
