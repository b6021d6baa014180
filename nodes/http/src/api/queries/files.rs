//! Stored files: a folder at one point in time, and the names that match a search. They come from
//! [`zoneward_restore::history`], as those of `ls` and `find` do.

pub mod content_preview;
pub mod dry_run;
mod in_image;
pub mod preview;
mod search;
pub mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use actix_web::web::Data;
use serde::Serialize;
use utoipa::ToSchema;
use zoneward_actors::roles::restorer::PATHS_MAX;
use zoneward_actors::roles::restorer::put_back::device_of;
use zoneward_base::message::Text;
use zoneward_model::records::{Checkpoint, Source, State};
use zoneward_model::sources::path_clashes::split;
use zoneward_ops::health::activity_log::devices_of;
use zoneward_ops::health::issues::device_name;
use zoneward_ops::moments::{self, RestoreTime, TakenView};
use zoneward_ops::text::time_input;
use zoneward_ops::text::units::{kind_name, show_path, utc_time};
use zoneward_restore::history::{CheckpointRef, FolderPage, History, HistoryItem, LastSighting};
use zoneward_restore::moment::ZoneAtTime;
use zoneward_restore::{HeldSource, sources_of};
use zoneward_sectors::ids::{CheckpointId, NodeId, SectorId, SourceId};
use zoneward_sectors::tree::entry::{EntryKind, path_cmp};
use zoneward_sources::kinds::shared::image::inside::InnerPath;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::paths::is_within;

pub use self::search::search;
pub use crate::api::file_jobs::FileJobPending;
use crate::api::file_jobs::{FileJobLane, run_job, run_job_at};
use crate::api::protocol::names::unescaped;
use crate::api::queries::alarms::{self, AlarmView};
use crate::api::share::{SourceShare, deleted_around};
use crate::api::{Api, Problem};

/// Folders that are joined into one entry.
const JOINED_MAX: usize = 16;

/// A checkpoint.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = RecoveryPoint)]
pub struct CheckpointLabel {
    pub id: String,
    pub seq: u64,
    #[schema(format = DateTime)]
    pub started: String,
}

impl From<CheckpointRef> for CheckpointLabel {
    fn from(m: CheckpointRef) -> Self {
        Self { id: m.checkpoint.to_string(), seq: m.seq, started: utc_time(m.time_ms) }
    }
}

/// A stored file, folder or link.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = File)]
pub struct FileView {
    /// With its node where that is needed. A folder that holds only one folder is listed by the path of that one.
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
    /// Its different contents in all checkpoints, and with `moments` in recovery points too. `null` for a folder, and
    /// while they are counted.
    pub versions: Option<usize>,
    /// If this checkpoint lacks it: the last one that holds it.
    pub last_seen: Option<CheckpointLabel>,
    /// With `last_seen`: the time of a later recovery point that has its last version. Give it as `on`.
    #[schema(format = DateTime)]
    pub last_moment: Option<String>,
    /// With `last_seen`: its source was removed, or excludes it. So it may not have been deleted.
    pub left_out: bool,
    /// Only the owner's key opens its content.
    pub owner_only: bool,
    /// The nodes that it is on. Set for the hits of a search, and for a source and the folders above one.
    pub devices: Vec<String>,
    /// The cursor of a page that begins after it.
    #[serde(skip)]
    pub cursor: String,
}

impl FileView {
    fn of(name: &[u8], item: Option<&HistoryItem>) -> Self {
        let kind = item
            .map_or(EntryKind::Dir, |i| if i.meta.kind == EntryKind::HardLink { EntryKind::File } else { i.meta.kind });
        Self {
            path: show_path(name),
            kind: kind_name(kind),
            size: item.filter(|i| i.meta.kind == EntryKind::File).map(|i| i.meta.size),
            changed: item.and_then(|i| jiff::Timestamp::from_second(i.meta.mtime.secs).ok()).map(|t| t.to_string()),
            link: if kind == EntryKind::Symlink { item.map(|i| show_path(&i.link)) } else { None },
            cursor: show_path(name),
            ..Self::default()
        }
    }

    /// An entry that the checkpoint `on` lacks.
    fn gone(history: &History, on: CheckpointId, seen: &LastSighting) -> Self {
        let view = Self::of(&seen.name, seen.item.as_ref());
        Self {
            last_seen: Some(seen.last.into()),
            last_moment: seen.moment_ms.map(utc_time),
            left_out: !history.covers(on, &seen.name, view.is_folder()),
            ..view
        }
    }

