//! Thumbnails, and previews of formats that no browser shows. They are only in memory, and `zoneward_pictures` makes
//! them.

use std::collections::{HashMap, VecDeque};
use std::io::{self, Cursor, Read};
use std::ops::Range;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use actix_web::web::{Bytes, Data};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use zoneward_base::message::Text;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::moments::RestoreTime;
use zoneward_pictures::{Converter, INPUT_LEN_MAX, PictureFormat, PictureJob, PictureSize};
use zoneward_restore::history::History;
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::{CheckpointId, Digest};
use zoneward_sectors::restore::{FilePiece, NoReadableCopy, SequentialFileReader};
use zoneward_sectors::tree::entry::{EntryKind, Extent};
use zoneward_sources::kinds::shared::sandbox::unused_id;
use zoneward_sources::kinds::shared::tool::{Tool, WaitLimits, which};
use zoneward_zone::errors::ZoneError;
use zoneward_zone::storage::copy_reader::SectorOpener;

use super::changes::aside;
use super::download::{DownloadAccess, missing};
use super::file_jobs::unread;
use super::queries::files::{chosen, stored_name};
use super::share::SourceShare;
use super::{Api, Problem};

/// Pictures that are made at once, and the longest wait for such a slot or for a decoder.
const AT_ONCE: usize = 4;
const WAIT: Duration = Duration::from_secs(120);
/// Bytes of finished pictures that are kept.
const KEPT_LEN_MAX: usize = 16 << 20;
/// Opened backups that are kept, and for how long. Each holds files of its targets open.
const OPENED_MAX: usize = 8;
const OPENED: Duration = Duration::from_secs(10);
const AHEAD_LEN: u64 = 4 << 20;
/// Bytes that are read at each end of a film. Its first frame is at the start, and a phone writes the index at the end.
const FILM_END_LEN: u64 = 8 << 20;

/// A checkpoint or recovery point, opened once for all tiles of a page.
struct Opened {
    history: History,
    opener: Arc<SectorOpener>,
    checkpoint: CheckpointId,
}

type Slot = OnceLock<Result<Opened, Problem>>;

pub struct Pictures {
    places: Arc<Semaphore>,
    opened: Mutex<HashMap<String, Weak<Slot>>>,
    /// By size and content, the oldest first.
    kept: Mutex<VecDeque<(Digest, Bytes)>>,
}

impl Default for Pictures {
    fn default() -> Self {
        Self { places: Arc::new(Semaphore::new(AT_ONCE)), opened: Mutex::default(), kept: Mutex::default() }
    }
}

impl Pictures {
    fn slot(&self, key: String) -> Arc<Slot> {
        let mut all = self.opened.lock();
        all.retain(|_, slot| slot.strong_count() > 0);
        if let Some(known) = all.get(&key).and_then(Weak::upgrade) {
            return known;
        }
        let slot = Arc::<Slot>::default();
        if all.len() < OPENED_MAX {
            all.insert(key, Arc::downgrade(&slot));
            let held = slot.clone();
            actix_web::rt::spawn(async move {
                tokio::time::sleep(OPENED).await;
                aside(move || drop(held)).await
            });
        }
        slot
    }

    /// The next picture reopens its backup. A page that lists the newest recovery point may have a file that an older
    /// view lacks.
    pub fn reopen(&self) {
        self.opened.lock().clear();
    }

    fn keep(&self, key: Digest, picture: Bytes) {
        let mut all = self.kept.lock();
        all.push_back((key, picture));
        let mut len: usize = all.iter().map(|(_, picture)| picture.len()).sum();
        while len > KEPT_LEN_MAX {
            len -= all.pop_front().map_or(len, |(_, oldest)| oldest.len());
        }
    }
}

pub async fn jpeg(
    (api, share): DownloadAccess<'_>,
    of: &str,
    on: Option<&str>,
    size: PictureSize,
) -> Result<Bytes, Problem> {
    let name = stored_name("of", of)?;
    let (checkpoint, when) = chosen(&api.now(), on).map(|(c, when)| (c.id, when))?;
    let place = tokio::time::timeout(WAIT, api.pictures.places.clone().acquire_owned()).await;
    let place = place.map_err(|_| Problem::too_many(&t!("other images are being generated"), 5))?;
    // A recovery point is opened only for the sources around the name.
    let state = api.now();
    let sources =
        (when != RestoreTime::Checkpoint).then(|| when.sources(&state, api.node.id(), std::slice::from_ref(&name)));
    let sources = Vec::from_iter(sources.into_iter().flatten().map(|source| source.id));
    let slot = api.pictures.slot(format!("{:?}", (share, checkpoint, when, sources)));
    let api = Data::clone(api);
    let share = share.clone();
    aside(move || {
        let _place = place;
        let opened = slot.get_or_init(|| open(&api, &share, (checkpoint, when), &name).map_err(|e| unread(&api, e)));
        of_file(&api, opened.as_ref().map_err(Problem::clone)?, &name, size)
    })
    .await?
}

fn open(
    api: &Api,
    share: &SourceShare,
    (checkpoint, when): (CheckpointId, RestoreTime),
    name: &[u8],
) -> Result<Opened, ZoneError> {
    let view = when.open(share.zone(&api.node)?, checkpoint, &[name.to_vec()], &api.node.stop)?;
    let history = History::watched(&view.zone, Arc::default());
    Ok(Opened { history, opener: Arc::new(view.zone.opener()), checkpoint: view.checkpoint })
}

fn unshown(why: impl Into<Text>) -> Problem {
    Problem::from(Failure::new(table::NO_PREVIEW, "this file has no preview").why(why))
}

