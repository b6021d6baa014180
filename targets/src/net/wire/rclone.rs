//! The answers of rclone's WebDAV server. It tells a failure of its drive as a missing file, as a refusal, or as a listing
//! that ends early. None of them may count as the drive's word.

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};

use super::{Ask, HttpAnswer, Wire, WireError};
use crate::flow::{Flow, POLL, Stopped};
use crate::limits::ANSWER_LEN_MAX;
use crate::rclone::Rclone;

/// A shorter body makes no burst, and is paced like any other.
const UPLOAD_LEN_MIN: usize = 128 << 10;

fn is_missing(e: &WireError) -> bool {
    matches!(e, WireError::Status { status: StatusCode::NOT_FOUND, .. })
}

impl Wire {
    pub(super) async fn ask_rclone(&self, rclone: &Arc<Rclone>, ask: &Ask) -> Result<HttpAnswer, WireError> {
        let flow = Flow::current();
        let exchange = Box::pin(self.exchange_with_rclone(rclone, ask));
        let Some(rates) = flow.rates() else { return exchange.await };
        rclone.limit(rates);
        if ask.body.len() < UPLOAD_LEN_MIN {
            return exchange.await;
        }
        let _upload = rclone.begin_upload();
        let limits_change = async {
            while flow.rates() == Some(rates) {
                tokio::time::sleep(POLL).await;
            }
        };
        tokio::select! {
            answer = flow.delegate(ask.body.len(), exchange) => answer,
            // It is tried again under the new ones.
            () = limits_change => Err(Stopped.into()),
        }
    }

    async fn exchange_with_rclone(&self, rclone: &Arc<Rclone>, ask: &Ask) -> Result<HttpAnswer, WireError> {
        let server = rclone.clone();
        let started = tokio::task::spawn_blocking(move || server.client()).await;
        let client = started.unwrap_or_else(|e| Err(e.to_string())).map_err(WireError::Unreachable)?;
        // As a proxy tells that its server is away, so that the request is tried again.
        let failed = || {
            let (status, said) = (StatusCode::BAD_GATEWAY, rclone.last_error());
            WireError::Status { status, code: String::new(), said, wait: None, region: None }
        };
        let look_at = async |url: &str| {
            let headers = HeaderMap::from_iter([(HeaderName::from_static("depth"), HeaderValue::from_static("0"))]);
            let method = Method::from_bytes(b"PROPFIND").unwrap_or_default();
            let look = Ask { method, url: url.into(), headers, body: Bytes::new(), answer_max: ANSWER_LEN_MAX };
            self.exchange(&client, &look).await.map(drop)
        };
        match self.exchange(&client, ask).await {
            Ok(answer) if answer.status == StatusCode::MULTI_STATUS && !is_whole(&answer.body) => Err(failed()),
            Err(e) if is_missing(&e) && ask.method == Method::GET => match look_at(&ask.url).await {
                Err(e) if is_missing(&e) => Err(e),
                _ => Err(failed()),
            },
            // To `MKCOL`, this also says that the folder is there.
            Err(e @ WireError::Status { status: StatusCode::METHOD_NOT_ALLOWED, .. }) => {
                Err(if ask.method == "MKCOL" && look_at(&ask.url).await.is_ok() { e } else { failed() })
            }
            answer => answer,
        }
    }
}

fn is_whole(listing: &[u8]) -> bool {
    listing.trim_ascii_end().ends_with(b"multistatus>")
}
