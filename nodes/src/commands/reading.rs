//! The commands that read backups.

pub(crate) mod browse;
pub(crate) mod in_image;
pub(crate) mod mount;
pub(crate) mod recover;
pub(crate) mod restore;
pub(crate) mod rollback;
pub(crate) mod salvage;
pub(crate) mod stored_names;
pub(crate) mod undo;
pub(crate) mod workloads;
