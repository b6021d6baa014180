//! A stream, such as a database dump or an object of a bucket, has no known length and can be read only once. So it is
//! never one tar member: it is cut into chunks as it comes, and sent on in pieces.
//!
//! A dump changes in many places, so its chunks are short at first; they grow at 8 GiB and at 64 GiB. The entry gets
//! its size from the last piece. A read error ends the stream, and then the file counts as unread. A dump also notes
//! the error itself, and fails its source.

use std::io::{self, ErrorKind, Read};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::PackContext;
use super::backpressure::{PieceSender, PipelineClosed};
use super::cutter::{BUFFER_LEN, PIECE_LEN, READ_LEN};
use super::tracking::BlockTracking;
use super::work::{LargeEnd, LargeFile, PieceBody, PiecePart, StoreMode};
use crate::dedup::chunk::ChunkSizes;
use crate::format::frames::FrameWriter;
use crate::ransomware::content_profile::{ProfileReader, is_named_in_place};
use crate::scan::diff::ChangedDuringRead;
use crate::scan::walk::FallbackEntry;
use crate::tree::entry::{Meta, Xattrs};

/// The origin of a stream, which decides the length of its chunks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StreamOrigin {
    Program,
    /// A file that does not compress, such as a film, is replaced whole or never. It is cut like a local one.
    File,
}

/// Whether a file's second read does not compress. The first may be a header that does.
fn is_packed(beginning: &[u8]) -> bool {
    let is_worth = |sample| FrameWriter::new(1)?.worth_compressing(sample);
    matches!(beginning.get(READ_LEN..2 * READ_LEN).map(is_worth), Some(Ok(false)))
}

/// How a stream ended. The error [`ChangedDuringRead`] is no failure: the content is complete, but changed while it was
/// read.
fn end_of_stream(error: Option<io::Error>) -> LargeEnd {
    let unsteady = match error.as_ref().and_then(io::Error::get_ref) {
        Some(cause) => cause.is::<ChangedDuringRead>(),
        None => false,
    };
    let error = if unsteady { None } else { error };
    LargeEnd { unsteady, full: true, error, ..LargeEnd::default() }
}

pub(super) fn feed(
    shared: &PackContext<'_>,
    out: &mut PieceSender<'_>,
    path: &[u8],
    meta: Meta,
    (xattrs, fallback): (Xattrs, FallbackEntry),
    origin: StreamOrigin,
    mut content: impl Read,
) -> Result<(), PipelineClosed> {
    shared.progress.current.tell(path);
    let mut buf = shared.buffers.take_full(BUFFER_LEN);
    let mut parts = Vec::new();
    // The buffer begins `at` this offset. It has `used` bytes, of which the first `cut` are chunks.
    let mut at: u64 = 0;
    let mut used: usize = 0;
    let mut cut: usize = 0;
    let mut is_undecided = origin == StreamOrigin::File && !is_named_in_place(path);
    let mut fixed: Option<ChunkSizes> = None;
    let mut form = None;
    loop {
        let (added, error) = match content.read(&mut buf[used..used + READ_LEN]) {
            Ok(added) => (added, None),
            Err(e) if e.kind() == ErrorKind::Interrupted => continue,
            Err(e) => (0, Some(e)),
        };
        shared.progress.read.fetch_add(added as u64, Ordering::Relaxed);
        let mut searched = used - cut;
        let at_end = added == 0;
        used += added;
        if is_undecided && used < 2 * READ_LEN && !at_end {
            continue;
        }
        if is_undecided {
            is_undecided = false;
            if is_packed(&buf[..used]) {
                fixed = Some(ChunkSizes::OF_FILES);
            }
            searched = 0;
        }
        while let Some(len) = shared.chunker.cut_to(
            fixed.unwrap_or(ChunkSizes::of_stream(at + cut as u64)),
            &buf[cut..used],
            searched,
            at_end,
        ) {
            parts.push(PiecePart::Data(len, None));
            cut += len;
            searched = 0;
        }
        if cut < PIECE_LEN && !at_end {
            continue;
        }
        if origin == StreamOrigin::File {
            let has_changed = fallback.lost.is_none() || shared.settings.verifies_all;
            let begin = || ProfileReader::new(path, &buf[..used], at_end, has_changed);
            form.get_or_insert_with(begin).add(at, &buf[..cut]);
        }
        let mut next = shared.buffers.take_full(BUFFER_LEN);
        next[..used - cut].copy_from_slice(&buf[cut..used]);
        // Each piece has the length so far as its size. The entry takes that of the last.
        let size = at + cut as u64;
        let large = Arc::new(LargeFile {
            path: path.to_vec(),
            meta: Meta { size, ..meta },
            xattrs: xattrs.clone(),
            prefix: Vec::new(),
            fallback: fallback.clone(),
            stored: 0,
            tracking: BlockTracking::Never,
        });
        let mut end = if at_end { Some(end_of_stream(error)) } else { None };
        if let Some((end, form)) = end.as_mut().zip(form.as_mut()) {
            end.form = shared.settings.form(path, || form.finish(size));
        }
        let piece = PieceBody::Large { large, mode: StoreMode::Stream, at, head: Vec::new(), buf, parts, pad: 0, end };
        out.send(piece, cut as u64 + 4096)?;
        if at_end {
            shared.buffers.give(next);
            return Ok(());
        }
        buf = next;
        parts = Vec::new();
        at = size;
        used -= cut;
        cut = 0;
    }
}
