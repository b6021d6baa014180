//! A stored folder as a ZIP file, which any computer or phone can open. It is streamed, and its memory
//! does not grow with the folder.
//!
//! It holds files and folders under [`names`] that every system accepts, all in one top folder. A link could lead
//! whoever unpacks it elsewhere, so links and special files are only listed in the [`notes`]. So is a file that is
//! damaged in every copy. An unreachable target aborts the download instead, because the next try may get everything.

mod names;
mod notes;
pub mod parts;
mod spool;
mod writer;

use std::io::{self, Write};
use std::sync::Arc;

use actix_web::web::{Bytes, Data};
use jiff::tz::TimeZone;
use tokio::sync::mpsc;
use zoneward_base::message::Text;
use zoneward_ops::i18n::Lang;
use zoneward_ops::moments::RestoreTime;
use zoneward_ops::text::units::show_path;
use zoneward_restore::history::{ContentQueue, History};
use zoneward_restore::moment::ZoneAtTime;
use zoneward_sectors::tree::entry::{Entry, EntryKind, Stamp};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::files;

use self::names::{ArchiveEntry, ArchiveNames, safe_name};
use self::notes::{ArchiveNote, ArchiveNotes};
use self::parts::{ArchiveSplitter, is_file, part_size};
use self::spool::ArchiveSpool;
use self::writer::{NAME_LEN_MAX, ZipHeader, ZipWriter};
use super::{AHEAD_LEN, DownloadAccess, DownloadAlarms, DownloadPiece, begin, missing_in, open, saved_as};
use crate::api::file_jobs::unread;
use crate::api::queries::alarms::ransomware::{examine, shared_source};
use crate::api::queries::files::{chosen, stored_name};
use crate::api::{Api, HttpResult, Problem};

/// Bytes of one piece.
const PIECE_LEN: usize = 256 << 10;
/// Bytes of the central directory that stay in memory. A part of the usual size needs no temporary file.
const DIRECTORY_MEMORY_MAX: usize = 16 << 20;
/// Entries and extents whose content is read together.
const BATCH_MAX: usize = 8192;

/// One part of a folder, from 1, and the size of all parts.
#[derive(Clone, Copy)]
struct Part {
    number: u64,
    size: u64,
}

/// A request for an archive. Without `part`, it has the whole folder.
pub struct ArchiveRequest<'a> {
    pub of: &'a str,
    pub on: Option<&'a str>,
    pub part: Option<u64>,
    pub part_size: Option<u64>,
    pub lang: Lang,
}

pub async fn archive((api, share): DownloadAccess<'_>, request: ArchiveRequest<'_>) -> HttpResult {
    let name = stored_name("of", request.of)?;
    let on = chosen(&api.now(), request.on).map(|(c, when)| (c.id, when))?;
    let size = part_size(request.part_size)?;
    let part = request.part.map(|number| Part { number, size });
    let may_change = on.1 == RestoreTime::Newest || request.on.is_none_or(|on| on == "latest");
    if may_change && request.part.is_some_and(|number| number > 1) {
        return Err(Problem::value(
            "on",
            "a download in parts requires a checkpoint number or a time, so that all parts match",
        ));
    }
    let share = share.clone();
    send(api, name.clone(), part, request.lang, move |api, alarms| open(api, &share, on, &name, alarms)).await
}

/// The good versions of a source's corrupted files, and no other file.
pub async fn good_versions((api, share): DownloadAccess<'_>, source: &str, lang: Lang) -> HttpResult {
    let state = api.now();
    let name = state.name_on(api.node.id(), shared_source(&state, share, source)?);
    let share = share.clone();
    let source = source.to_owned();
    let open = move |api: &Api, _: &DownloadAlarms| {
        let found = examine(api, &share, &source, &api.node.stop)?;
        if found.ruin.files.is_empty() {
            return Err(Problem::not_found(&t!("no encrypted or damaged files were found")));
        }
        found.view(&api.node.stop).map_err(|e| unread(api, e))
    };
    send(api, name, None, lang, open).await
}

