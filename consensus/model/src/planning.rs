//! Decides what work is due, and which node does it. Start at [`plan`].

pub mod assigned_targets;
pub mod backup_queue;
pub mod choose;
pub mod failure_domains;
pub mod gate;
pub mod leader;
pub mod offline_backup;
pub mod parallel;
pub mod pause;
pub mod plan;
pub mod priority;
pub mod rotation;
pub mod size_classes;
pub mod third_copies;
pub mod work;
