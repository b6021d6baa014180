//! Stored files: a folder at one moment, and the names that fit a search. They come from [`zoneward_actors::history`],
//! as those of `ls` and `find` do.

pub mod preview;
pub mod versions;

use std::time::Duration;

use actix_web::web::Data;
use serde::Serialize;
use utoipa::ToSchema;
use zoneward_actors::copies::keyless;
use zoneward_actors::history::{History, Item, Moment, Page, Sought};
use zoneward_actors::paths::is_within;
use zoneward_actors::restore::sources_of;
use zoneward_actors::zone::Zone;
use zoneward_actors::zone::errors::ZoneError;
use zoneward_consensus::devices::split;
use zoneward_consensus::model::{Checkpoint, State};
use zoneward_sectors::entry::{Kind, path_cmp};
use zoneward_sectors::glob::Excludes;
use zoneward_sectors::ids::CheckpointId;

pub use crate::api::looks::Reading;
use crate::api::looks::{Lane, look};
use crate::api::names::unescaped;
use crate::api::{Api, Problem};
use crate::commands::browse::kind_name;
use crate::units::{show_path, utc_time};

/// Hits of one search.
pub const HITS_MAX: usize = 200;
/// Folders that are joined into one entry.
const JOINED_MAX: usize = 16;
/// Bytes of a search's text.
const QUERY_LEN_MAX: usize = 255;

/// A checkpoint.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = Moment)]
pub struct MomentView {
    pub id: String,
    pub seq: u64,
    #[schema(format = DateTime)]
    pub started: String,
}

impl From<Moment> for MomentView {
    fn from(m: Moment) -> Self {
        Self { id: m.checkpoint.to_string(), seq: m.seq, started: utc_time(m.time_ms) }
    }
}

/// A stored file, folder or link.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = File)]
pub struct FileView {
    /// With its device where that is needed. A folder that holds only one folder is listed by the path of that one.
    pub path: String,
    /// `file`, `dir`, `symlink`, `fifo`, `chardev` or `blockdev`
    pub kind: &'static str,
    /// Bytes of a file.
    pub size: Option<u64>,
    /// `null` for a folder that only leads to a source.
    #[schema(format = DateTime)]
    pub changed: Option<String>,
    /// The target of a symbolic link.
    pub link: Option<String>,
    /// Its different contents in all checkpoints. `null` for a folder, and while they are counted.
    pub versions: Option<usize>,
    /// If it is deleted: the last checkpoint that holds it.
    pub last_seen: Option<MomentView>,
    /// The cursor of a page that begins after it.
    #[serde(skip)]
    pub cursor: String,
}

impl FileView {
    fn of(name: &[u8], item: Option<&Item>) -> Self {
        // A search finds further names of a file as such, without its size.
        let kind = item.map_or(Kind::Dir, |i| if i.meta.kind == Kind::HardLink { Kind::File } else { i.meta.kind });
        Self {
            path: show_path(name),
            kind: kind_name(kind),
            size: item.filter(|i| i.meta.kind == Kind::File).map(|i| i.meta.size),
            changed: item.and_then(|i| jiff::Timestamp::from_second(i.meta.mtime.secs).ok()).map(|t| t.to_string()),
            link: item.filter(|_| kind == Kind::Symlink).map(|i| show_path(&i.link)),
            cursor: show_path(name),
            ..Self::default()
        }
    }

    pub fn is_folder(&self) -> bool {
        self.kind == kind_name(Kind::Dir)
    }
}

/// The entries of a folder, or the hits of a search.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = Files)]
pub struct FilesView {
    /// The checkpoint that is shown; `null` if the zone has none yet.
    pub on: Option<MomentView>,
    /// Its neighbours, of those that are not forgotten.
    pub earlier: Option<MomentView>,
    pub later: Option<MomentView>,
    /// A backup is running.
    pub backing_up: bool,
    /// Set while the list of files is being read. `items` is empty then.
    pub reading: Option<Reading>,
    /// The versions are still being counted.
    pub counting: bool,
    /// The entry at the folder's own path; `null` if there is none, and in a search.
    pub this: Option<FileView>,
    /// Sources around the folder whose content only the owner's key opens. In a search: those that could not be searched.
    pub owner_only: Vec<String>,
    pub items: Vec<FileView>,
    /// The cursor of a folder's next page.
    pub next: Option<String>,
    /// A search has more hits than these.
    pub more: bool,
}

/// The moment and the manner of a look at files.
#[derive(Clone, Debug)]
pub struct Manner {
    /// `latest`, a checkpoint's number, or its id.
    pub on: Option<String>,
    /// Without `on`: the last checkpoint that began before this, or else the first one.
    pub before_ms: Option<u64>,
    /// Entries that only earlier checkpoints hold are listed too.
    pub deleted: bool,
    /// How long to wait for the entries, and then for their numbers of versions.
    pub patience: (Duration, Duration),
}