fn no_folder() -> Problem {
    Problem::value("of", "only a folder can be downloaded as an archive")
}

/// The stored name of the top folder in an archive of this folder.
fn top_of(folder: &[u8]) -> &[u8] {
    folder.rsplit(|b| *b == b'/').find(|name| !name.is_empty()).unwrap_or(b"backup")
}

/// The name of an archive, without its extension.
fn title(folder: &[u8], part: Option<Part>) -> String {
    let mut title = safe_name(top_of(folder));
    // Extensions are added to it.
    title.truncate(title.floor_char_boundary(200));
    match part {
        Some(part) => format!("{title}-part-{}", part.number),
        None => title,
    }
}

/// Sends a folder of the view that `open` gives.
async fn send(
    api: &Data<Api>,
    folder: Vec<u8>,
    part: Option<Part>,
    lang: Lang,
    open: impl FnOnce(&Api, &DownloadAlarms) -> Result<ZoneAtTime, Problem> + Send + 'static,
) -> HttpResult {
    let file_name = format!("{}.zip", title(&folder, part));
    let read = move |api: &Api, alarms: &DownloadAlarms, to: &mpsc::Sender<DownloadPiece>| {
        let view = open(api, alarms)?;
        match write(api, &view, &folder, part, lang, to) {
            Ok(()) => {
                // The receiver may be gone.
                let _ = to.blocking_send(Ok((Bytes::new(), None)));
                Ok(())
            }
            Err(Stop::Refused(problem)) => Err(problem),
            Err(Stop::Unread(e)) => Err(unread(api, e)),
            Err(Stop::Unsent(e)) => Err(Problem::internal(Text::of(&e))),
        }
    };
    saved_as("application/zip", file_name.as_bytes(), begin(api, read).await?)
}

enum Stop {
    Refused(Problem),
    Unread(ZoneError),
    Unsent(io::Error),
}

impl From<ZoneError> for Stop {
    fn from(e: ZoneError) -> Self {
        Self::Unread(e)
    }
}

impl From<io::Error> for Stop {
    fn from(e: io::Error) -> Self {
        Self::Unsent(e)
    }
}

fn write(
    api: &Api,
    view: &ZoneAtTime,
    folder: &[u8],
    part: Option<Part>,
    lang: Lang,
    to: &mpsc::Sender<DownloadPiece>,
) -> Result<(), Stop> {
    let ZoneAtTime { zone, checkpoint, .. } = view;
    let history = History::watched(zone, Arc::default());
    let scratch = files::INDEX.path(zone.home.dir());
    let directory = ArchiveSpool::new(scratch.clone(), DIRECTORY_MEMORY_MAX);
    let mut archive = Archive {
        api,
        zip: ZipWriter::new(Client { to, piece: Vec::new() }, directory, TimeZone::system()),
        notes: ArchiveNotes::new(lang, &scratch),
        content: ContentQueue::new(zone, AHEAD_LEN),
        batch: Vec::new(),
        batch_weight: 0,
    };
    let wanted = part.unwrap_or(Part { number: 1, size: u64::MAX });
    let mut cutter = ArchiveSplitter::new(wanted.size);
    let mut names = ArchiveNames::new(top_of(folder));
    let mut is_begun = false;
    for entry in history.subtree(zone, *checkpoint, folder)? {
        let entry = entry?;
        if entry.path.is_empty() && entry.meta.kind != EntryKind::Dir {
            return Err(Stop::Refused(no_folder()));
        }
        let number = cutter.part_of(&entry.meta);
        if number > wanted.number || to.is_closed() {
            break;
        }
        if number == wanted.number && !is_begun {
            is_begun = true;
            for around in names.folders_around(&entry.path) {
                archive.add(around)?;
            }
        }
        if entry.meta.kind != EntryKind::Dir && !is_file(&entry.meta) {
            if is_begun {
                archive.notes.add(ArchiveNote::Special, &show_path(&entry.path))?;
            }
            continue;
        }
        // The entries of earlier parts take their names too.
        let mut named = names.give(entry);
        if is_begun {
            if named.entry.meta.kind == EntryKind::HardLink
                && let Some(file) = history.entry(*checkpoint, &named.entry.link)?
            {
                named.entry.take_over(file);
            }
            archive.add(named)?;
        }
    }
    if !is_begun {
        let no_part = Problem::not_found(&t!("the archive has no part with this number"));
        return Err(Stop::Refused(if wanted.number == 1 { missing_in(zone, *checkpoint, folder) } else { no_part }));
    }
    archive.write_batch()?;
    if wanted.number == 1 {
        archive.notes.add_gaps(zone, &history, *checkpoint, folder)?;
    }
    let date_ms = zone.state().checkpoints.get(checkpoint).map_or(0, |c| c.date_ms());
    let date = Stamp { secs: (date_ms / 1000) as i64, nanos: 0 };
    archive.notes.write(&mut archive.zip, &format!("{}-left-out.txt", title(folder, part)), date)?;
    Ok(archive.zip.finish()?)
}

