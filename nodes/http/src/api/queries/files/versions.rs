//! Each content that one path has had, as `zoneward versions` lists them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use actix_web::web::Data;
use serde::Serialize;
use utoipa::ToSchema;
use zoneward_base::message::Text;
use zoneward_ops::text::units::{show_path, utc_time};
use zoneward_restore::history::{
    Expiry, FileHistoryDetail, FileHistoryStep, History, HistoryPosition, PathVersion, SavedVersion,
};
use zoneward_sectors::ids::{SectorId, TargetId};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::paths::is_within;

use super::{CheckpointLabel, FileJobPending, FileView, chosen, put_back_on, stored_name};
use crate::api::file_jobs::{FileJobLane, run_job};
use crate::api::queries::alarms::{self, AlarmView};
use crate::api::share::SourceShare;
use crate::api::{Api, Problem};

/// Checkpoints in a row that hold the same content at a path, or that all lack it.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = FileVersion)]
pub struct VersionView {
    /// `null`: the path was gone.
    pub file: Option<FileView>,
    /// Without `file`: its source was removed, or excluded it. So it may not have been deleted.
    pub left_out: bool,
    pub first: CheckpointLabel,
    pub last: CheckpointLabel,
    /// How long it is kept: `no_end`, `while_newest`, `at_least`, `until_replaced` or `forgotten`. `null` without
    /// `file`.
    pub kept: Option<&'static str>,
    /// With `at_least` and `forgotten`: the earliest time at which it may be deleted.
    #[schema(format = DateTime)]
    pub kept_until: Option<String>,
    /// It changed while it was read.
    pub unsteady: bool,
    /// It is younger than the last good state of an alarm.
    pub suspect: bool,
    /// The reason why this node cannot read its content now: `away`, `lost` or `owner_only`.
    pub hindrance: Option<&'static str>,
    /// The targets that are `away`.
    pub targets: Vec<String>,
    /// Set if a recovery point has it. `first` and `last` are the checkpoint that this builds on, and `kept` is `null`.
    pub moment: Option<SavedView>,
    /// The cursor of a page that begins after it.
    #[serde(skip)]
    pub cursor: String,
}

/// The recovery point of a version. The newest have an item each; older ones between two checkpoints share one.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = FileMoment)]
pub struct SavedView {
    /// Give it as `on`.
    #[schema(format = DateTime)]
    pub at: String,
    /// The versions before it that share its item, and the time of the first.
    pub earlier: usize,
    #[schema(format = DateTime)]
    pub since: String,
    /// The cursor of a page that begins with those, one by one.
    pub earlier_cursor: Option<String>,
}

/// The versions of a path, the newest first.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = FileVersions)]
pub struct VersionsView {
    pub path: String,
    /// Set while the list of files is being read. `items` is empty then.
    pub reading: Option<FileJobPending>,
    /// The versions on all pages, without the times in which the path was gone.
    pub versions: usize,
    /// Checkpoints that need the owner's key to be checked.
    pub closed: usize,
    pub items: Vec<VersionView>,
    pub next: Option<String>,
    /// Why versions may be missing.
    #[schema(value_type = Vec<String>)]
    pub doubts: Vec<Text>,
    /// The sources that may have suspect files here.
    pub alarms: Vec<AlarmView>,
    /// For how many seconds recovery points are kept, if the list includes them.
    #[serde(skip)]
    pub moments_kept_s: Option<u32>,
    /// The node on which the console can restore it in place.
    #[serde(skip)]
    pub put_back_on: Option<String>,
}