/// The stored name that answers show as this text. `pointer` names the parameter.
pub fn stored_name(pointer: &str, text: &str) -> Result<Vec<u8>, Problem> {
    let mut name = unescaped(text).unwrap_or_else(|| text.into());
    name.truncate(name.iter().rposition(|b| *b != b'/').unwrap_or(0) + 1);
    let mut parts = name.split(|b| *b == b'/');
    let is_whole = !name.is_empty() && parts.next().is_some_and(|first| first.is_empty() || first.ends_with(b":"));
    if !is_whole || name.contains(&0) || parts.any(|part| part == b"." || part == b"..") {
        return Err(Problem::value(pointer, "an absolute path without . and .."));
    }
    Ok(name)
}

/// A path as this device shows it. Other devices, and the list of troubles, put this device's label before it.
pub fn shown_here(api: &Api, text: &str) -> Result<String, Problem> {
    let (name, own) = (stored_name("at", text)?, api.node.cluster.view().label(api.node.id()));
    Ok(show_path(split(&name).filter(|(label, _)| *label == own).map_or(&name, |(_, path)| path)))
}

pub fn checkpoint<'a>(state: &'a State, on: Option<&str>) -> Result<&'a Checkpoint, Problem> {
    state.find_checkpoint(on.unwrap_or("latest")).map_err(|e| Problem::not_found(&e.to_string()))
}

/// The view without entries, and its checkpoint.
fn frame(state: &State, manner: &Manner) -> Result<(FilesView, Option<Moment>), Problem> {
    let view = FilesView { backing_up: state.running().is_some(), ..FilesView::default() };
    let kept: Vec<Moment> = state.complete().into_iter().filter(|c| c.forgotten.is_none()).map(Moment::of).collect();
    let on = match (&manner.on, manner.before_ms) {
        (Some(on), _) => Some(Moment::of(checkpoint(state, Some(on))?)),
        (None, Some(ms)) => kept.iter().rfind(|c| c.time_ms < ms).or(kept.first()).copied(),
        (None, None) => kept.last().copied(),
    };
    let Some(on) = on else { return Ok((view, None)) };
    let earlier = kept.iter().rfind(|c| c.seq < on.seq).map(|c| (*c).into());
    let later = kept.iter().find(|c| c.seq > on.seq).map(|c| (*c).into());
    Ok((FilesView { on: Some(on.into()), earlier, later, ..view }, Some(on)))
}

/// Completes a view with its entries, and those with their numbers of versions.
async fn fill(
    api: &Data<Api>,
    view: FilesView,
    found: Result<FilesView, Reading>,
    patience: Duration,
) -> Result<FilesView, Problem> {
    let FilesView { this, owner_only, mut items, next, more, .. } = match found {
        Ok(found) => found,
        Err(reading) => return Ok(FilesView { reading: Some(reading), ..view }),
    };
    let mut files: Vec<&mut FileView> = items.iter_mut().filter(|item| !item.is_folder()).collect();
    let names = files.iter().map(|file| stored_name("path", &file.path)).collect::<Result<Vec<_>, _>>()?;
    let count = |_: &Zone, history: &History, names: Vec<Vec<u8>>| {
        Ok(history.pasts(&names, 0)?.iter().map(|past| past.versions).collect::<Vec<_>>())
    };
    // An old catalog that cannot be read must not hide today's files. The page of a file's versions tells the reason.
    let counts = if names.is_empty() { None } else { look(api, (Lane::Past, patience), names, count).await.ok() };
    let counting = matches!(counts, Some(Err(_)));
    files.iter_mut().zip(counts.and_then(Result::ok).unwrap_or_default()).for_each(|(f, n)| f.versions = Some(n));
    Ok(FilesView { this, owner_only, items, next, more, counting, ..view })
}

#[derive(Debug)]
struct Folder {
    checkpoint: CheckpointId,
    at: Vec<u8>,
    after: Option<Vec<u8>>,
    limit: usize,
    deleted: bool,
}

/// One page of a folder, in the order of the bytes of its names.
pub async fn folder(
    api: &Data<Api>,
    at: &str,
    (cursor, limit): (Option<&str>, usize),
    manner: &Manner,
) -> Result<FilesView, Problem> {
    let (at, after) = (stored_name("at", at)?, cursor.map(|cursor| stored_name("cursor", cursor)).transpose()?);
    if after.as_ref().is_some_and(|after| *after == at || !is_within(after, &at)) {
        return Err(Problem::value("cursor", "take it from the field next of the previous page"));
    }
    let (view, on) = frame(&api.now(), manner)?;
    let Some(on) = on else { return Ok(view) };
    let question = Folder { checkpoint: on.checkpoint, at, after, limit, deleted: manner.deleted };
    fill(api, view, look(api, (Lane::Folder, manner.patience.0), question, list).await?, manner.patience.1).await
}

