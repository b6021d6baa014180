//! The zone's status, its health issues, and its history.

pub mod activity_log;
pub mod alarms;
pub mod check;
pub mod issues;
pub mod observations;
pub mod quotas;
pub mod status;
