//! The versions of one source, the files that changed in one, and the versions that sources lose.

use std::time::Duration;

use actix_web::web::Data;
use serde::Serialize;
use utoipa::ToSchema;
use zoneward_model::records::State;
use zoneward_ops::paths::diff::differences;
use zoneward_ops::retention::Selection;
use zoneward_ops::retention::history::{ListedVersion, SourceLoss, history, losses, previous_version, source_name};
use zoneward_ops::text::units::{kind_name, show_path, utc_time};
use zoneward_restore::history::{CheckpointRef, History, SourceOrder};
use zoneward_restore::sources_of;
use zoneward_sectors::ids::{CheckpointId, SourceId};
use zoneward_sectors::tree::entry::{EntryKind, path_cmp};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::paths::is_within;

use crate::api::changes::aside;
use crate::api::file_jobs::{FileJobLane, FileJobPending, run_job};
use crate::api::protocol::pagination::PageParams;
use crate::api::queries::alarms::ransomware::shared_source;
use crate::api::queries::files::{CheckpointLabel, stored_name};
use crate::api::routes::records::find_checkpoint;
use crate::api::share::SourceShare;
use crate::api::{Api, Problem};

/// One reading of a source. Later checkpoints hold the same version until the source is read again.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = SourceVersion)]
pub struct SourceVersionView {
    /// The number and the id of the checkpoint by which it is known.
    pub seq: u64,
    pub checkpoint: String,
    /// The number of the last checkpoint that holds it.
    pub last_seq: u64,
    #[schema(format = DateTime)]
    pub time: String,
    pub files: u64,
    pub bytes: u64,
    /// These four are counted against the version that preceded it when it was made.
    pub new_files: u64,
    pub changed_files: u64,
    pub removed: u64,
    pub new_bytes: u64,
    /// Why it is kept. Empty if it is forgotten, or is due to be.
    pub reasons: Vec<&'static str>,
    /// When it was forgotten. It can be undeleted for as long as it is listed.
    #[schema(format = DateTime)]
    pub forgotten: Option<String>,
}

impl SourceVersionView {
    fn of(ListedVersion { version, reasons }: ListedVersion<'_>) -> Self {
        let stats = &version.task.stats;
        Self {
            seq: version.checkpoint.seq,
            checkpoint: version.checkpoint.id.to_string(),
            last_seq: version.holders.last().unwrap_or(&version.checkpoint).seq,
            time: utc_time(version.task.as_of_ms),
            files: stats.files,
            bytes: stats.bytes,
            new_files: stats.new_files,
            changed_files: stats.changed_files,
            removed: stats.removed,
            new_bytes: stats.new_bytes,
            reasons,
            forgotten: version.forgotten().map(|mark| utc_time(mark.at_ms)),
        }
    }

    /// The version of a source that a checkpoint holds.
    pub fn held_by(state: &State, source: SourceId, checkpoint: CheckpointId) -> Result<Self, Problem> {
        let is_held = |listed: &ListedVersion<'_>| listed.version.holders.iter().any(|holder| holder.id == checkpoint);
        let found = history(state, source).into_iter().find(is_held).map(Self::of);
        found.ok_or_else(|| Problem::not_found(&t!("this checkpoint has no version of the source")))
    }
}

/// A page of a source's versions, the newest first.
#[derive(Debug, Default, Serialize, ToSchema)]
#[schema(as = SourceHistory)]
pub struct HistoryView {
    /// The source's id, and its name as the answering node shows it.
    pub source: String,
    pub name: String,
    /// It is no longer backed up.
    pub removed: bool,
    pub items: Vec<SourceVersionView>,
    /// The cursor of the next page; `null` with the last one.
    pub next: Option<String>,
    #[serde(skip)]
    pub revision: u64,
}

pub async fn versions(
    (api, share): (&Data<Api>, &SourceShare),
    id: &str,
    page: PageParams,
) -> Result<HistoryView, Problem> {
    let state = api.view(page.min_revision).await?;
    let source = shared_source(&state, share, id)?;
    let name = show_path(&state.name_on(api.node.id(), source));
    let source = source.id;
    aside(move || {
        let all = history(&state, source).into_iter().rev().map(|listed| (listed.version.checkpoint.seq, listed));
        let (items, next) =
            page.of(|before: Option<u64>| all.filter(move |(seq, _)| before.is_none_or(|b| *seq < b)))?;
        Ok(HistoryView {
            source: source.to_string(),
            name,
            removed: !state.sources.contains_key(&source),
            items: items.into_iter().map(SourceVersionView::of).collect(),
            next,
            revision: state.revision,
        })
    })
    .await?
}

/// An entry that differs from the version before.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = ChangedFile)]
pub struct ChangedFileView {
    pub path: String,
    /// `new`, `gone`, `content`, `metadata` or `type`
    pub change: &'static str,
    /// `file`, `dir`, `symlink`, `fifo`, `chardev` or `blockdev`
    pub kind: &'static str,
    /// Bytes of a file. For one that is `gone`, in the version before.
    pub size: Option<u64>,
}

