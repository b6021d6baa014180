//! Stored content for REST and the console: a file as a download or a picture, its beginning, or a folder as an
//! archive.
//!
//! The response begins only when the first chunk has been read, so most failures get a proper message. A file states
//! its length, and a later failure breaks the connection: no client mistakes a part for the whole.

mod archive;

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use actix_web::HttpResponse;
use actix_web::body::{BodySize, MessageBody};
use actix_web::http::header::{CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_SECURITY_POLICY, HeaderName, HeaderValue};
use actix_web::web::{Bytes, Data};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tracing::warn;
use zoneward_base::message::Text;
use zoneward_ops::moments::{RestoreTime, TakenView};
use zoneward_pictures::{PictureFormat, PictureSize};
use zoneward_restore::history::{History, content};
use zoneward_restore::moment::ZoneAtTime;
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_sources::kinds::shared::image::inside::image_cache::with_image;
use zoneward_sources::kinds::shared::image::inside::{ImageBrowser, InnerPath};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

pub use self::archive::parts::{PART_SIZE, PartView, PartsView, parts};
pub use self::archive::{ArchiveRequest, archive, good_versions};
use super::file_jobs::unread;
use super::queries::alarms::{self, AlarmView};
use super::queries::files::{chosen, stored_name};
use super::share::{SourceShare, deleted_around};
use super::{Api, HttpResult, Problem, pictures};
use crate::api::protocol::names::segment;

/// Concurrent downloads.
const AT_ONCE: usize = 4;
/// Bytes that each reads ahead.
const AHEAD_LEN: u64 = 8 << 20;

pub struct Downloads(Arc<Semaphore>);

impl Default for Downloads {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(AT_ONCE)))
    }
}

/// Some bytes, with the total length. If that is unknown, an empty chunk is the last.
type DownloadPiece = Result<(Bytes, Option<u64>), Problem>;

/// The alarms of a download. Ransomware damage in a recovery point shows only once the reader has opened it.
type DownloadAlarms = OnceLock<Vec<AlarmView>>;

/// The answering node, and what the caller may read.
pub type DownloadAccess<'a> = (&'a Data<Api>, &'a SourceShare);

pub(super) fn missing() -> Problem {
    Problem::not_found(&t!("the checkpoint does not contain this path"))
}

/// Like [`missing`], with the reason if the version of the name's source was deleted.
fn missing_in(zone: &Zone, checkpoint: CheckpointId, name: &[u8]) -> Problem {
    deleted_around(zone, checkpoint, name).first().map_or_else(missing, Problem::not_found)
}

/// Runs `read` on its own thread, and waits for its first chunk.
async fn begin(
    api: &Data<Api>,
    read: impl FnOnce(&Api, &DownloadAlarms, &mpsc::Sender<DownloadPiece>) -> Result<(), Problem> + Send + 'static,
) -> Result<Body, Problem> {
    let busy = |_| Problem::too_many(&t!("{AT_ONCE} downloads are already running on this node"), 5);
    let place = Arc::new(api.downloads.0.clone().try_acquire_owned().map_err(busy)?);
    let (to, mut pieces) = mpsc::channel(1);
    let own = api.clone();
    let held = place.clone();
    let alarms = Arc::new(DownloadAlarms::new());
    let found = alarms.clone();
    let feed = move || {
        let failed = read(&own, &found, &to).err();
        drop(held);
        if let Some(problem) = failed {
            // A client that has left needs no answer.
            drop(to.blocking_send(Err(problem)));
        }
    };
    std::thread::Builder::new().name("download".into()).spawn(feed).map_err(|e| Problem::internal(Text::of(&e)))?;
    let (first, len) = pieces.recv().await.ok_or_else(|| Problem::internal("the daemon is shutting down"))??;
    let alarms = alarms.get().cloned().unwrap_or_default();
    Ok(Body { alarms, len, left: len, first: Some(first).filter(|first| !first.is_empty()), pieces, _place: place })
}