fn list(zone: &Zone, history: &History, q: Folder) -> Result<FilesView, ZoneError> {
    let read = if q.deleted { History::folder_ever } else { History::folder };
    let Page { items, ways, next, gone } = read(history, q.checkpoint, &q.at, q.after.as_deref(), q.limit)?;
    let mut all = Vec::new();
    for (name, item) in items.into_iter().map(|i| (i.name.clone(), Some(i))).chain(ways.into_iter().map(|w| (w, None)))
    {
        all.push((joined(history, &q, &name, item)?, name));
    }
    for g in gone {
        all.push((FileView { last_seen: Some(g.last.into()), ..FileView::of(&g.name, g.item.as_ref()) }, g.name));
    }
    all.sort_by(|a, b| path_cmp(&a.1, &b.1));
    let this = match history.item(q.checkpoint, &q.at) {
        Err(ZoneError::OwnerOnly(_)) => None,
        item => item?.map(|item| FileView::of(&q.at, Some(&item))),
    };
    let owner_only = owner_only(zone, q.checkpoint, |source| is_within(&q.at, source));
    let (items, next) = (all.into_iter().map(|(view, _)| view).collect(), next.as_deref().map(show_path));
    Ok(FilesView { this, owner_only, items, next, ..FilesView::default() })
}

/// An entry, or the first folder below it that holds anything but one folder.
fn joined(history: &History, q: &Folder, first: &[u8], mut item: Option<Item>) -> Result<FileView, ZoneError> {
    let mut name = first.to_vec();
    for _ in 0..JOINED_MAX {
        // A stored folder may have deleted entries too.
        if item.as_ref().is_some_and(|item| item.meta.kind != Kind::Dir || q.deleted) {
            break;
        }
        let mut page = history.folder(q.checkpoint, &name, None, 1)?;
        match (page.next, page.items.pop(), page.ways.pop()) {
            (None, Some(only), _) if only.meta.kind == Kind::Dir => (name, item) = (only.name.clone(), Some(only)),
            (None, None, Some(way)) => (name, item) = (way, None),
            _ => break,
        }
    }
    Ok(FileView { cursor: show_path(first), ..FileView::of(&name, item.as_ref()) })
}

/// The chosen sources of a checkpoint whose content, or a part of it, only the owner's key opens.
fn owner_only(zone: &Zone, checkpoint: CheckpointId, is_chosen: impl Fn(&[u8]) -> bool) -> Vec<String> {
    let has_keyless = zone.state().copies.values().any(|copy| copy.is_keyless());
    let chosen = sources_of(zone, checkpoint).into_iter().filter(|held| has_keyless && is_chosen(&held.name));
    chosen.filter(|held| !keyless::closed(zone, &held.layers).is_empty()).map(|held| show_path(&held.name)).collect()
}

/// The first [`HITS_MAX`] names that contain each word of a text. A text with `*` or `/` is a pattern, as for `find`.
pub async fn search(api: &Data<Api>, text: &str, manner: &Manner) -> Result<FilesView, Problem> {
    let sought = match text.trim() {
        text if text.is_empty() || text.len() > QUERY_LEN_MAX || text.contains('\0') => {
            return Err(Problem::value("q", format!("1 … {QUERY_LEN_MAX} bytes, without a zero byte")));
        }
        text if text.contains(['*', '/']) => {
            Excludes::new(&[text.to_owned()], false).map_err(|e| Problem::value("q", e.to_string()))?.into()
        }
        text => Sought::words(text),
    };
    let (view, on) = frame(&api.now(), manner)?;
    let Some(on) = on else { return Ok(view) };
    let question = (on, sought, manner.deleted, api.node.threads);
    fill(api, view, look(api, (Lane::Search, manner.patience.0), question, find).await?, manner.patience.1).await
}

fn find(_: &Zone, history: &History, question: (Moment, Sought, bool, usize)) -> Result<FilesView, ZoneError> {
    let (on, sought, deleted, threads) = question;
    let checkpoints = if deleted { history.back_from(on.checkpoint) } else { vec![on] };
    let mut hits = history.search(sought, threads).first(&checkpoints, HITS_MAX + 1)?;
    let more = hits.len() > HITS_MAX;
    hits.truncate(HITS_MAX);
    hits.sort_by(|a, b| b.0.seq.cmp(&a.0.seq).then_with(|| path_cmp(&a.1.name, &b.1.name)));
    let hit = |(at, item): &(Moment, Item)| FileView {
        last_seen: (*at != on).then(|| (*at).into()),
        ..FileView::of(&item.name, Some(item))
    };
    let owner_only = history.closed(on.checkpoint).iter().map(|held| show_path(&held.name)).collect();
    Ok(FilesView { items: hits.iter().map(hit).collect(), more, owner_only, ..FilesView::default() })
}
