//! The body of an HTTP request, handed to its connection in the pieces that the upload limit allows.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};

use super::Watchdog;
use crate::transfer::rate_limit::Flow;

/// Also without a limit a body goes in pieces: they show progress, and a limit may come.
const FRAME_LEN_MAX: usize = 256 << 10;

pub(crate) struct PacedBody {
    rest: Bytes,
    flow: Flow,
    watchdog: Watchdog,
    next_len: Option<Pin<Box<dyn Future<Output = usize> + Send + Sync>>>,
}

impl PacedBody {
    pub fn new(bytes: Bytes, watchdog: &Watchdog) -> Self {
        Self { rest: bytes, flow: Flow::current(), watchdog: watchdog.clone(), next_len: None }
    }
}

impl Body for PacedBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let body = self.get_mut();
        if body.rest.is_empty() {
            return Poll::Ready(None);
        }
        let wanted = body.rest.len().min(FRAME_LEN_MAX);
        let next_len = body.next_len.get_or_insert_with(|| Box::pin(body.flow.clone().next_frame(wanted)));
        let len = ready!(next_len.as_mut().poll(cx));
        body.next_len = None;
        body.watchdog.sent();
        Poll::Ready(Some(Ok(Frame::data(body.rest.split_to(len)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.len() as u64)
    }
}