    pub fn is_folder(&self) -> bool {
        self.kind == kind_name(EntryKind::Dir)
    }
}

/// The entries of a folder, or the hits of a search.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = Files)]
pub struct FilesView {
    /// The checkpoint that is shown; `null` if the zone has none yet.
    pub on: Option<CheckpointLabel>,
    /// The time that was asked for. `on` is the last checkpoint before it then.
    #[schema(format = DateTime)]
    pub time: Option<String>,
    /// With a time, or `latest` of a continuous source: the state that is shown of each source.
    pub taken: Vec<TakenView>,
    /// Continuous folders are shown at their newest recovery point, which is after `on`. Their content needs
    /// `on=latest`.
    pub moments: bool,
    /// Why versions may be missing.
    #[schema(value_type = Vec<String>)]
    pub doubts: Vec<Text>,
    /// The sources that may have suspect files here.
    pub alarms: Vec<AlarmView>,
    /// Warnings of the sources here whose versions were deleted from this checkpoint.
    #[schema(value_type = Vec<String>)]
    pub deleted_versions: Vec<Text>,
    /// The ids and names of the continuous sources in and around the folder.
    #[serde(skip)]
    pub continuous: Vec<(String, String)>,
    /// The id of the database server whose dumps these are.
    #[serde(skip)]
    pub database: Option<String>,
    /// A program that the thumbnails of `items` need, and that this node lacks.
    #[serde(skip)]
    pub lacking: Vec<zoneward_pictures::Converter>,
    /// Its neighbours, of those that are not forgotten.
    pub earlier: Option<CheckpointLabel>,
    pub later: Option<CheckpointLabel>,
    /// The source that the folder is in. `null` above the sources, and in a search.
    pub source: Option<BrowsedSource>,
    /// No checkpoint is as old as was asked for, so `on` is the first one.
    pub too_early: bool,
    /// A backup is running.
    pub backing_up: bool,
    /// Set while the list of files is being read. `items` is empty then.
    pub reading: Option<FileJobPending>,
    /// The versions are still being counted.
    pub counting: bool,
    /// The entry at the folder's own path; `null` if there is none, and in a search.
    pub this: Option<FileView>,
    /// Sources around the folder whose content only the owner's key opens. In a search: those that could not be
    /// searched.
    pub owner_only: Vec<String>,
    pub items: Vec<FileView>,
    /// The cursor of a folder's next page.
    pub next: Option<String>,
    /// A search has more hits than these.
    pub more: bool,
}

/// A source, and its versions before and after the checkpoint that is shown, of those that are not forgotten.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
pub struct BrowsedSource {
    pub id: String,
    pub earlier: Option<CheckpointLabel>,
    pub later: Option<CheckpointLabel>,
}

impl BrowsedSource {
    /// The innermost source around a name. One that the checkpoint has, or once had, comes before all others.
    fn around(state: &State, me: NodeId, share: &SourceShare, on: CheckpointId, name: &[u8]) -> Option<Self> {
        let on = state.checkpoints.get(&on)?;
        let was_held = |id: SourceId| on.task(id).is_some() || on.forgotten_sources.contains(&id);
        let around = share.sources(state).filter(|source| is_within(name, &state.name_on(me, source)));
        let source = around.max_by_key(|source| (was_held(source.id), source.path.len()))?;
        let mut kept = state.versions(source.id);
        kept.retain(|version| version.forgotten().is_none());
        let earlier = kept.iter().rfind(|version| version.holders.iter().all(|holder| holder.seq < on.seq));
        let later = kept.iter().find(|version| version.holders.iter().all(|holder| holder.seq > on.seq));
        let [earlier, later] = [earlier, later].map(|found| found.map(|it| CheckpointRef::of(it.checkpoint).into()));
        Some(Self { id: source.id.to_string(), earlier, later })
    }
}

/// The time and the options for browsing files.
#[derive(Clone, Debug)]
pub struct BrowseOptions {
    pub share: SourceShare,
    /// `latest`, a checkpoint's number or id, or a time.
    pub on: Option<String>,
    /// Without `on`: the last checkpoint that began before this, or else the first one.
    pub before_ms: Option<u64>,
    /// Entries that only earlier checkpoints hold are listed too.
    pub deleted: bool,
    /// A folder lists no other entries than those.
    pub only_deleted: bool,
    /// Without `on` and `before_ms`: recovery points of continuous folders count too.
    pub moments: bool,
    /// How long to wait for the entries, and then for their numbers of versions.
    pub timeouts: (Duration, Duration),
}

