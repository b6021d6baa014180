//! Stores that take a sector in pieces and show it when all are there: multipart uploads, or runs of part files.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use zoneward_base::crypto::sha256;
use zoneward_base::ids::{CopyId, Digest, ZoneAlias};
use zoneward_base::limits::CLASS_LOG2_MAX;

use super::{SectorHold, run};
use crate::errors::{Op, TargetError};
use crate::limits::PART_LEN;
use crate::target::{Capabilities, JournalSupport};

/// The capabilities of every store of parts.
pub(crate) const CAPABILITIES: Capabilities = Capabilities {
    fixed_sectors: false,
    max_class_log2: CLASS_LOG2_MAX,
    resume: true,
    // Nearly in order: see `limits::PARTS_OPEN_MAX`.
    direct_write: true,
    ordered_write: true,
    free_bytes: None,
    proves: false,
    journals: JournalSupport::Pieces,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SectorKey {
    pub alias: ZoneAlias,
    pub copy: CopyId,
}

impl SectorKey {
    /// Names the sector in messages.
    pub fn sector(self) -> String {
        format!("sector {}", self.copy)
    }

    /// Names the unfinished sector in messages.
    pub fn incoming(self) -> String {
        format!("incoming sector {}", self.copy)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct UploadedPart {
    /// From 0; the part begins at this many times [`PART_LEN`].
    pub index: u64,
    pub len: u64,
    /// The store's name for the part.
    pub tag: String,
}

/// Why parts did not become a sector.
pub(crate) struct AssemblyError {
    pub why: TargetError,
    /// The store says that these never will: to keep them helps nobody.
    pub never: bool,
}

impl From<TargetError> for AssemblyError {
    fn from(why: TargetError) -> Self {
        AssemblyError { why, never: false }
    }
}

/// A store of parts. Each call has its own limits of time and tries.
#[async_trait]
pub(crate) trait PartStore: Send + Sync + 'static {
    fn url(&self) -> &str;

    /// Bytes of a sealed sector; `None` if there is none.
    async fn sealed_len(&self, op: Op, which: SectorKey) -> Result<Option<u64>, TargetError>;

    /// An unfinished sector's note, at most `limit` bytes; `None` if there is none.
    async fn get_note(&self, op: Op, which: SectorKey, limit: u64) -> Result<Option<Bytes>, TargetError>;

    async fn put_note(&self, op: Op, which: SectorKey, bytes: Bytes) -> Result<(), TargetError>;

    /// Removes the note; succeeds if missing.
    async fn remove_note(&self, op: Op, which: SectorKey) -> Result<(), TargetError>;

    /// Begins an upload; returns the store's id for it.
    async fn begin(&self, which: SectorKey) -> Result<String, TargetError>;

    /// The parts of an upload, in any order; `None` if the store no longer has the upload.
    async fn list_parts(
        &self,
        op: Op,
        which: SectorKey,
        upload: &str,
    ) -> Result<Option<Vec<UploadedPart>>, TargetError>;

    /// Puts a part, replacing any old one.
    async fn put_part(
        &self,
        which: SectorKey,
        upload: &str,
        index: u64,
        bytes: Bytes,
    ) -> Result<UploadedPart, TargetError>;

    /// Makes all parts, in order, the sealed sector of `len` bytes.
    async fn finish(
        &self,
        which: SectorKey,
        upload: &str,
        parts: Vec<UploadedPart>,
        len: u64,
    ) -> Result<(), AssemblyError>;

    /// Makes these bytes the sealed sector: one that is no longer than a part.
    async fn put_whole(&self, which: SectorKey, bytes: Bytes) -> Result<(), TargetError>;

    /// Aborts an upload; succeeds if it is missing.
    async fn throw_away(&self, op: Op, which: SectorKey, upload: &str) -> Result<(), TargetError>;

    /// Discards all uploads of a sector. Its note names the last one, if parts were sent.
    async fn clear(&self, op: Op, which: SectorKey, noted: Option<&str>) -> Result<(), TargetError>;
}

/// Bytes of a note's first line.
const LINE_LEN_MAX: u64 = 4096;

/// The note of an unfinished sector: a line of JSON, then the bytes that fill no part yet.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct UploadNote {
    pub format: u32,
    /// The store's name for the upload, if parts were sent.
    pub upload: Option<String>,
    /// Where the bytes behind the line belong.
    #[serde(default)]
    pub tail_at: u64,
    /// SHA-256 of those bytes: a partly written note has no tail.
    #[serde(default)]
    tail_hash: Option<Digest>,
    #[serde(skip)]
    pub tail: Vec<u8>,
}

impl UploadNote {
    /// Bytes of the longest note.
    pub const LEN_MAX: u64 = LINE_LEN_MAX + PART_LEN;

    pub fn new(upload: Option<String>) -> UploadNote {
        UploadNote { format: 1, upload, ..UploadNote::default() }
    }

    pub fn with_tail(self, tail_at: u64, tail: Vec<u8>) -> UploadNote {
        UploadNote { tail_at, tail_hash: Some(sha256(&[&tail])), tail, ..self }
    }

    fn to_bytes(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.tail.len() + 256);
        // Serialising plain values into a vector cannot fail.
        let _ = serde_json::to_writer(&mut out, self);
        out.push(b'\n');
        out.extend_from_slice(&self.tail);
        out.into()
    }

    /// Parses a note. A malformed one counts as empty: the upload starts over.
    fn from_bytes(bytes: &[u8]) -> UploadNote {
        let end = bytes.iter().take(LINE_LEN_MAX as usize).position(|b| *b == b'\n').unwrap_or(0);
        let (line, rest) = bytes.split_at(end);
        match serde_json::from_slice::<UploadNote>(line) {
            Ok(note) if note.format == 1 => {
                let tail = rest.get(1..).filter(|t| note.tail_hash == Some(sha256(&[t]))).unwrap_or_default();
                UploadNote { tail: tail.to_vec(), ..note }
            }
            _ => UploadNote::new(None),
        }
    }

    pub async fn read(store: &dyn PartStore, op: Op, which: SectorKey) -> Result<Option<UploadNote>, TargetError> {
        let bytes = store.get_note(op, which, UploadNote::LEN_MAX).await?;
        Ok(bytes.map(|b| UploadNote::from_bytes(&b)))
    }

    pub async fn write(&self, store: &dyn PartStore, op: Op, which: SectorKey) -> Result<(), TargetError> {
        store.put_note(op, which, self.to_bytes()).await
    }
}

