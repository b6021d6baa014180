//! Recognises SQLite databases and their logs by their names and first bytes.

use std::fs::File;
use std::io;

use crate::fsx;

/// Each database begins with this.
const MAGIC: &[u8; 16] = b"SQLite format 3\0";
/// The log of changes that are not in the database yet.
pub const WAL: &[u8] = b"-wal";
/// The database's content from before the change under way.
pub const JOURNAL: &[u8] = b"-journal";
/// Memory that the programs using a database share. It means nothing once they have ended.
pub const SHARED: &[u8] = b"-shm";

/// A log begins with one of these: two kinds of write-ahead logs, a journal, and the index of a log in either byte
/// order.
const LOGS: [[u8; 4]; 5] = [
    [0x37, 0x7f, 0x06, 0x82],
    [0x37, 0x7f, 0x06, 0x83],
    [0xd9, 0xd5, 0x05, 0xf9],
    3_007_000u32.to_le_bytes(),
    3_007_000u32.to_be_bytes(),
];

/// Whether these first bytes are a log's.
pub fn begins_log(content: &[u8]) -> bool {
    LOGS.iter().any(|log| content.starts_with(log))
}

/// Whether these first bytes are those of a log, active or finished. SQLite empties a finished log, or zeroes its header.
pub fn is_log(content: &[u8]) -> bool {
    begins_log(content) || content.iter().take(8).all(|byte| *byte == 0)
}

/// The database that a file of this name belongs to, if any, and the name's suffix.
pub fn owner(name: &[u8]) -> Option<(&[u8], &'static [u8])> {
    [WAL, JOURNAL, SHARED].into_iter().find_map(|end| Some((name.strip_suffix(end)?, end)))
}

/// Whether these first bytes are a database's.
pub fn begins_one(content: &[u8]) -> bool {
    content.starts_with(MAGIC)
}

/// Whether an open file is a database.
pub fn is_one(file: &File) -> io::Result<bool> {
    let mut head = [0; MAGIC.len()];
    Ok(fsx::read_full_at(file, &mut head, 0)? == head.len() && begins_one(&head))
}
