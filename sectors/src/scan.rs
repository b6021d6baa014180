//! Scans a source, and compares it with its last backup.

pub mod database;
pub(crate) mod database_files;
pub mod diff;
pub mod glob;
pub mod state_dirs;
pub mod walk;
