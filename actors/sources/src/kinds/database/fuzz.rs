//! The fuzz targets of the databases.

pub use super::mariadb::fuzz::{binlog, mariadb_sql};
use super::mongodb::prelude::Prelude;
pub use super::postgres::fuzz::{postgres_sql, wal};

/// The start of an archive. The bytes after its prelude change nothing.
pub fn mongo_archive(data: &[u8]) {
    let mut rest = data;
    let Ok(prelude) = Prelude::read(&mut rest) else { return };
    assert_eq!(Prelude::read(&data[..data.len() - rest.len()]).ok(), Some(prelude));
}
