//! Stored paths, which are bytes, and the names that restores keep for themselves.

/// What the folders begin with in which a rollback keeps things. They are in no backup.
pub const FOLDER_PREFIX: &str = ".zoneward-rollback-";

/// What the names begin with under which an import keeps what is not in its place yet. They are in no backup.
pub const STAGED_PREFIX: &str = ".zoneward-import-";

/// An entry's absolute path.
pub fn absolute(top: &[u8], path: &[u8]) -> Vec<u8> {
    match (top, path.is_empty()) {
        (_, true) => top.to_vec(),
        (b"/", false) => [b"/", path].concat(),
        (_, false) => [top, b"/", path].concat(),
    }
}

/// Whether `path` is `top` or lies below it.
pub fn is_within(path: &[u8], top: &[u8]) -> bool {
    path == top || top == b"/" || (path.starts_with(top) && path.get(top.len()) == Some(&b'/'))
}
