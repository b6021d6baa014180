//! The bodies of the fuzz targets in `actors/sources/fuzz`. A parser must not panic, hang, or take memory without
//! bound. Each body also checks what the parser's caller relies on.

use std::fs::File;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::path::PathBuf;

pub use crate::kinds::database::fuzz::{binlog, mariadb_sql, mongo_archive, postgres_sql, wal};
pub use crate::kinds::disk::fuzz::{fat, partition_table};
pub use crate::kinds::shared::image::fuzz::nbd;

#[cfg(test)]
mod tests;

/// A file in memory that begins with `bytes`, and its path.
#[allow(clippy::unwrap_used)]
pub(super) fn file_of(bytes: &[u8], len: u64) -> (File, PathBuf) {
    let mut file = File::from(rustix::fs::memfd_create("fuzz", rustix::fs::MemfdFlags::CLOEXEC).unwrap());
    file.write_all(bytes).and_then(|()| file.set_len(len)).unwrap();
    let path = format!("/proc/self/fd/{}", file.as_raw_fd()).into();
    (file, path)
}