#[derive(Debug)]
struct Question {
    name: Vec<u8>,
    before: Option<HistoryPosition>,
    limit: usize,
    hindered: BTreeMap<SectorId, Hindrance>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Hindrance {
    Lost,
    OwnerOnly,
    Away(BTreeSet<TargetId>),
}

/// The sectors that this node cannot read now.
fn hindered(zone: &Zone) -> BTreeMap<SectorId, Hindrance> {
    let state = zone.state();
    let sealed = state.sectors.values().filter(|sector| sector.is_sealed());
    let mut all: BTreeMap<_, _> = sealed.map(|sector| (sector.id, Hindrance::Lost)).collect();
    for copy in state.copies.values().filter(|copy| copy.is_stored()) {
        match all.get_mut(&copy.sector) {
            Some(_) if zone.target(copy.target).is_some() => drop(all.remove(&copy.sector)),
            Some(Hindrance::Away(targets)) => drop(targets.insert(copy.target)),
            Some(lost) => *lost = Hindrance::Away([copy.target].into()),
            None => {}
        }
    }
    all.extend(state.keyless().into_iter().map(|sector| (sector, Hindrance::OwnerOnly)));
    all
}

/// A checkpoint's number, and the time of a later recovery point.
fn cursor_of(HistoryPosition { seq, at_ms }: HistoryPosition) -> String {
    if at_ms == 0 { seq.to_string() } else { format!("{seq}-{at_ms}") }
}

fn position_of(cursor: &str) -> Result<HistoryPosition, Problem> {
    let bad = || Problem::value("cursor", "use the value of the field next from the previous page");
    let number = |text: &str| text.parse::<u64>().map_err(|_| bad());
    let (seq, at_ms) = cursor.split_once('-').unwrap_or((cursor, "0"));
    Ok(HistoryPosition { seq: number(seq)?, at_ms: number(at_ms)? })
}

/// The page has the versions that began before `cursor`.
pub async fn versions(
    (api, share): (&Data<Api>, &SourceShare),
    (of, with_moments): (&str, bool),
    (cursor, limit): (Option<&str>, usize),
    timeout: Duration,
) -> Result<VersionsView, Problem> {
    let name = stored_name("of", of)?;
    let before = cursor.map(position_of).transpose()?;
    let zone = api.node.zone(None).map_err(|e| crate::api::file_jobs::unread(api, e))?;
    let mut around = if with_moments { share.followed(zone.state(), zone.node(), &name) } else { Vec::new() };
    around.retain(|source| is_within(&name, &zone.state().name_on(zone.node(), source)));
    let followed: Vec<_> = around.iter().map(|source| source.id).collect();
    let frame = VersionsView {
        path: show_path(&name),
        put_back_on: put_back_on(api, share, std::slice::from_ref(&name)),
        moments_kept_s: (!followed.is_empty()).then(|| zone.state().keep_moments_s()),
        ..VersionsView::default()
    };
    let question = Question { name: name.clone(), before, limit, hindered: hindered(&zone) };
    match run_job((api, share), (FileJobLane::History, timeout), followed, question, list).await? {
        Err(reading) => Ok(VersionsView { reading: Some(reading), ..frame }),
        Ok(view) if view.versions + view.closed + view.doubts.len() == 0 => {
            Err(Problem::not_found(&t!("no checkpoint contains this path")))
        }
        Ok(mut view) => {
            mark_suspect(api, share, &[name], &mut view);
            let doubts = view.doubts.iter().map(|why| api.outside(why)).collect();
            let VersionsView { path, put_back_on, moments_kept_s, .. } = frame;
            Ok(VersionsView { path, put_back_on, moments_kept_s, doubts, ..view })
        }
    }
}

/// Marks the versions that an alarm makes suspect. A file that vanished then gets the alarm too: it may have a new
/// name.
fn mark_suspect(api: &Api, share: &SourceShare, names: &[Vec<u8>], view: &mut VersionsView) {
    let state = api.node.cluster.view();
    if state.alarms().is_empty() {
        return;
    }
    for version in &mut view.items {
        let on = version.moment.as_ref().map_or(&version.first.id, |moment| &moment.at);
        // The backup was deleted meanwhile.
        let Ok((checkpoint, when)) = chosen(&state, Some(on)) else { continue };
        let found = alarms::around((api, share), (checkpoint.id, when), &[], names);
        version.suspect |= !found.is_empty();
        alarms::merge(&mut view.alarms, found);
    }
}

fn list(zone: &Zone, history: &History, q: Question) -> Result<VersionsView, ZoneError> {
    let detail = if q.before.is_some() {
        FileHistoryDetail { before: q.before, singles: q.limit }
    } else {
        FileHistoryDetail::default()
    };
    let life = history.life(&q.name, history.versions(&q.name)?, detail)?;
    let corrupted = history.corrupted_moments(zone)?;
    let item = |step: &FileHistoryStep| {
        let item = match step {
            FileHistoryStep::Stored(version) => view(zone, history, &q, version),
            FileHistoryStep::Saved(saved) => {
                let suspect = corrupted.iter().any(|ruin| saved.save.at_ms >= ruin.since_ms);
                VersionView { suspect, ..saved_view(saved) }
            }
        };
        VersionView { cursor: cursor_of(step.since()), ..item }
    };
    let items: Vec<_> = life.steps.iter().rev().take(q.limit).map(item).collect();
    Ok(VersionsView {
        alarms: if items.iter().any(|item| item.suspect) { alarms::of_moments(zone, &corrupted) } else { Vec::new() },
        versions: life.versions,
        closed: life.closed.len(),
        next: if life.steps.len() > q.limit { items.last().map(|last| last.cursor.clone()) } else { None },
        items,
        doubts: history.doubts(),
        ..VersionsView::default()
    })
}

fn saved_view(saved: &SavedVersion) -> VersionView {
    let save = &saved.save;
    let moment = SavedView {
        at: utc_time(save.at_ms),
        earlier: saved.earlier,
        since: utc_time(saved.since.at_ms),
        earlier_cursor: (saved.earlier > 0).then(|| cursor_of(saved.position())),
    };
    VersionView {
        file: save.item.as_ref().map(|item| FileView::of(&save.name, Some(item))),
        first: save.base.into(),
        last: save.base.into(),
        unsteady: save.item.as_ref().is_some_and(|item| item.unsteady),
        moment: Some(moment),
        ..VersionView::default()
    }
}

fn view(zone: &Zone, history: &History, q: &Question, version: &PathVersion) -> VersionView {
    let (hindrance, targets) = match hindrance(zone, history, q, version) {
        Some(Hindrance::Lost) => (Some("lost"), BTreeSet::new()),
        Some(Hindrance::OwnerOnly) => (Some("owner_only"), BTreeSet::new()),
        Some(Hindrance::Away(targets)) => (Some("away"), targets),
        None => (None, BTreeSet::new()),
    };
    let owner_only = hindrance == Some("owner_only");
    let kept = version.item.as_ref().map(|_| version.kept);
    VersionView {
        file: version.item.as_ref().map(|item| FileView { owner_only, ..FileView::of(&q.name, Some(item)) }),
        left_out: version.item.is_none() && !history.covers(version.first.checkpoint, &q.name, false),
        first: version.first.into(),
        last: version.last.into(),
        kept: kept.map(Expiry::name),
        kept_until: kept.and_then(Expiry::until_ms).map(utc_time),
        unsteady: version.item.as_ref().is_some_and(|item| item.unsteady),
        hindrance,
        targets: targets.iter().filter_map(|id| Some(zone.state().targets.get(id)?.name.clone())).collect(),
        ..VersionView::default()
    }
}

/// The worst obstacle among the sectors that a download of this version reads.
fn hindrance(zone: &Zone, history: &History, q: &Question, version: &PathVersion) -> Option<Hindrance> {
    if q.hindered.is_empty() {
        return None;
    }
    let item = version.item.as_ref()?;
    let of = |sector: SectorId| q.hindered.get(&sector);
    let tasks = &zone.state().checkpoints.get(&version.last.checkpoint)?.tasks;
    let (needed, are_all) = zone.state().needed_by(tasks.iter().flat_map(|task| &task.layers));
    let worst = needed.iter().copied().filter_map(of).min()?;
    if are_all && item.content != 0 && needed.into_iter().all(|sector| of(sector) == Some(worst)) {
        return Some(worst.clone());
    }
    // Only the catalog says where the content is stored. If it cannot be read, it is in such a sector too.
    let Ok(entry) = history.entry(version.last.checkpoint, &q.name) else { return Some(worst.clone()) };
    entry?.extents.sectors().filter_map(|sector| zone.table().id(sector)).filter_map(of).min().cloned()
}
