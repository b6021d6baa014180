//! Images of disks, which `disk://` and `vm://` share: how they are backed up, and how a stored one is used.

pub(crate) mod about_disk;
pub(crate) mod about_machine;
pub(crate) mod device;
#[cfg(any(test, feature = "fuzz"))]
pub(crate) mod fuzz;
pub mod inside;
pub(crate) mod nbd;
pub(crate) mod overlay;
pub(crate) mod partitions;
mod server;
pub(super) mod slice;
pub mod started;
pub mod stored;
pub(crate) mod unreadable;
pub(crate) mod window;

use zoneward_zone::errors::WorkloadError;

pub(crate) type Result<T, E = WorkloadError> = std::result::Result<T, E>;

/// The suffix of each image's name.
pub(crate) const RAW: &str = ".raw";