/// Like [`discard`], but a sector that has a writer is [`TargetError::Busy`].
pub(crate) fn discard_unless_held(store: &Arc<impl PartStore>, which: SectorKey) -> Result<(), TargetError> {
    let op = Op::Discard;
    let what = which.incoming();
    let Some(_held) = SectorHold::take(store.url(), which.alias, which.copy) else {
        return Err(TargetError::Busy { op, what });
    };
    run(store, op, &what, |store| discard(store, op, which))
}

/// Discards the unsealed upload of a sector; succeeds if there is none.
pub(crate) async fn discard(store: Arc<dyn PartStore>, op: Op, which: SectorKey) -> Result<(), TargetError> {
    let Some(note) = UploadNote::read(&*store, op, which).await? else { return Ok(()) };
    store.clear(op, which, note.upload.as_deref()).await?;
    // Last: while parts exist, something must refer to them.
    store.remove_note(op, which).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_come_back_and_nonsense_is_an_empty_note() {
        let note = UploadNote::new(Some("u\n\"1".into())).with_tail(3 * PART_LEN, b"x\n\0y".to_vec());
        assert_eq!(UploadNote::from_bytes(&note.to_bytes()), note);
        let half = UploadNote::from_bytes(&note.to_bytes().slice(..note.to_bytes().len() - 1));
        assert_eq!((half.tail.len(), half.upload), (0, note.upload));
        let empty = UploadNote::new(None);
        assert_eq!(UploadNote::from_bytes(&empty.to_bytes()), empty);
        for bad in [&b""[..], b"\n", b"{}", b"{\"format\":2,\"upload\":null}\n", b"no end of line", &[0; 9000]] {
            assert_eq!(UploadNote::from_bytes(bad), empty);
        }
    }
}