impl BrowseOptions {
    /// The folders in and around a name whose recovery points count, with their own names.
    fn followed(&self, api: &Api, name: &[u8]) -> Vec<(SourceId, Vec<u8>)> {
        if !self.moments || self.on.is_some() || self.before_ms.is_some() {
            return Vec::new();
        }
        let state = api.node.cluster.view();
        let all = self.share.followed(&state, api.node.id(), name);
        all.iter().map(|source| (source.id, state.name_on(api.node.id(), source))).collect()
    }
}

/// The stored name that answers show as this text. `pointer` names the parameter.
pub fn stored_name(pointer: &str, text: &str) -> Result<Vec<u8>, Problem> {
    let mut name = unescaped(text).unwrap_or_else(|| text.into());
    name.truncate(name.iter().rposition(|b| *b != b'/').unwrap_or(0) + 1);
    let mut parts = name.split(|b| *b == b'/');
    let is_whole = !name.is_empty() && parts.next().is_some_and(|first| first.is_empty() || first.ends_with(b":"));
    if !is_whole || name.contains(&0) || parts.any(|part| part == b"." || part == b"..") {
        return Err(Problem::value(pointer, "expected an absolute path without . and .."));
    }
    Ok(name)
}

/// The stored names of the paths of one restore.
pub fn stored_names(paths: &[String]) -> Result<Vec<Vec<u8>>, Problem> {
    if !(1..=PATHS_MAX).contains(&paths.len()) {
        return Err(Problem::value("/paths", t!("expected 1 to {PATHS_MAX} paths")));
    }
    paths.iter().map(|path| stored_name("/paths", path)).collect()
}

/// The name of the node on which these names can be restored in place.
pub fn put_back_on(api: &Api, share: &SourceShare, names: &[Vec<u8>]) -> Option<String> {
    let state = api.node.cluster.view();
    let are_own = names.iter().all(|name| share.holds(&state, api.node.id(), name));
    if !are_own {
        return None;
    }
    device_of(&state, api.node.id(), names).map(|device| device_name(&state, device))
}

/// A path as this node shows it. Other nodes, and the list of problems, prefix it with this node's label.
pub fn shown_here(api: &Api, text: &str) -> Result<String, Problem> {
    let name = stored_name("at", text)?;
    let own = api.node.cluster.view().label(api.node.id());
    Ok(show_path(split(&name).filter(|(label, _)| *label == own).map_or(&name, |(_, path)| path)))
}

pub fn checkpoint<'a>(state: &'a State, on: Option<&str>) -> Result<&'a Checkpoint, Problem> {
    state.find_checkpoint(on.unwrap_or("latest")).map_err(|e| Problem::not_found(&Text::of(&e)))
}

/// The state that the parameter `on` means. A time comes with the last checkpoint before it, or else the first one.
pub fn chosen<'a>(state: &'a State, on: Option<&str>) -> Result<(&'a Checkpoint, RestoreTime), Problem> {
    let Some(text) = on else { return Ok((checkpoint(state, on)?, RestoreTime::Checkpoint)) };
    match time_input::parse(text) {
        Ok(ms) => Ok((checkpoint_before(state, ms)?, RestoreTime::At(ms))),
        Err(why) if text.contains([':', ' ']) || why != time_input::FORMS => Err(Problem::value("on", why)),
        Err(_) => Ok((checkpoint(state, on)?, moments::when(state, text, None).unwrap_or_default())),
    }
}

pub fn checkpoint_before(state: &State, ms: u64) -> Result<&Checkpoint, Problem> {
    let all = state.complete();
    let imported = || all.iter().filter(|c| c.date_ms() <= ms).max_by_key(|c| c.date_ms());
    let found = all.iter().rfind(|c| c.started_ms <= ms).or_else(imported).or(all.first());
    found.copied().map_or_else(|| checkpoint(state, None), Ok)
}

fn taken(view: &ZoneAtTime) -> Vec<TakenView> {
    TakenView::all(view.zone.state(), view.zone.node(), &view.taken)
}

