//! Reads a long range of a sector with one request.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderValue, Method, header};

use super::S3Reader;
use super::client::{encode, of_wire};
use super::dialect::BucketRequest;
use crate::errors::{Op, TargetError};
use crate::target::RangeStream;
use crate::transfer::net::run;

pub(super) fn open(reader: &S3Reader, range: Range<u64>) -> Result<RangeStream, TargetError> {
    let op = Op::Read;
    let client = reader.client.clone();
    let what = reader.what.clone();
    let version = reader.version.as_ref().map(|id| format!("?versionId={}", encode(id, false))).unwrap_or_default();
    let rest = format!("/{}{version}", encode(client.path(&reader.key).as_ref(), true));
    let asked = HeaderValue::try_from(format!("bytes={}-{}", range.start, range.end - 1));
    let headers = asked.into_iter().map(|value| (header::RANGE, value)).collect();
    let request =
        BucketRequest { method: Method::GET, rest, headers, body: Bytes::new(), answer_max: range.end - range.start };
    let ask = client.bucket_client.signed(&request).map_err(|e| of_wire(op, &what, &e))?;
    let open = run(&client, op, &what, |c| async move { Ok(c.bucket_client.wire.open_range(ask).await) })?;
    let open = Arc::new(tokio::sync::Mutex::new(open.map_err(|e| of_wire(op, &what, &e))?));
    Ok(Box::new(move |len| {
        let open = open.clone();
        let piece = run(&client, op, &what, |c| async move {
            Ok(c.bucket_client.wire.read_on(&mut *open.lock().await, len).await)
        })?;
        piece.map_err(|e| of_wire(op, &what, &e))
    }))
}
