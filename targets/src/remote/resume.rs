//! A connection can break in the middle of a long file. Reading resumes at that offset, but only in the same version.
//!
//! The file must open with the same size and times, and the last bytes before the offset must be the same again.

use std::cell::Cell;
use std::time::UNIX_EPOCH;

use bytes::Bytes;

use super::broke;
use crate::remote_client::{ItemKind, RemoteClient, RemoteFault, RemoteVersion};

/// Bytes before the offset that are read again and compared.
pub const OVERLAP_LEN: usize = 64 << 10;

impl RemoteVersion {
    /// With whole seconds, another write in this second would keep the time.
    fn is_settled(&self) -> bool {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        self.modified != (now.cast_signed(), 0)
    }
}

/// How far a file has been read. The default is its beginning.
#[derive(Clone, Debug, Default)]
pub struct ReadBookmark {
    /// `None` if nothing would tell a change. Then reading cannot go on.
    pub version: Option<RemoteVersion>,
    pub offset: u64,
    /// The last bytes before the offset.
    pub tail: Bytes,
}

/// Takes the pieces of a file in order, each with [`ReadBookmark::version`]. `false` ends the reading.
pub type VersionedSink<'a> = &'a mut dyn FnMut(Bytes, Option<RemoteVersion>) -> bool;

impl ReadBookmark {
    /// Reads from here on, and moves along. `false`: the file changed while it was read.
    pub(super) fn read_on(
        &mut self,
        client: &dyn RemoteClient,
        path: &[u8],
        kind: ItemKind,
        size: u64,
        sink: VersionedSink<'_>,
    ) -> Result<bool, RemoteFault> {
        let is_resumed = self.offset > 0;
        let known = self.version;
        if is_resumed && known.is_none() {
            return Err(broke());
        }
        let from = self.offset.saturating_sub(self.tail.len() as u64);
        let mut expected = self.tail.clone();
        let mut differs = false;
        let opened = Cell::new(None);
        let mut start = |version: RemoteVersion| {
            opened.set(Some(version).filter(RemoteVersion::is_settled));
            if is_resumed && opened.get() != known { None } else { Some(from) }
        };
        let is_steady = client.read(path, kind, size, &mut start, &mut |mut piece| {
            let overlap = piece.split_to(expected.len().min(piece.len()));
            differs |= is_resumed && (opened.get() != known || overlap != expected.split_to(overlap.len()));
            if differs || piece.is_empty() {
                return !differs;
            }
            self.version = opened.get();
            self.offset += piece.len() as u64;
            self.tail = piece.slice(piece.len().saturating_sub(OVERLAP_LEN)..);
            sink(piece, self.version)
        })?;
        if differs || !expected.is_empty() { Err(RemoteFault::Changed) } else { Ok(is_steady) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::remote_client::{PieceSink, ReadStart, RemoteHead, RemoteItem};

    /// One file, behind a connection that breaks at an offset.
    struct Server {
        content: &'static [u8],
        /// `None` if it tells no version.
        modified: Option<i64>,
        breaks_at: usize,
    }

    impl RemoteClient for Server {
        fn list(&self, _: &[u8]) -> Result<Vec<RemoteItem>, RemoteFault> {
            Err(RemoteFault::Denied)
        }

        fn read(
            &self,
            _: &[u8],
            _: ItemKind,
            _: u64,
            start: ReadStart<'_>,
            sink: PieceSink<'_>,
        ) -> Result<bool, RemoteFault> {
            let size = self.content.len() as u64;
            let from =
                self.modified.map_or(Some(0), |at| start(RemoteVersion { size, modified: (at, 0), changed: (0, 0) }));
            let Some(from) = from else { return Ok(false) };
            for at in (from as usize..self.content.len()).step_by(2) {
                if at == self.breaks_at {
                    return Err(RemoteFault::Silent("reset".into()));
                }
                if !sink(Bytes::from_static(&self.content[at..at + 2])) {
                    return Ok(false);
                }
            }
            Ok(true)
        }

        fn read_head(&self, _: &[u8], _: u64, _: u32) -> Result<RemoteHead, RemoteFault> {
            Err(RemoteFault::Denied)
        }

        fn describe(&self) -> String {
            String::new()
        }
    }

    /// All that comes if `abcdefgh` is interrupted after four bytes, and how the second try ends.
    fn resumed(
        first: Option<i64>,
        content: &'static [u8],
        modified: Option<i64>,
    ) -> (Vec<u8>, Result<bool, RemoteFault>) {
        let mut bookmark = ReadBookmark::default();
        let mut all = Vec::new();
        let mut read = |server: Server| {
            bookmark.read_on(&server, b"file", ItemKind::File, 8, &mut |piece, _| {
                all.extend(piece);
                true
            })
        };
        read(Server { content: b"abcdefgh", modified: first, breaks_at: 4 }).unwrap_err();
        let end = read(Server { content, modified, breaks_at: usize::MAX });
        (all, end)
    }

    #[test]
    fn reading_goes_on_only_in_the_same_version() {
        // What is before the overlap is not fetched again.
        assert_eq!(resumed(Some(1), b"??cdefgh", Some(1)), (b"abcdefgh".to_vec(), Ok(true)));
        let refused = (b"abcd".to_vec(), Err(RemoteFault::Changed));
        assert_eq!(resumed(Some(1), b"abcdEFGH", Some(2)), refused);
        assert_eq!(resumed(Some(1), b"abcdefghij", Some(1)), refused);
        assert_eq!(resumed(Some(1), b"ABCDEFGH", Some(1)), refused);
        assert_eq!(resumed(Some(1), b"cdcdcdcd", None), refused);
        assert_eq!(resumed(None, b"abcdefgh", None), (b"abcd".to_vec(), Err(broke())));
    }
}