/// Refuses the first of these names that a checkpoint lacks, as `restore` does.
fn all_held(
    zone: &Zone,
    history: &History,
    on: CheckpointId,
    names: &[Vec<u8>],
) -> Result<Result<(), Problem>, ZoneError> {
    let seq = zone.state().checkpoints.get(&on).map_or(0, |c| c.seq);
    for name in names {
        if InnerPath::below_image(name).is_some() {
            return Ok(Err(Problem::value(
                "/paths",
                "a file inside a disk image can only be downloaded, or restored with zoneward restore",
            )));
        }
        if name != b"/" && history.lacks(on, name)? {
            let lacks = || t!("checkpoint {seq} does not contain {}", show_path(name));
            return Ok(Err(Problem::value("/paths", deleted_around(zone, on, name).pop().unwrap_or_else(lacks))));
        }
    }
    Ok(Ok(()))
}

/// The view without entries, and its checkpoint.
fn frame(state: &State, manner: &BrowseOptions) -> Result<(FilesView, Option<(CheckpointRef, RestoreTime)>), Problem> {
    let view = FilesView { backing_up: state.running().is_some(), ..FilesView::default() };
    let kept: Vec<CheckpointRef> =
        state.complete().into_iter().filter(|c| c.forgotten.is_none()).map(CheckpointRef::of).collect();
    let (named, when) = manner.on.as_deref().map(|on| chosen(state, Some(on))).transpose()?.unzip();
    // Deleted files are found by comparing checkpoints.
    let when = match when.unwrap_or_default() {
        RestoreTime::At(_) if manner.deleted => {
            return Err(Problem::value("deleted", "cannot be combined with a time"));
        }
        _ if manner.deleted => RestoreTime::Checkpoint,
        when => when,
    };
    let on = match (named, manner.before_ms) {
        (Some(on), _) => Some(CheckpointRef::of(on)),
        (None, Some(ms)) => kept.iter().rfind(|c| c.time_ms < ms).or(kept.first()).copied(),
        (None, None) => kept.last().copied(),
    };
    let Some(on) = on else { return Ok((view, None)) };
    let earlier = kept.iter().rfind(|c| c.seq < on.seq).map(|c| (*c).into());
    let later = kept.iter().find(|c| c.seq > on.seq).map(|c| (*c).into());
    let too_early = manner.on.is_none() && manner.before_ms.is_some_and(|ms| on.time_ms >= ms);
    Ok((
        FilesView { on: Some(on.into()), time: when.at_ms().map(utc_time), too_early, earlier, later, ..view },
        Some((on, when)),
    ))
}

/// Completes a view with its entries, and those with their numbers of versions.
async fn fill(
    api: &Data<Api>,
    view: FilesView,
    found: Result<FilesView, FileJobPending>,
    manner: &BrowseOptions,
) -> Result<FilesView, Problem> {
    let FilesView { this, owner_only, mut items, next, more, taken, doubts, alarms, .. } = match found {
        Ok(found) => found,
        Err(reading) => return Ok(FilesView { reading: Some(reading), ..view }),
    };
    let doubts: Vec<Text> = doubts.iter().map(|why| api.outside(why)).collect();
    let mut files: Vec<&mut FileView> = items.iter_mut().filter(|item| !item.is_folder()).collect();
    let names = files.iter().map(|file| stored_name("path", &file.path)).collect::<Result<Vec<_>, _>>()?;
    let mut followed = manner.followed(api, b"/");
    followed.retain(|(_, top)| names.iter().any(|name| is_within(name, top)));
    let followed: Vec<SourceId> = followed.into_iter().map(|(id, _)| id).collect();
    let count = |_: &Zone, history: &History, names: Vec<Vec<u8>>| history.counts(&names);
    // An old catalog that cannot be read must not hide today's files. The page of a file's versions gives the reason.
    let counts = if names.is_empty() {
        None
    } else {
        run_job((api, &manner.share), (FileJobLane::History, manner.timeouts.1), followed, names, count).await.ok()
    };
    let counting = matches!(counts, Some(Err(_)));
    for (file, count) in files.iter_mut().zip(counts.and_then(Result::ok).unwrap_or_default()) {
        file.versions = if count > 0 { Some(count) } else { None };
    }
    api.pictures.reopen();
    let lacking = crate::api::pictures::lacking_converters(items.iter().map(|item| &*item.path));
    Ok(FilesView { this, owner_only, items, next, more, taken, doubts, alarms, counting, lacking, ..view })
}

impl FilesView {
    fn with_alarms(
        mut self,
        api: &Api,
        share: &SourceShare,
        (on, when): (CheckpointRef, RestoreTime),
        names: &[Vec<u8>],
    ) -> Self {
        let when = if self.moments { RestoreTime::Newest } else { when };
        alarms::merge(&mut self.alarms, alarms::around((api, share), (on.checkpoint, when), &self.taken, names));
        self
    }
}