fn of_file(api: &Api, opened: &Opened, name: &[u8], size: PictureSize) -> Result<Bytes, Problem> {
    let file = opened.history.entry(opened.checkpoint, name).map_err(|e| unread(api, e))?;
    let file = file.filter(|file| file.meta.kind == EntryKind::File).ok_or_else(missing)?;
    let is_film = PictureFormat::of_name(&String::from_utf8_lossy(name)) == Some(PictureFormat::Film);
    let too_large = || unshown(t!("it is larger than {} MiB", INPUT_LEN_MAX >> 20));
    if !is_film && file.extents.sums().len > INPUT_LEN_MAX {
        return Err(too_large());
    }
    let mut extents = file.extents.to_vec().map_err(|e| Problem::internal(Text::of(&e)))?;
    let gap = if is_film { cut_middle(&mut extents) } else { 0..0 };
    if extents.iter().map(Extent::len).sum::<u64>() > INPUT_LEN_MAX {
        return Err(too_large());
    }
    let marks = extents.iter().flat_map(|extent| match extent {
        Extent::Data { fingerprint, .. } => fingerprint.to_vec(),
        Extent::Hole(len) => len.to_le_bytes().to_vec(),
    });
    let key = sha256(&[&size.side().to_le_bytes(), &Vec::from_iter(marks)]);
    if let Some((_, kept)) = api.pictures.kept.lock().iter().find(|(known, _)| *known == key) {
        return Ok(kept.clone());
    }
    // The first extent of a photo mostly has its thumbnail. The others are fetched only if the decoder reads on.
    let opener = &opened.opener;
    let read = |part: &[Extent]| {
        SequentialFileReader::new(opener.clone(), *opener.fingerprint_key(), part.to_vec().into(), AHEAD_LEN)
    };
    let (first, rest) = extents.split_at(extents.len().min(1));
    let mut content = Content { pieces: read(first).chain(read(rest)), piece: None, failure: None };
    let made = convert(&mut content, gap, size, &WaitLimits { silence: WAIT, stop: api.node.stop.clone() });
    if let Some(failure) = content.failure {
        return Err(unread(api, failure.into()));
    }
    let picture = Bytes::from(made.map_err(unshown)?.into_boxed_slice());
    api.pictures.keep(key, picture.clone());
    Ok(picture)
}

/// Keeps the extents at both ends of a video. Returns the range of the others in the file.
fn cut_middle(extents: &mut Vec<Extent>) -> Range<u64> {
    let file_len: u64 = extents.iter().map(Extent::len).sum();
    let mut gap: Option<Range<u64>> = None;
    let mut end = 0;
    extents.retain(|extent| {
        let start = end;
        end += extent.len();
        let is_kept = start < FILM_END_LEN || file_len - end < FILM_END_LEN;
        if !is_kept {
            gap.get_or_insert(start..end).end = end;
        }
        is_kept
    });
    gap.unwrap_or_default()
}

/// The programs that these names need for their thumbnails, and that this node lacks.
pub fn lacking_converters<'a>(names: impl Iterator<Item = &'a str>) -> Vec<Converter> {
    let mut needed =
        Vec::from_iter(names.filter_map(|name| PictureFormat::of_name(name)?.converter(PictureSize::Tile)));
    needed.sort_by_key(|converter| converter.program);
    needed.dedup();
    needed.retain(|converter| which(converter.program).is_none());
    needed
}

fn convert(
    content: &mut (dyn Read + Send),
    gap: Range<u64>,
    size: PictureSize,
    timeouts: &WaitLimits,
) -> Result<Vec<u8>, Text> {
    let mut head = Vec::new();
    content.take(16).read_to_end(&mut head).map_err(|e| Text::of(&e))?;
    let format = PictureFormat::of_content(&head).ok_or("this file is not an image")?;
    let run = |name: &str, job: PictureJob<'_>, input: &mut (dyn Read + Send)| {
        let tool = Tool::start(name, &mut zoneward_pictures::child(size, unused_id(), job), timeouts);
        tool.and_then(|tool| tool.filter(input)).map_err(|e| Text::of(&e))
    };
    let content = &mut head.chain(content);
    let Some(converter) = format.converter(size) else { return run("zoneward", PictureJob::Decode, content) };
    let Converter { program, package, .. } = converter;
    let path =
        which(program).ok_or_else(|| t!("the program {program} (package {package}) is not installed on this node"))?;
    let png = run(program, PictureJob::Convert { converter, program: &path, gap }, content)?;
    run("zoneward", PictureJob::DecodeConverted, &mut &png[..])
}

/// The chunks of a file as one stream. It keeps a target's failure apart from that of the decoder.
struct Content<I> {
    pieces: I,
    piece: Option<Cursor<FilePiece>>,
    failure: Option<NoReadableCopy>,
}

impl<I: Iterator<Item = Result<FilePiece, NoReadableCopy>>> Read for Content<I> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        loop {
            let len = self.piece.as_mut().map_or(Ok(0), |piece| piece.read(buf))?;
            if len > 0 || buf.is_empty() {
                return Ok(len);
            }
            match self.pieces.next() {
                None => return Ok(len),
                Some(Ok(piece)) => self.piece = Some(Cursor::new(piece)),
                Some(Err(failure)) => {
                    self.failure = Some(failure);
                    return Err(io::ErrorKind::Other.into());
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_ends_of_a_film_are_read() {
        for (mib, kept, gap) in [(0, 0, 0..0), (16, 16, 0..0), (17, 16, 8..9), (5000, 16, 8..4992)] {
            let mut extents = vec![Extent::Hole(1 << 20); mib];
            assert_eq!((cut_middle(&mut extents), extents.len()), (gap.start << 20..gap.end << 20, kept));
        }
    }
}
