//! Replaces statements in an archive of `pg_dump`, on its way to `pg_restore`.
//!
//! The archive begins with its table of contents, in which each statement has its length in front. An archive that was
//! written to a pipe has no offsets, so a statement may get another length.

use std::io::{Cursor, Read};

use super::{Result, quoted};

/// Bytes that are searched. The path is the third entry, and extensions follow the schemas.
const HEAD_LEN: u64 = 4 << 20;
/// Bytes of a length: its sign, and four of its value.
const PREFIX_LEN: usize = 5;
const PATH: &str = r"SELECT pg_catalog.set_config('search_path', ";

#[derive(Default)]
pub(super) struct ArchiveEdits {
    pub search_path: Option<String>,
    /// An empty schema takes the place of pg_cron, so that rights on it can be given.
    pub is_without_cron: bool,
}

impl ArchiveEdits {
    pub fn apply<R: Read + Send>(&self, mut archive: R) -> Result<impl Read + Send + use<R>> {
        let mut head = Vec::new();
        (&mut archive).take(HEAD_LEN).read_to_end(&mut head)?;
        if let Some(path) = &self.search_path {
            replace(&mut head, PATH, &[PATH, &quoted(path, "'"), r", false);"].concat());
        }
        if self.is_without_cron {
            replace(&mut head, r"CREATE EXTENSION IF NOT EXISTS pg_cron ", r"CREATE SCHEMA cron;");
            replace(&mut head, r"COMMENT ON EXTENSION pg_cron ", r"SELECT 1;");
        }
        Ok(Cursor::new(head).chain(archive))
    }
}

/// Replaces the first statement with this prefix. Without one, the load fails as it would have.
fn replace(head: &mut Vec<u8>, beginning: &str, new: &str) {
    let statement = |at: usize| {
        let [0, len @ ..]: [u8; PREFIX_LEN] = *head[at..].first_chunk()? else { return None };
        let end = at + PREFIX_LEN + u32::from_le_bytes(len) as usize;
        let text = head.get(at + PREFIX_LEN..end)?;
        (text.starts_with(beginning.as_bytes()) && text.trim_ascii_end().ends_with(b";")).then_some(at..end)
    };
    if let Some(old) = (0..head.len()).find_map(statement) {
        head.splice(old, [&[0][..], &(new.len() as u32).to_le_bytes(), new.as_bytes()].concat());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(text: &str) -> Vec<u8> {
        [&[0][..], &(text.len() as u32).to_le_bytes(), text.as_bytes()].concat()
    }

    #[test]
    fn only_a_whole_statement_is_replaced() {
        let comment = entry(&format!("COMMENT ON SCHEMA a IS '{PATH}';\n"));
        let archive = |path: &str| [&comment[..], &entry(&format!("{PATH}'{path}', false);")), b"rows"].concat();
        let mut edited = Vec::new();
        let edits = ArchiveEdits { search_path: Some("it's, public".into()), is_without_cron: true };
        edits.apply(&archive("")[..]).unwrap().read_to_end(&mut edited).unwrap();
        assert_eq!(edited, archive("it''s, public"));
    }
}