#[derive(Debug)]
struct FolderQuery {
    checkpoint: CheckpointId,
    at: Vec<u8>,
    after: Option<Vec<u8>>,
    limit: usize,
    deleted: bool,
    only_deleted: bool,
    /// Folders that are never joined with a subfolder, because their recovery points may have more.
    stops: Vec<Vec<u8>>,
}

/// One page of a folder, in the order of the bytes of its names.
pub async fn folder(
    api: &Data<Api>,
    at: &str,
    (cursor, limit): (Option<&str>, usize),
    manner: &BrowseOptions,
) -> Result<FilesView, Problem> {
    let at = stored_name("at", at)?;
    let after = cursor.map(|cursor| stored_name("cursor", cursor)).transpose()?;
    if after.as_ref().is_some_and(|after| *after == at || !is_within(after, &at)) {
        return Err(Problem::value("cursor", "use the value of the field next from the previous page"));
    }
    let (view, on) = frame(&api.now(), manner)?;
    let Some((on, when)) = on else { return Ok(view) };
    let state = api.node.cluster.view();
    let me = api.node.id();
    let names = vec![at.clone()];
    let mut near: Vec<&Source> = Vec::new();
    if state.sources.values().any(|s| s.continuous) {
        near.extend(
            RestoreTime::Newest.sources(&state, me, &names).into_iter().filter(|s| manner.share.covers(&state, s)),
        );
    }
    let continuous = near.iter().filter(|s| s.continuous).map(|s| (s.id.to_string(), show_path(&state.name_on(me, s))));
    let database =
        state.sources.values().find(|s| s.is_database() && !s.write_only && is_within(&at, &state.name_on(me, s)));
    let view = FilesView {
        continuous: continuous.collect(),
        database: database.map(|s| s.id.to_string()),
        source: BrowsedSource::around(&state, me, &manner.share, on.checkpoint, &at),
        deleted_versions: manner.share.deleted_versions(&state, me, (on.checkpoint, when), &names),
        ..view
    };
    let is_image = InnerPath::parse(&at).is_some();
    // An opened image is shared by all callers.
    if is_image && !manner.share.holds(&state, me, &at) {
        return Ok(view);
    }
    let followed = if is_image { Vec::new() } else { manner.followed(api, &at) };
    let view = FilesView { moments: !followed.is_empty(), ..view };
    // A folder that only leads to continuous ones asks no target.
    let has_moments = followed.iter().any(|(_, top)| is_within(&at, top));
    let (sources, stops): (Vec<SourceId>, Vec<Vec<u8>>) = followed.into_iter().unzip();
    let question = FolderQuery {
        checkpoint: on.checkpoint,
        at,
        after,
        limit,
        deleted: manner.deleted,
        only_deleted: manner.only_deleted,
        stops,
    };
    let warned = |view: FilesView| view.with_alarms(api, &manner.share, (on, when), &names);
    if has_moments {
        let found =
            run_job((api, &manner.share), (FileJobLane::Folder, manner.timeouts.0), sources, question, list).await?;
        return fill(api, view, found, manner).await.map(warned);
    }
    let work = |view: &ZoneAtTime, history: &History, q: FolderQuery| {
        let list = if InnerPath::parse(&q.at).is_some() { in_image::list } else { list };
        Ok(FilesView {
            taken: taken(view),
            ..list(&view.zone, history, FolderQuery { checkpoint: view.checkpoint, ..q })?
        })
    };
    match run_job_at(
        (api, &manner.share),
        (FileJobLane::Folder, manner.timeouts.0),
        (on.checkpoint, when, names.clone()),
        question,
        work,
    )
    .await?
    {
        Ok(FilesView { this, items, next, taken, .. }) if is_image => {
            Ok(warned(FilesView { this, items, next, taken, ..view }))
        }
        found => fill(api, view, found, manner).await.map(warned),
    }
}

