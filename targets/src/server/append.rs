//! Takes the body of an append from the network to the file. The connection may break or stall at any byte.
//!
//! An append must begin exactly at the file's end, so no request can overwrite stored bytes. Its quota is reserved
//! before the body is read. One piece is written and hashed on a blocking thread while the next one arrives. Bytes that
//! came before a break are kept and charged: the client asks for the offset and resumes there.

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix_web::web::Payload;
use futures_core::Stream;
use tokio::task::JoinHandle;

use super::refusal::ServerRefusal;
use super::tokens::TokenBearer;
use super::uploads::{UploadFile, UploadKey, filled, fits_sector};
use super::{TargetServer, failed_thread};
use crate::errors::TargetError;
use crate::limits::{
    APPEND_LEN_MAX, APPEND_PAUSE_MAX, APPEND_RATE_MIN, DISK_RESERVE, PIECE_LEN, REQUEST_TIME, SYSTEM_LEN_MAX,
    WRITER_HOLD,
};
use crate::protocol::ProblemCode;
use crate::target::Target;

/// An append as it was announced.
pub(super) struct AnnouncedAppend {
    pub key: UploadKey,
    pub who: TokenBearer,
    pub writer: String,
    pub offset: u64,
    pub len: u64,
}

/// The next chunk of a body. A pause that is too long ends it.
pub(super) async fn next(payload: &mut Payload) -> Option<Result<bytes::Bytes, ServerRefusal>> {
    let chunk = std::future::poll_fn(|cx| Pin::new(&mut *payload).poll_next(cx));
    let broken = || ServerRefusal::new(ProblemCode::BadRequest, "the request body was truncated");
    match tokio::time::timeout(APPEND_PAUSE_MAX, chunk).await {
        Ok(chunk) => chunk.map(|c| c.map_err(|_| broken())),
        Err(_) => Some(Err(broken())),
    }
}

/// The file and the buffer for reuse, the result of the write, and the server. That is dropped last, because it holds
/// the lock of the data directory.
type Written = (UploadFile, Vec<u8>, Result<(), TargetError>, Arc<TargetServer>);

/// Writes pieces one after another, off the thread that reads the network.
struct Writing {
    /// A piece may still be written when nobody waits for it any more.
    server: Arc<TargetServer>,
    sink: Option<UploadFile>,
    spare: Vec<u8>,
    running: Option<JoinHandle<Written>>,
}

impl Writing {
    /// Waits for the running write.
    async fn settle(&mut self) -> Result<(), ServerRefusal> {
        let Some(running) = self.running.take() else { return Ok(()) };
        let (sink, buf, result, _) = running.await.map_err(failed_thread)?;
        self.spare = buf;
        // After a failed write this handle must not be used: its file is opened again.
        result?;
        self.sink = Some(sink);
        Ok(())
    }

    /// Starts to write a piece, and returns an empty buffer for the next one.
    async fn write(&mut self, piece: Vec<u8>) -> Result<Vec<u8>, ServerRefusal> {
        self.settle().await?;
        let Some(mut sink) = self.sink.take() else {
            return Err(ServerRefusal::new(ProblemCode::NotHeld, "an earlier write failed: start again"));
        };
        let alone = self.server.clone();
        self.running = Some(tokio::task::spawn_blocking(move || {
            let result = sink.append(&piece);
            (sink, piece, result, alone)
        }));
        let mut next = std::mem::take(&mut self.spare);
        next.clear();
        next.reserve(PIECE_LEN);
        Ok(next)
    }
}

