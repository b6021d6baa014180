//! Images of disks, which `disk://` and `vm://` share: their way into a backup, and the ways to use a stored one.

pub(super) mod device;
#[cfg(any(test, feature = "fuzz"))]
pub(super) mod fuzz;
pub mod inside;
pub(super) mod nbd;
pub(super) mod overlay;
pub(super) mod partitions;
mod server;
pub(super) mod shape;
pub(super) mod slice;
pub mod started;
pub mod stored;
pub(super) mod window;

use crate::zone::errors::WorkloadError;

pub(super) type Result<T, E = WorkloadError> = std::result::Result<T, E>;

/// The end of each image's name.
pub(super) const RAW: &str = ".raw";
