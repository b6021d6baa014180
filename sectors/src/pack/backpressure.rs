//! The first stage could read much faster than sectors are written. Its outlet applies backpressure: each piece waits
//! for a permit. Pieces are numbered without gaps, because the last stage waits for each number in turn.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;

use crossbeam_channel::{Receiver, Sender};

use super::work::{PieceBody, WorkPiece};
use super::{PackContext, PackError};

/// No more pieces can be sent: the packing was interrupted, or the later stages have ended.
pub(super) struct PipelineClosed;

pub(super) struct PieceSender<'a> {
    shared: &'a PackContext<'a>,
    permits: &'a Receiver<()>,
    out: &'a Sender<WorkPiece>,
    seq: u64,
    /// Permits that were taken and not used yet.
    held: usize,
    /// The first fingerprints of the last large files, which the index may not have yet.
    beginnings: VecDeque<[u8; 32]>,
}

impl<'a> PieceSender<'a> {
    pub fn new(shared: &'a PackContext<'a>, permits: &'a Receiver<()>, out: &'a Sender<WorkPiece>) -> Self {
        Self { shared, permits, out, seq: 0, held: 0, beginnings: VecDeque::new() }
    }

    pub fn is_stopped(&self) -> bool {
        self.shared.progress.stop.load(Ordering::Relaxed)
    }

    /// The first stage's result after a failed send. If the later stages have ended, they report the error themselves.
    pub fn ended(&self) -> Result<(), PackError> {
        if self.is_stopped() { Err(PackError::Interrupted) } else { Ok(()) }
    }

    fn hold(&mut self, count: usize) -> Result<(), PipelineClosed> {
        while self.held < count {
            self.permits.recv().map_err(|_| PipelineClosed)?;
            self.held += 1;
        }
        Ok(())
    }

    /// Notes the first chunk of a large file. If a file that may still be under way began with the same, this waits
    /// until all pieces are placed, so that the index has that file's chunks.
    pub fn await_duplicate(&mut self, fingerprint: [u8; 32]) -> Result<(), PipelineClosed> {
        let all = self.permits.capacity().unwrap_or_default();
        if self.beginnings.contains(&fingerprint) {
            self.beginnings.clear();
            return self.hold(all);
        }
        self.beginnings.push_front(fingerprint);
        self.beginnings.truncate(all);
        Ok(())
    }

    /// Waits for a permit, and sends a piece that makes at most `tar_bound` bytes of tar.
    pub fn send(&mut self, body: PieceBody, tar_bound: u64) -> Result<(), PipelineClosed> {
        if self.is_stopped() {
            return Err(PipelineClosed);
        }
        self.hold(1)?;
        self.held -= 1;
        self.shared.fed.fetch_add(tar_bound, Ordering::SeqCst);
        let piece = WorkPiece { seq: self.seq, tar_bound, body };
        self.seq += 1;
        self.out.send(piece).map_err(|_| PipelineClosed)
    }
}