impl TargetServer {
    /// Takes an append, and returns the new length of the file.
    pub(super) async fn append(
        self: Arc<Self>,
        announced: AnnouncedAppend,
        mut payload: Payload,
    ) -> Result<u64, ServerRefusal> {
        if announced.len > APPEND_LEN_MAX {
            let mut refusal = ServerRefusal::new(ProblemCode::TooLarge, "the append exceeds the size limit");
            refusal.limit = Some(APPEND_LEN_MAX);
            return Err(refusal);
        }
        fits_sector(announced.offset, announced.len)?;
        let turn = tokio::time::timeout(REQUEST_TIME, self.appends.acquire()).await;
        let Ok(Ok(_turn)) = turn else {
            return Err(ServerRefusal::new(ProblemCode::Busy, "too much data is being written at once"));
        };
        let slot = self.uploads.held_by(announced.key, &announced.writer)?;
        let Ok(mut slot) = tokio::time::timeout(WRITER_HOLD, slot.lock_owned()).await else {
            return Err(ServerRefusal::new(ProblemCode::Busy, "an earlier append has not finished"));
        };
        let held = filled(&self, announced.key, &mut slot).await?;
        if held != announced.offset {
            return Err(ServerRefusal::offset(held, announced.offset));
        }
        // A zone must write its metadata before it can delete anything, so short metadata may use the reserve.
        let len_max = SYSTEM_LEN_MAX.max(2 * self.accounts.system_len(&announced.who.name));
        let is_system =
            self.uploads.is_system(announced.key) && announced.offset.saturating_add(announced.len) <= len_max;
        let free = self.target.capabilities().free_bytes.unwrap_or(0);
        if !is_system && free < announced.len.saturating_add(DISK_RESERVE) {
            return Err(ServerRefusal::new(ProblemCode::Full, "the disk is full"));
        }
        let mut space = self.accounts.reserve(&announced.who, announced.len, is_system)?;
        let server = self.clone();
        let spare = Vec::with_capacity(PIECE_LEN);
        let mut writing = Writing { server, sink: slot.take(), spare, running: None };
        // A client that sends a byte now and then must not hold its turn for ever.
        let time = APPEND_PAUSE_MAX + Duration::from_secs(announced.len / APPEND_RATE_MIN);
        let taken = tokio::time::timeout(time, self.take(&announced, &mut payload, &mut writing)).await;
        let taken = taken.unwrap_or_else(|_| {
            Err(ServerRefusal::new(ProblemCode::BadRequest, "the request body arrived too slowly"))
        });
        let settled = writing.settle().await;
        *slot = writing.sink.take();
        // After any interruption, the file's length says how much is held.
        let now = filled(&self, announced.key, &mut slot).await?;
        space.keep(now.saturating_sub(held));
        taken.and(settled)?;
        self.uploads.appended(announced.key, now);
        Ok(now)
    }

    async fn take(
        &self,
        announced: &AnnouncedAppend,
        payload: &mut Payload,
        writing: &mut Writing,
    ) -> Result<(), ServerRefusal> {
        let mut piece = Vec::with_capacity(PIECE_LEN);
        let mut left = announced.len;
        let mut seen = Instant::now();
        let mut result = Ok(());
        while let Some(chunk) = next(payload).await {
            let chunk = match chunk {
                Ok(chunk) if chunk.len() as u64 <= left => chunk,
                Ok(_) => {
                    result =
                        Err(ServerRefusal::new(ProblemCode::BadRequest, "the request body is longer than declared"));
                    break;
                }
                Err(e) => {
                    result = Err(e);
                    break;
                }
            };
            left -= chunk.len() as u64;
            if seen.elapsed() > WRITER_HOLD / 10 {
                self.uploads.touch(announced.key, &announced.writer);
                seen = Instant::now();
            }
            let mut rest = &chunk[..];
            while piece.len() + rest.len() >= PIECE_LEN {
                let (now, later) = rest.split_at(PIECE_LEN - piece.len());
                piece.extend_from_slice(now);
                piece = writing.write(piece).await?;
                rest = later;
            }
            piece.extend_from_slice(rest);
        }
        if !piece.is_empty() {
            writing.write(piece).await?;
        }
        if result.is_ok() && left > 0 {
            return Err(ServerRefusal::new(ProblemCode::BadRequest, "the request body was truncated"));
        }
        result
    }
}
