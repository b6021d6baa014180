//! One stored file as a download, for REST and the console.
//!
//! The answer begins only when the first piece has been read, so most failures get a proper message. It names its
//! length, and a later failure breaks the connection: no client takes a part for the whole.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use actix_web::HttpResponse;
use actix_web::body::{BodySize, MessageBody};
use actix_web::http::header::{CACHE_CONTROL, CONTENT_DISPOSITION};
use actix_web::web::{Bytes, Data};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tracing::warn;
use zoneward_actors::restore::history::{History, content};
use zoneward_actors::zone::errors::ZoneError;
use zoneward_sectors::entry::Kind;
use zoneward_sectors::ids::CheckpointId;

use super::file_jobs::unread;
use super::names::segment;
use super::queries::files::{checkpoint, stored_name};
use super::{Api, HttpResult, Problem};

/// Downloads at once.
const AT_ONCE: usize = 4;
/// Bytes that each reads ahead.
const AHEAD_LEN: u64 = 8 << 20;

pub struct Downloads(Arc<Semaphore>);

impl Default for Downloads {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(AT_ONCE)))
    }
}

/// Bytes of the file, with the length of all of it.
type Piece = Result<(Bytes, u64), Problem>;

pub async fn download(api: &Data<Api>, of: &str, on: Option<&str>) -> HttpResult {
    let (name, checkpoint) = (stored_name("of", of)?, checkpoint(&api.now(), on)?.id);
    let busy = |_| Problem::too_many(&format!("{AT_ONCE} downloads are running on this device"), 5);
    let place = Arc::new(api.downloads.0.clone().try_acquire_owned().map_err(busy)?);
    let ((to, mut pieces), attachment) = (mpsc::channel(1), attachment(&name));
    let (own, held) = (api.clone(), place.clone());
    let feed = move || {
        let failed = read(&own, checkpoint, &name, &to).err();
        drop(held);
        failed.map(|problem| to.blocking_send(Err(problem)));
    };
    std::thread::Builder::new().name("download".into()).spawn(feed).map_err(|e| Problem::internal(e.to_string()))?;
    let (first, len) = pieces.recv().await.ok_or_else(|| Problem::internal("the daemon stops"))??;
    let first = Some(first).filter(|first| !first.is_empty());
    let mut answer = HttpResponse::Ok();
    answer.content_type("application/octet-stream").insert_header((CONTENT_DISPOSITION, attachment));
    // A proxy must not put the file on its own disk.
    answer.insert_header((CACHE_CONTROL, "no-store")).insert_header(("X-Accel-Buffering", "no"));
    Ok(answer.body(Body { len, left: len, first, pieces, _place: place }))
}

/// Sends at least one piece, until the file ends or nobody takes it.
fn read(api: &Api, checkpoint: CheckpointId, name: &[u8], to: &mpsc::Sender<Piece>) -> Result<(), Problem> {
    let failed = |e: ZoneError| unread(api, e);
    let zone = api.node.zone(None).map_err(failed)?;
    let entry = History::watched(&zone, Arc::default()).entry(checkpoint, name).map_err(failed)?;
    let file = entry.ok_or_else(|| Problem::not_found("the backup does not hold this path"))?;
    if file.meta.kind != Kind::File {
        return Err(Problem::value("of", "only a file can be downloaded: restore a folder or a link"));
    }
    let len = file.extents.sums().len;
    let pieces = content(&zone, file, AHEAD_LEN).map(|piece| piece.map(Bytes::from_owner));
    for piece in pieces.chain((len == 0).then(|| Ok(Bytes::new()))) {
        if to.blocking_send(Ok((piece.map_err(|e| failed(e.into()))?, len))).is_err() {
            break;
        }
    }
    Ok(())
}

/// A browser saves the file under its own name, and never shows it: a stored page must not run as one of the console.
fn attachment(path: &[u8]) -> String {
    let name =
        String::from_utf8_lossy(path.rsplit(|b| *b == b'/').next().unwrap_or_default()).replace(char::is_control, "_");
    let plain = name.replace(|c: char| !c.is_ascii() || "\"\\%".contains(c), "_");
    format!("attachment; filename=\"{plain}\"; filename*=UTF-8''{}", segment(&name))
}

struct Body {
    len: u64,
    left: u64,
    first: Option<Bytes>,
    pieces: mpsc::Receiver<Piece>,
    _place: Arc<OwnedSemaphorePermit>,
}

impl MessageBody for Body {
    type Error = io::Error;

    fn size(&self) -> BodySize {
        BodySize::Sized(self.len)
    }

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Bytes>>> {
        let piece = match self.first.take() {
            Some(first) => first,
            None if self.left == 0 => return Poll::Ready(None),
            None => match ready!(self.pieces.poll_recv(cx)) {
                Some(Ok((piece, _))) => piece,
                ended => {
                    let code = ended.and_then(Result::err).map(|problem| format!("ZW-{}", problem.failure.code));
                    warn!(error = code, left = self.left, "a download was broken off: its content cannot be read");
                    return Poll::Ready(Some(Err(io::ErrorKind::UnexpectedEof.into())));
                }
            },
        };
        self.left -= piece.len() as u64;
        Poll::Ready(Some(Ok(piece)))
    }
}