struct Archive<'a> {
    api: &'a Api,
    zip: ZipWriter<Client<'a>>,
    notes: ArchiveNotes,
    content: ContentQueue,
    /// The entries that wait. `content` has their extents.
    batch: Vec<ArchiveEntry>,
    batch_weight: usize,
}

impl Archive<'_> {
    fn add(&mut self, mut named: ArchiveEntry) -> Result<(), Stop> {
        let Entry { path, meta, extents, .. } = &mut named.entry;
        if !matches!(meta.kind, EntryKind::File | EntryKind::Dir) {
            return Ok(self.notes.add(ArchiveNote::Special, &show_path(path))?);
        }
        if named.path.len() > NAME_LEN_MAX {
            return Ok(self.notes.add_with_reason(
                ArchiveNote::Unreadable,
                &show_path(path),
                &t!("its path is too long"),
            )?);
        }
        meta.size = extents.sums().len;
        self.batch_weight += 1 + extents.len();
        self.content.push(std::mem::take(extents));
        named.entry.xattrs = Vec::new();
        self.batch.push(named);
        if self.batch_weight >= BATCH_MAX {
            self.write_batch()?;
        }
        Ok(())
    }

    fn write_batch(&mut self) -> Result<(), Stop> {
        self.batch_weight = 0;
        for ArchiveEntry { entry, path, is_renamed } in std::mem::take(&mut self.batch) {
            let stored = if entry.path.is_empty() { ".".into() } else { show_path(&entry.path) };
            let header =
                ZipHeader { name: &path, mode: entry.meta.mode, mtime: entry.meta.mtime, len_max: entry.meta.size };
            let mut file = self.zip.file(header);
            match self.content.pop(|bytes| file.write(bytes))? {
                Ok(()) => {
                    file.finish()?;
                    if entry.unsteady {
                        self.notes.add(ArchiveNote::Torn, &stored)?;
                    }
                    if is_renamed {
                        self.notes.add(ArchiveNote::Renamed, &format!("{stored} → {path}"))?;
                    }
                }
                Err(lost) if lost.damage || lost.owner_only => {
                    file.abandon()?;
                    self.notes.add_with_reason(ArchiveNote::Unreadable, &stored, &self.api.outside(&lost.why))?;
                }
                Err(away) => return Err(Stop::Unread(away.into())),
            }
        }
        Ok(())
    }
}

/// Sends full chunks to the client. Until the first one is full, a failure can still get an error response.
struct Client<'a> {
    to: &'a mpsc::Sender<DownloadPiece>,
    piece: Vec<u8>,
}

impl Write for Client<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let len = bytes.len().min(PIECE_LEN - self.piece.len());
        self.piece.extend_from_slice(&bytes[..len]);
        if self.piece.len() == PIECE_LEN {
            self.flush()?;
        }
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.piece.is_empty() {
            return Ok(());
        }
        let piece = std::mem::replace(&mut self.piece, Vec::with_capacity(PIECE_LEN));
        self.to.blocking_send(Ok((piece.into(), None))).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}
