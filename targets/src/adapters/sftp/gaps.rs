//! Finds gaps in an unfinished file, which its length does not show.

use std::sync::Arc;

use super::handles::Handles;
use super::packet::SftpError;
use super::session::SftpSession;
use super::wire::READ;
use crate::limits::RANGE_LEN_MAX;

/// A gap reads as zeros. Encrypted bytes seldom have so many in a row, and a mistake only sends them again.
/// A shorter gap is missed, and only a later read finds it.
const GAP: [u8; 4] = [0; 4];

/// Cuts a file of `len` bytes at the first possible gap in its last `window` bytes.
pub(super) fn cut_at_gap(s: &Arc<SftpSession>, path: &str, len: u64, window: u64) -> Result<(), SftpError> {
    let from = len.saturating_sub(window);
    let mut handles = Handles::default();
    let mut tail = vec![0; (len - from) as usize];
    s.read(&handles.open(s, path, READ)?, from, &mut tail)?;
    tail.windows(GAP.len()).position(|run| run == GAP).map_or(Ok(()), |at| cut(s, path, from + at as u64))
}

/// Truncates a file, or removes it if the server cannot.
pub(super) fn cut(s: &SftpSession, path: &str, len: u64) -> Result<(), SftpError> {
    s.truncate(path, len).wait().or_else(|_| s.remove(path).wait())
}

pub(super) struct AcknowledgedWrite {
    offset: u64,
    len: usize,
    hash: blake3::Hash,
}

impl AcknowledgedWrite {
    pub fn new(offset: u64, bytes: &[u8]) -> Self {
        Self { offset, len: bytes.len(), hash: blake3::hash(bytes) }
    }

    fn end(&self) -> u64 {
        self.offset + self.len as u64
    }
}

/// Reads writes back, and checks that the file still holds them all.
pub(super) fn holds(s: &Arc<SftpSession>, path: &str, writes: &[AcknowledgedWrite]) -> Result<bool, SftpError> {
    let mut handles = Handles::default();
    let mut bytes = Vec::new();
    for run in writes.chunk_by(|a, b| a.end() == b.offset && a.offset / RANGE_LEN_MAX == b.offset / RANGE_LEN_MAX) {
        let from = run[0].offset;
        bytes.resize(run.iter().map(|w| w.len).sum(), 0);
        s.read(&handles.open(s, path, READ)?, from, &mut bytes)?;
        if run.iter().any(|w| blake3::hash(&bytes[(w.offset - from) as usize..][..w.len]) != w.hash) {
            return Ok(false);
        }
    }
    Ok(true)
}
