//! Writes an object atomically.

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::io::Read;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, header};

use super::{BucketRequest, Object, Objects, PendingRequest, encode, is_kept, text};
use crate::errors::{Op, TargetError};
use crate::transfer::net::HttpAnswer;

const PART_LEN_MIN: u64 = 8 << 20;
/// S3's limit.
const PARTS_MAX: u64 = 10_000;
/// Bytes in flight, unless one part is longer.
const SENDING_LEN: u64 = 32 << 20;

impl Objects {
    /// Puts an object of this key, size and headers, over one that is there.
    pub fn put(&self, object: &Object, mut content: impl Read) -> Result<(), TargetError> {
        let unclear = |reason: &'static str| TargetError::Protocol {
            op: Op::Write,
            what: self.client.url().into(),
            reason: reason.into(),
        };
        let header = |(name, value): &(String, Vec<u8>)| {
            Some((HeaderName::try_from(name).ok()?, HeaderValue::from_bytes(value).ok()?))
        };
        // The signer takes only text.
        let headers = object
            .headers
            .iter()
            .filter(|(name, _)| is_kept(name))
            .map(|pair| str::from_utf8(&pair.1).ok().and(header(pair)));
        let headers: HeaderMap =
            headers.collect::<Option<_>>().ok_or_else(|| unclear("its metadata cannot be sent"))?;
        if object.size <= PART_LEN_MIN {
            return self
                .send(Method::PUT, object, String::new(), headers, self.take(&mut content, object.size)?)
                .wait()
                .map(drop);
        }
        let begun = self.send(Method::POST, object, "?uploads=".into(), headers, Bytes::new()).wait()?;
        let id = crate::transfer::xml::text_of(&begun.body, "UploadId")
            .ok_or_else(|| unclear("its response cannot be parsed"))?;
        let upload = format!("uploadId={}", encode(&id, false));
        self.put_parts(object, &upload, content).inspect_err(|_| {
            // Also after Ctrl-C. The first error is more useful than this one.
            let anyway = Self { stop: Default::default(), ..self.clone() };
            drop(anyway.send(Method::DELETE, object, format!("?{upload}"), HeaderMap::new(), Bytes::new()).wait());
        })
    }

    fn put_parts(&self, object: &Object, upload: &str, mut content: impl Read) -> Result<(), TargetError> {
        let part_len = PART_LEN_MIN.max(object.size.div_ceil(PARTS_MAX));
        let count = object.size.div_ceil(part_len);
        let mut sending = VecDeque::new();
        let mut list = String::new();
        for n in 1..=count {
            let part = self.take(&mut content, part_len.min(object.size - (n - 1) * part_len))?;
            sending.push_back((
                n,
                self.send(Method::PUT, object, format!("?partNumber={n}&{upload}"), HeaderMap::new(), part),
            ));
            while (n == count || sending.len() as u64 * part_len >= SENDING_LEN)
                && let Some((n, sent)) = sending.pop_front()
            {
                let answer = sent.wait()?;
                let etag = quick_xml::escape::escape(text(&answer.headers, header::ETAG));
                let _ = write!(list, "<Part><PartNumber>{n}</PartNumber><ETag>{etag}</ETag></Part>");
            }
        }
        let list = format!("<CompleteMultipartUpload>{list}</CompleteMultipartUpload>");
        self.send(Method::POST, object, format!("?{upload}"), HeaderMap::new(), list.into()).wait().map(drop)
    }

    fn take(&self, content: &mut impl Read, len: u64) -> Result<Bytes, TargetError> {
        let mut bytes = vec![0; len as usize];
        content.read_exact(&mut bytes).map_err(|source| TargetError::Io {
            op: Op::Write,
            what: self.client.url().into(),
            source,
        })?;
        Ok(bytes.into())
    }

    fn send(
        &self,
        method: Method,
        object: &Object,
        query: String,
        headers: HeaderMap,
        body: Bytes,
    ) -> PendingRequest<HttpAnswer> {
        self.begin(Op::Write, &object.key, |all, key| async move {
            all.ask(BucketRequest { headers, body, ..all.about(method, &key, &query)? }).await
        })
    }
}
