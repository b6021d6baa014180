//! Parts that all network targets share: requests with limits, and the list of sectors being written.
//!
//! The calls of a [`Target`](crate::Target) block, and may come from any thread, also one that runs futures: they are
//! carried out on a small runtime of this crate's own.

mod body;
mod buffers;
pub(crate) mod object_names;
mod open_sectors;
pub(crate) mod parts;
mod retry_policy;
#[cfg(test)]
pub(crate) mod served;
mod upload_pacing;
mod watchdog;
mod wire;
mod write_order;
mod writer;

use std::any::Any;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::mpsc;

use futures_util::future::BoxFuture;
use tokio::runtime::Runtime;

pub(crate) use body::PacedBody;
pub(crate) use buffers::BufferPool;
pub(crate) use open_sectors::SectorHold;
pub(crate) use retry_policy::{Backoff, RetryPolicy};
pub(crate) use upload_pacing::Cadence;
pub(crate) use watchdog::{LastHeard, Watchdog};
pub use wire::how_to_certify;
pub(crate) use wire::{HttpAnswer, Wire, WireError, WireRequest, causes, code_of, is_name, reasons, request_ms};
pub(crate) use write_order::wait_for_turn;
pub(crate) use writer::{MultipartWriter, WriterStart};

use crate::errors::{Op, TargetError};
use crate::transfer::rate_limit::Flow;
use crate::transfer::runtime::runtime;

/// Runs one request of a client, which is shared with what it opened.
pub(crate) fn run<C, T, F>(
    client: &Arc<C>,
    op: Op,
    what: &str,
    request: impl FnOnce(Arc<C>) -> F,
) -> Result<T, TargetError>
where
    T: Send + 'static,
    F: Future<Output = Result<T, TargetError>> + Send + 'static,
{
    wait(RetryPolicy::of(op), request(client.clone())).map_err(|source| TargetError::Io {
        op,
        what: what.to_owned(),
        source,
    })?
}

/// Runs a future and waits for its result. Every future here has its own timeout.
pub(crate) fn wait<T: Send + 'static>(
    timeouts: RetryPolicy,
    future: impl Future<Output = T> + Send + 'static,
) -> io::Result<T> {
    let answer = wait_boxed(runtime()?, timeouts, Box::pin(async move { Box::new(future.await) as TaskOutput }));
    let answer = answer.and_then(|answer| answer.downcast().ok());
    answer.map(|answer| *answer).ok_or_else(|| io::Error::other(t!("a request ended unexpectedly")))
}

type TaskOutput = Box<dyn Any + Send>;

/// Not generic, or the compiler would build a task and a channel for each kind of request.
fn wait_boxed(runtime: &Runtime, timeouts: RetryPolicy, future: BoxFuture<'static, TaskOutput>) -> Option<TaskOutput> {
    let (tx, rx) = mpsc::sync_channel(1);
    let future = Flow::inherit(future);
    runtime.spawn(async move {
        // The caller waits for the result.
        let _ = tx.send(timeouts.with(future).await);
    });
    rx.recv().ok()
}