async fn file((api, share): DownloadAccess<'_>, of: &str, on: Option<&str>) -> Result<Body, Problem> {
    let name = stored_name("of", of)?;
    let on = chosen(&api.now(), on).map(|(c, when)| (c.id, when))?;
    // An opened image is shared by all callers.
    if !share.holds(&api.now(), api.node.id(), &name) {
        return Err(missing());
    }
    let share = share.clone();
    begin(api, move |api, alarms, to| read(api, open(api, &share, on, &name, alarms)?, &name, to)).await
}

/// Opens a name in a checkpoint or at a time, and notes its alarms.
fn open(
    api: &Api,
    share: &SourceShare,
    (checkpoint, when): (CheckpointId, RestoreTime),
    name: &[u8],
    found: &DownloadAlarms,
) -> Result<ZoneAtTime, Problem> {
    let names = [name.to_vec()];
    let view = share.zone(&api.node).and_then(|zone| when.open(zone, checkpoint, &names, &api.node.stop));
    let view = view.map_err(|e| unread(api, e))?;
    let taken = TakenView::all(view.zone.state(), view.zone.node(), &view.taken);
    found.get_or_init(|| alarms::around((api, share), (checkpoint, when), &taken, &names));
    Ok(view)
}

fn answer(media_type: &str, header: (HeaderName, String), body: impl MessageBody + 'static) -> HttpResponse {
    let mut answer = HttpResponse::Ok();
    answer.content_type(media_type).insert_header(header);
    // A proxy must not put the file on its own disk.
    answer.insert_header((CACHE_CONTROL, "no-store")).insert_header(("X-Accel-Buffering", "no"));
    answer.body(body)
}

pub async fn download(reader: DownloadAccess<'_>, of: &str, on: Option<&str>) -> HttpResult {
    saved_as("application/octet-stream", &stored_name("of", of)?, file(reader, of, on).await?)
}

fn saved_as(media_type: &str, name: &[u8], mut body: Body) -> HttpResult {
    let alarms = std::mem::take(&mut body.alarms);
    let mut answer = answer(media_type, (CONTENT_DISPOSITION, attachment(name)), body);
    for alarm in alarms {
        let page = HeaderValue::from_str(&alarm.page).map_err(|e| Problem::internal(Text::of(&e)))?;
        answer.headers_mut().append(HeaderName::from_static("x-zoneward-alarm"), page);
    }
    Ok(answer)
}

/// Opened by itself, a picture gets an origin of its own and no script.
fn sandbox() -> (HeaderName, String) {
    (CONTENT_SECURITY_POLICY, "sandbox".into())
}

/// A photo for a page: as it is stored if browsers show that, or else as a JPEG.
pub async fn picture(reader: DownloadAccess<'_>, of: &str, on: Option<&str>) -> HttpResult {
    let body = file(reader, of, on).await?;
    if let Some(media_type) =
        body.first.as_deref().and_then(PictureFormat::of_content).and_then(PictureFormat::in_browsers)
    {
        return Ok(answer(media_type, sandbox(), body));
    }
    drop(body);
    Ok(answer("image/jpeg", sandbox(), pictures::jpeg(reader, of, on, PictureSize::Screen).await?))
}

pub async fn thumbnail(reader: DownloadAccess<'_>, of: &str, on: Option<&str>) -> HttpResult {
    Ok(answer("image/jpeg", sandbox(), pictures::jpeg(reader, of, on, PictureSize::Tile).await?))
}

pub struct DownloadStart {
    pub bytes: Vec<u8>,
    /// The length of the whole file.
    pub size: u64,
    pub alarms: Vec<AlarmView>,
}

/// At most the first `len_max` bytes of a file.
pub async fn beginning(
    reader: DownloadAccess<'_>,
    of: &str,
    on: Option<&str>,
    len_max: usize,
) -> Result<DownloadStart, Problem> {
    let mut body = file(reader, of, on).await?;
    let mut bytes = Vec::new();
    let len = body.len.unwrap_or(0);
    while (bytes.len() as u64) < len.min(len_max as u64) {
        let piece = match body.first.take() {
            Some(first) => first,
            None => body.pieces.recv().await.ok_or_else(|| Problem::internal("the daemon is shutting down"))??.0,
        };
        bytes.extend(piece.iter().take(len_max - bytes.len()));
    }
    Ok(DownloadStart { bytes, size: len, alarms: body.alarms })
}

