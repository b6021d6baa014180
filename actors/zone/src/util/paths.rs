//! Helpers for stored paths, which are bytes, and the file names that restores reserve for themselves.

/// The prefix of a rollback's folders. They are in no backup.
pub const FOLDER_PREFIX: &str = ".zoneward-rollback-";

/// The prefix of imported files not yet moved into place. They are in no backup.
pub const STAGED_PREFIX: &str = ".zoneward-import-";

pub fn absolute(top: &[u8], path: &[u8]) -> Vec<u8> {
    match (top, path.is_empty()) {
        (_, true) => top.to_vec(),
        (b"/", false) => [b"/", path].concat(),
        (_, false) => [top, b"/", path].concat(),
    }
}

/// Quotes a word for a shell if it needs that, for commands that a person copies.
pub fn typed(word: &str) -> String {
    let plain = |c: char| c.is_alphanumeric() || "/._-+:@%,=".contains(c);
    let needs_quotes = word.is_empty() || word.starts_with('-') || !word.chars().all(plain);
    if !needs_quotes {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

pub fn is_within(path: &[u8], top: &[u8]) -> bool {
    if path == top || top == b"/" {
        return true;
    }
    path.starts_with(top) && path.get(top.len()) == Some(&b'/')
}