fn list(zone: &Zone, history: &History, q: FolderQuery) -> Result<FilesView, ZoneError> {
    let newest = history.newest()?;
    // Only the history knows the checkpoint of the newest recovery point.
    let stored = q.checkpoint;
    let (history, checkpoint) = newest.as_ref().map_or((history, stored), |(history, on)| (history, on.checkpoint));
    let q = FolderQuery { checkpoint, ..q };
    let read = match q.deleted {
        true if q.only_deleted => History::gone_from_folder,
        true => History::folder_ever,
        false => History::folder,
    };
    let FolderPage { items, ways, next, gone } = read(history, q.checkpoint, &q.at, q.after.as_deref(), q.limit)?;
    let mut all = Vec::new();
    let mut shut = OwnerOnlySources::of(zone);
    let held = sources_of(zone, stored);
    for (name, item) in items.into_iter().map(|i| (i.name.clone(), Some(i))).chain(ways.into_iter().map(|w| (w, None)))
    {
        let owner_only = shut.holds(stored, &name);
        let view = joined(history, &q, &name, item)?;
        let devices = devices(zone, &held, |source| is_within(source, &name));
        all.push((FileView { owner_only, devices, ..view }, name));
    }
    for g in gone {
        let view = FileView::gone(history, q.checkpoint, &g);
        all.push((FileView { owner_only: shut.holds(g.last.checkpoint, &g.name), ..view }, g.name));
    }
    all.sort_by(|a, b| path_cmp(&a.1, &b.1));
    let this = match history.item(q.checkpoint, &q.at) {
        Err(ZoneError::OwnerOnly(_)) => None,
        item => item?.map(|item| FileView::of(&q.at, Some(&item))),
    };
    let owner_only = shut.among(stored, |source| is_within(&q.at, source));
    let items = all.into_iter().map(|(view, _)| view).collect();
    let next = next.as_deref().map(show_path);
    let alarms = alarms::of_moments(zone, &history.corrupted_moments(zone)?);
    Ok(FilesView { this, owner_only, items, next, alarms, doubts: history.doubts(), ..FilesView::default() })
}

/// The nodes of those sources whose names are chosen.
fn devices(zone: &Zone, held: &[HeldSource], is_chosen: impl Fn(&[u8]) -> bool) -> Vec<String> {
    let chosen = held.iter().filter(|held| is_chosen(&held.name));
    devices_of(zone.state(), chosen.filter_map(|held| zone.state().source_ever(held.source)))
}

/// An entry, or the first folder below it that holds anything but one folder.
fn joined(
    history: &History,
    q: &FolderQuery,
    first: &[u8],
    mut item: Option<HistoryItem>,
) -> Result<FileView, ZoneError> {
    let mut name = first.to_vec();
    for _ in 0..JOINED_MAX {
        // A stored folder may have deleted entries too.
        if item.as_ref().is_some_and(|item| item.meta.kind != EntryKind::Dir || q.deleted) || q.stops.contains(&name) {
            break;
        }
        let Some(mut page) = history.lone(q.checkpoint, &name)? else { break };
        match (page.items.pop(), page.ways.pop()) {
            (Some(only), _) if only.meta.kind == EntryKind::Dir => (name, item) = (only.name.clone(), Some(only)),
            (None, Some(way)) => (name, item) = (way, None),
            _ => break,
        }
    }
    Ok(FileView { cursor: show_path(first), ..FileView::of(&name, item.as_ref()) })
}

/// The sources of each checkpoint whose content, or a part of it, only the owner's key opens.
struct OwnerOnlySources<'a> {
    zone: &'a Zone,
    keyless: BTreeSet<SectorId>,
    known: BTreeMap<CheckpointId, Vec<Vec<u8>>>,
}

impl<'a> OwnerOnlySources<'a> {
    fn of(zone: &'a Zone) -> Self {
        Self { zone, keyless: zone.state().keyless(), known: BTreeMap::new() }
    }

    fn sources(&mut self, checkpoint: CheckpointId) -> &[Vec<u8>] {
        let zone = self.zone;
        let keyless = &self.keyless;
        let is_shut =
            |held: &HeldSource| !keyless.is_empty() && !zone.state().needed_by(&held.layers).0.is_disjoint(keyless);
        let find = || sources_of(zone, checkpoint).into_iter().filter(is_shut).map(|held| held.name).collect();
        self.known.entry(checkpoint).or_insert_with(find)
    }

    fn holds(&mut self, checkpoint: CheckpointId, name: &[u8]) -> bool {
        self.sources(checkpoint).iter().any(|source| is_within(name, source))
    }

    fn among(&mut self, checkpoint: CheckpointId, is_chosen: impl Fn(&[u8]) -> bool) -> Vec<String> {
        self.sources(checkpoint).iter().filter(|name| is_chosen(name)).map(|name| show_path(name)).collect()
    }
}
