//! Streams the content of stored files in order, for readers such as downloads that need no restored folder.
//!
//! Small files share segments, so a queue of files is read as one stream and split at the files' ends. An unreadable
//! file must not affect the next one: the stream is then restarted.

use std::collections::VecDeque;
use std::sync::Arc;

use zoneward_sectors::restore::{FilePiece, NoReadableCopy, SequentialFileReader};
use zoneward_sectors::tree::entry::Entry;
use zoneward_sectors::tree::extents::Extents;
use zoneward_zone::Zone;
use zoneward_zone::storage::copy_reader::SectorOpener;

/// The pieces of a file from [`super::History::entry`]. About `ahead` bytes are read before they are asked for.
pub fn content(zone: &Zone, file: Entry, ahead: u64) -> SequentialFileReader {
    SequentialFileReader::new(Arc::new(zone.opener()), *zone.keys().fingerprint_key(), file.extents, ahead)
}

/// Reads a queue of files as if they were one. Alone, each small file would cost a whole segment and a round trip.
pub struct ContentQueue {
    opener: Arc<SectorOpener>,
    ahead: u64,
    files: VecDeque<Extents>,
    /// The stream of the first files. It is dropped after a failure.
    run: Option<JoinedFiles>,
}

/// The first files of the queue, which one reader has.
struct JoinedFiles {
    count: usize,
    pieces: SequentialFileReader,
    /// The piece in which the last file ended, and the bytes of it that are used.
    rest: Option<(FilePiece, usize)>,
}

impl ContentQueue {
    /// About `ahead` bytes are read before they are asked for.
    pub fn new(zone: &Zone, ahead: u64) -> Self {
        Self { opener: Arc::new(zone.opener()), ahead, files: VecDeque::new(), run: None }
    }

    pub fn push(&mut self, file: Extents) {
        self.files.push_back(file);
    }

    fn join(&self) -> JoinedFiles {
        let in_memory: Vec<_> = self.files.iter().map_while(Extents::as_slice).collect();
        let (count, extents) = match in_memory.len() {
            // A list that is in a temporary file is not copied.
            0 => (1, self.files.front().cloned().unwrap_or_default()),
            count => (count, Extents::from(in_memory.concat())),
        };
        let pieces =
            SequentialFileReader::new(self.opener.clone(), *self.opener.fingerprint_key(), extents, self.ahead);
        JoinedFiles { count, pieces, rest: None }
    }

    /// Takes the first file from the queue, and hands its bytes to `take`. The inner error says why the rest of this
    /// file cannot be read. The next file is not affected by that.
    pub fn pop<E>(&mut self, mut take: impl FnMut(&[u8]) -> Result<(), E>) -> Result<Result<(), NoReadableCopy>, E> {
        let mut run = self.run.take().unwrap_or_else(|| self.join());
        let mut left = self.files.pop_front().map_or(0, |file| file.sums().len);
        while left > 0 {
            let (piece, used) = match run.rest.take() {
                Some(rest) => rest,
                None => match run.pieces.next().unwrap_or_else(|| Err(too_short())) {
                    Ok(piece) => (piece, 0),
                    Err(why) => return Ok(Err(why)),
                },
            };
            let len = left.min((piece.len() - used) as u64) as usize;
            take(&piece[used..used + len])?;
            left -= len as u64;
            if used + len < piece.len() {
                run.rest = Some((piece, used + len));
            }
        }
        run.count -= 1;
        if run.count > 0 {
            self.run = Some(run);
        }
        Ok(Ok(()))
    }
}

fn too_short() -> NoReadableCopy {
    NoReadableCopy { why: t!("a reader thread exited unexpectedly"), damage: false, owner_only: false }
}
