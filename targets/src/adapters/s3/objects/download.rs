//! Reads one version of an object, several pieces at a time.

use std::collections::VecDeque;
use std::io::{self, Read};

use bytes::{Buf, Bytes};
use http::{HeaderValue, Method, StatusCode, header};

use super::{Object, Objects, PendingRequest, described, text, unclear};
use crate::errors::Op;
use crate::transfer::net::WireError;

pub const PIECE_LEN: u64 = 4 << 20;
const PIECES_AHEAD: usize = 4;

/// The content of an object. A read fails if the object is replaced meanwhile.
pub struct ObjectDownload {
    pub object: Object,
    from: Objects,
    piece: Bytes,
    /// The offset up to which pieces were asked for.
    asked: u64,
    ahead: VecDeque<PendingRequest<Bytes>>,
}

impl Objects {
    /// Begins to read an object that probably has this size.
    pub fn get(&self, key: &str, size: u64) -> PendingRequest<ObjectDownload> {
        self.begin(Op::Read, key, move |from, key| async move {
            // An empty object has no range.
            let (object, piece) = match from.piece(&key, (size > PIECE_LEN).then_some(0)).await {
                Err(WireError::Endless(_)) => from.piece(&key, Some(0)).await,
                Err(WireError::Status { status: StatusCode::RANGE_NOT_SATISFIABLE, .. }) => {
                    from.piece(&key, None).await
                }
                other => other,
            }?;
            Ok(ObjectDownload { asked: piece.len() as u64, object, from, piece, ahead: VecDeque::new() })
        })
    }

    /// Begins to read the first `len` bytes of an object that is not empty.
    pub fn get_head(&self, key: &str, len: u64) -> PendingRequest<(Object, Vec<u8>)> {
        self.begin(Op::Read, key, move |from, key| async move {
            let (object, head) = from.range(&key, Some(0), len).await?;
            Ok((object, head.to_vec()))
        })
    }

    /// The piece at an offset, or the whole of a short object.
    async fn piece(&self, key: &str, at: Option<u64>) -> Result<(Object, Bytes), WireError> {
        self.range(key, at, PIECE_LEN).await
    }

    async fn range(&self, key: &str, at: Option<u64>, len_max: u64) -> Result<(Object, Bytes), WireError> {
        let mut request = self.about(Method::GET, key, "")?;
        request.answer_max = PIECE_LEN;
        if let Some(at) = at {
            let range = HeaderValue::try_from(format!("bytes={at}-{}", at + len_max - 1)).map_err(|_| unclear())?;
            request.headers.insert(header::RANGE, range);
        }
        let answer = self.ask(request).await?;
        let at = at.unwrap_or(0);
        let len = answer.body.len() as u64;
        let size = match text(&answer.headers, header::CONTENT_RANGE) {
            "" => (at == 0 && answer.status == StatusCode::OK).then_some(len),
            range => range.strip_prefix(&format!("bytes {at}-")).and_then(|rest| rest.split_once('/')?.1.parse().ok()),
        };
        let size = size.filter(|size| len == size.saturating_sub(at).min(len_max)).ok_or_else(unclear)?;
        Ok((described(key.to_owned(), size, &answer.headers), answer.body))
    }
}

impl ObjectDownload {
    fn ask_ahead(&mut self) {
        while self.ahead.len() < PIECES_AHEAD && self.asked < self.object.size {
            let version = |object: &Object| (object.size, object.etag.clone(), object.modified_ms);
            let at = self.asked;
            let first = version(&self.object);
            self.ahead.push_back(self.from.begin(Op::Read, &self.object.key, move |from, key| async move {
                let (now, piece) = from.piece(&key, Some(at)).await?;
                if version(&now) == first {
                    Ok(piece)
                } else {
                    Err(WireError::Nonsense(t!("the object was replaced while it was read")))
                }
            }));
            self.asked += PIECE_LEN;
        }
    }
}

impl Read for ObjectDownload {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.ask_ahead();
        if self.piece.is_empty()
            && let Some(next) = self.ahead.pop_front()
        {
            self.piece = next.wait().map_err(io::Error::other)?;
        }
        (&mut self.piece).reader().read(buf)
    }
}
