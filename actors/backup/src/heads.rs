//! After the loss of all nodes, one target and the owner's key must be enough to recover the zone.
//!
//! So each backup also stores the zone's state in a *system sector*, and then writes a *head* to each target: a small
//! signed file that names that sector. [`system`] writes both, and [`headchain`] verifies heads. [`freshness`] compares
//! a target's head with the record of it before anything is replaced or deleted there, and [`lineage`] distinguishes
//! the zone's own heads from those of another history. Backups that were made without the zone come in through
//! [`offline_import`].

pub mod base;
pub mod forced_start;
pub mod freshness;
pub mod headchain;
pub mod lineage;
pub mod offline_import;
pub mod offline_record;
pub mod settings;
pub mod system;
mod system_tar;
