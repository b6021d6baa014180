//! A long range as one request, whose answer is taken piece by piece.
//!
//! Nothing is repeated here, and no redirection is followed. After any failure the caller reads the rest with ordinary
//! requests, which do both.

use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, StatusCode};

use super::{Flow, Watchdog, Wire, WireError, WireRequest, is_range, reasons, request_ms};

/// The rest of an answer. Dropping it closes the connection.
pub(crate) struct OpenRange {
    response: reqwest::Response,
    received: Bytes,
}

async fn in_time<T>(watchdog: &Watchdog, work: impl Future<Output = Result<T, WireError>>) -> Result<T, WireError> {
    let silence = request_ms(0);
    Flow::current().run(watchdog.watch(silence, work)).await?.ok_or(WireError::TimedOut(silence))?
}

/// Some servers send a range with the status of a whole file.
fn expect_range(asked: &HeaderMap, status: StatusCode, answer: &HeaderMap) -> Result<(), WireError> {
    match status {
        StatusCode::OK | StatusCode::PARTIAL_CONTENT if is_range(asked, answer) => Ok(()),
        StatusCode::PARTIAL_CONTENT => Err(WireError::Nonsense(t!("it sent the wrong byte range"))),
        status => Err(WireError::status(status, String::new())),
    }
}

impl Wire {
    /// Sends a request for a range. The answer must name exactly this range.
    pub async fn open_range(&self, ask: WireRequest) -> Result<OpenRange, WireError> {
        let url = ask.url.parse().map_err(|_| WireError::Nonsense(t!("the URL cannot be used")))?;
        let sent = self.client_for(&url)?.get(url).headers(ask.headers.clone()).send();
        let watchdog = Watchdog::new(&self.heard);
        let response =
            in_time(&watchdog, async { sent.await.map_err(|e| WireError::Unreachable(reasons(&e))) }).await?;
        expect_range(&ask.headers, response.status(), response.headers())?;
        Ok(OpenRange { response, received: Bytes::new() })
    }

    /// The next `len` bytes.
    pub async fn read_on(&self, open: &mut OpenRange, len: usize) -> Result<Bytes, WireError> {
        let watchdog = Watchdog::new(&self.heard);
        let fill = async {
            let mut piece = BytesMut::with_capacity(len);
            while piece.len() < len {
                if open.received.is_empty() {
                    open.received = open.response.chunk().await.ok().flatten().ok_or(WireError::Short)?;
                    self.received.fetch_add(open.received.len() as u64, Ordering::Relaxed);
                    watchdog.received(open.received.len());
                }
                piece.extend_from_slice(&open.received.split_to(open.received.len().min(len - piece.len())));
            }
            Ok(piece.freeze())
        };
        in_time(&watchdog, fill).await
    }
}

#[cfg(test)]
mod tests {
    use http::header::{CONTENT_RANGE, RANGE};

    use super::*;

    #[test]
    fn an_answer_counts_if_it_names_the_range_whether_its_status_is_200_or_206() {
        let asked = HeaderMap::from_iter([(RANGE, "bytes=5-9".parse().unwrap())]);
        let counts = |status, range: Option<&str>| {
            let answer = range.map(|range| (CONTENT_RANGE, range.parse().unwrap())).into_iter().collect();
            expect_range(&asked, StatusCode::from_u16(status).unwrap(), &answer).is_ok()
        };
        assert_eq!([200, 206, 416].map(|status| counts(status, Some("bytes 5-9/20"))), [true, true, false]);
        assert!(!counts(200, None) && !counts(206, Some("bytes 0-4/20")));
    }
}