/// Sends at least one chunk, until the file ends or the receiver is gone.
fn read(api: &Api, view: ZoneAtTime, name: &[u8], to: &mpsc::Sender<DownloadPiece>) -> Result<(), Problem> {
    let failed = |e: ZoneError| unread(api, e);
    let ZoneAtTime { zone, checkpoint, .. } = view;
    let no_file = || Problem::value("of", "only files can be downloaded: use a restore for a folder or a link");
    if let Some(path) = InnerPath::below_image(name) {
        let send = |inside: &mut ImageBrowser| {
            Ok(match inside.find(path.rest)? {
                None => Err(missing()),
                Some(file) if file.meta.kind != EntryKind::File => Err(no_file()),
                Some(file) => {
                    let mut sink = Sink { to, len: file.meta.size, held: Bytes::new() };
                    inside.read(&file, &mut sink)?;
                    // The receiver may be gone.
                    let _ = to.blocking_send(Ok((sink.held, Some(sink.len))));
                    Ok(())
                }
            })
        };
        return with_image(&zone, checkpoint, path, send).map_err(failed)?.ok_or_else(missing)?;
    }
    let file = History::watched(&zone, Arc::default()).entry(checkpoint, name).map_err(failed)?;
    let file = file.ok_or_else(|| missing_in(&zone, checkpoint, name))?;
    if file.meta.kind != EntryKind::File {
        return Err(no_file());
    }
    let len = file.extents.sums().len;
    let pieces = content(&zone, file, AHEAD_LEN).map(|piece| piece.map(Bytes::from_owner));
    for piece in pieces.chain((len == 0).then(|| Ok(Bytes::new()))) {
        if to.blocking_send(Ok((piece.map_err(|e| failed(e.into()))?, Some(len)))).is_err() {
            break;
        }
    }
    Ok(())
}

/// Sends a file out of an image. It holds the last chunk back, because the reader's verdict comes after that.
struct Sink<'a> {
    to: &'a mpsc::Sender<DownloadPiece>,
    len: u64,
    held: Bytes,
}

impl io::Write for Sink<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = std::mem::replace(&mut self.held, Bytes::copy_from_slice(bytes));
        if !piece.is_empty() {
            self.to.blocking_send(Ok((piece, Some(self.len)))).map_err(|_| io::ErrorKind::BrokenPipe)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A browser saves the file under its own name, and never shows it: a stored page must not run as one of the console.
fn attachment(path: &[u8]) -> String {
    let name =
        String::from_utf8_lossy(path.rsplit(|b| *b == b'/').next().unwrap_or_default()).replace(char::is_control, "_");
    let plain = name.replace(|c: char| !c.is_ascii() || "\"\\%".contains(c), "_");
    format!("attachment; filename=\"{plain}\"; filename*=UTF-8''{}", segment(&name))
}

struct Body {
    alarms: Vec<AlarmView>,
    len: Option<u64>,
    left: Option<u64>,
    first: Option<Bytes>,
    pieces: mpsc::Receiver<DownloadPiece>,
    _place: Arc<OwnedSemaphorePermit>,
}

impl MessageBody for Body {
    type Error = io::Error;

    fn size(&self) -> BodySize {
        self.len.map_or(BodySize::Stream, BodySize::Sized)
    }

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Bytes>>> {
        let piece = match self.first.take() {
            Some(first) => first,
            None if self.left == Some(0) => return Poll::Ready(None),
            None => match ready!(self.pieces.poll_recv(cx)) {
                Some(Ok((piece, None))) if piece.is_empty() => return Poll::Ready(None),
                Some(Ok((piece, _))) => piece,
                ended => {
                    let code = ended.and_then(Result::err).map(|problem| format!("ZW-{}", problem.failure.code));
                    warn!(error = code, left = self.left, "a download was broken off: its content cannot be read");
                    return Poll::Ready(Some(Err(io::ErrorKind::UnexpectedEof.into())));
                }
            },
        };
        self.left = self.left.map(|left| left - piece.len() as u64);
        Poll::Ready(Some(Ok(piece)))
    }
}