/// A page of the changes in one version, in the order of their paths.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = VersionChanges)]
pub struct VersionChangesView {
    /// The source's id, and its name as the answering node shows it.
    pub source: String,
    pub name: String,
    pub version: SourceVersionView,
    /// The version that it is compared with. `null` for the oldest, in which everything is `new`.
    pub previous: Option<CheckpointLabel>,
    /// Set while the versions are compared. `items` is empty then.
    pub reading: Option<FileJobPending>,
    pub items: Vec<ChangedFileView>,
    /// The cursor of the next page; `null` with the last one.
    pub next: Option<String>,
}

#[derive(Debug)]
struct ChangesQuery {
    source: SourceId,
    name: Vec<u8>,
    old: Option<CheckpointId>,
    new: CheckpointId,
    after: Option<Vec<u8>>,
    limit: usize,
}

pub async fn changes(
    (api, share): (&Data<Api>, &SourceShare),
    (id, version): (&str, &str),
    page: PageParams,
    timeout: Duration,
) -> Result<VersionChangesView, Problem> {
    let state = api.view(page.min_revision).await?;
    let source = shared_source(&state, share, id)?;
    let new = find_checkpoint(&state, version)?.id;
    let question = ChangesQuery {
        source: source.id,
        name: state.name_on(api.node.id(), source),
        old: previous_version(&state, source.id, new),
        new,
        after: page.cursor.as_deref().map(|cursor| stored_name("cursor", cursor)).transpose()?,
        limit: page.limit()?,
    };
    let view = VersionChangesView {
        source: source.id.to_string(),
        name: show_path(&question.name),
        version: SourceVersionView::held_by(&state, source.id, new)?,
        previous: question.old.and_then(|id| state.checkpoints.get(&id)).map(|c| CheckpointRef::of(c).into()),
        ..VersionChangesView::default()
    };
    Ok(match run_job((api, share), (FileJobLane::History, timeout), Vec::new(), question, compare).await? {
        Ok((items, next)) => VersionChangesView { items, next, ..view },
        Err(reading) => VersionChangesView { reading: Some(reading), ..view },
    })
}

/// One page of changes, and the cursor of the next.
fn compare(zone: &Zone, _: &History, q: ChangesQuery) -> Result<(Vec<ChangedFileView>, Option<String>), ZoneError> {
    // A source inside this one has its own history. Its files are not gone from here when it takes them over.
    let mut inner = Vec::from_iter(q.old.into_iter().chain([q.new]).flat_map(|id| sources_of(zone, id)));
    inner.retain(|held| held.name != q.name && is_within(&held.name, &q.name));
    let history = History::new(&zone.with_only(|source| source == q.source)?);
    let tops = [q.name.clone()];
    let entries = |id| history.list(id, &tops, SourceOrder::ByPath).map(|item| item.map(|it| (it.name.clone(), it)));
    let mut items: Vec<ChangedFileView> = Vec::new();
    for found in differences(q.old.into_iter().flat_map(entries), entries(q.new)) {
        let (change, item) = found?;
        // Each file that is added or deleted changes the time of its folder.
        let is_implied = change == "metadata" && item.meta.kind == EntryKind::Dir;
        let is_on_earlier_page = q.after.as_ref().is_some_and(|after| path_cmp(&item.name, after).is_le());
        if is_implied || is_on_earlier_page || inner.iter().any(|held| is_within(&item.name, &held.name)) {
            continue;
        }
        if items.len() == q.limit {
            let next = items.last().map(|last| last.path.clone());
            return Ok((items, next));
        }
        let is_file = matches!(item.meta.kind, EntryKind::File | EntryKind::HardLink);
        items.push(ChangedFileView {
            path: show_path(&item.name),
            change,
            kind: kind_name(if is_file { EntryKind::File } else { item.meta.kind }),
            size: if is_file { Some(item.meta.size) } else { None },
        });
    }
    Ok((items, None))
}

/// The versions that one source loses.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = SourceLoss)]
pub struct LossView {
    /// The source's id and name.
    pub id: String,
    pub name: String,
    /// The numbers of the versions.
    pub versions: Vec<u64>,
    /// How many versions stay.
    pub left: usize,
}

impl LossView {
    pub fn all(state: &State, selection: &Selection) -> Vec<Self> {
        let view = |SourceLoss { source, versions, left }| Self {
            id: source.to_string(),
            name: source_name(state, source),
            versions,
            left,
        };
        losses(state, selection).into_iter().map(view).collect()
    }

    pub fn of_checkpoint(state: &State, id: CheckpointId) -> Vec<Self> {
        Self::all(state, &Selection { checkpoints: vec![id], versions: Vec::new() })
    }
}
