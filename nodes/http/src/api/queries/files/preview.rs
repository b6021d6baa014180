//! The size of a restore before it is started, and a new folder for it.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use actix_web::web::Data;
use serde::Serialize;
use utoipa::ToSchema;
use zoneward_actors::node::RunningNode;
use zoneward_actors::roles::restorer::{RestoreOrder, RestoreRefusal, check_new, folder_around};
use zoneward_base::message::Text;
use zoneward_model::sources::path_clashes::meet;
use zoneward_ops::health::issues::device_name;
use zoneward_ops::moments::{RestoreTime, TakenView};
use zoneward_ops::text::units::{show_path, utc_time};
use zoneward_restore::history::{CheckpointRef, History, HistoryItem};
use zoneward_restore::moment::ZoneAtTime;
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::paths::is_within;

use super::{
    CheckpointLabel, FileJobPending, OwnerOnlySources, all_held, checkpoint, chosen, put_back_on, stored_names, taken,
};
use crate::api::changes::ask_zone;
use crate::api::file_jobs::{FileJobLane, run_job_at};
use crate::api::protocol::names::on_this_device;
use crate::api::queries::alarms::{self, AlarmView};
use crate::api::share::SourceShare;
use crate::api::{Api, Problem};

/// A restore that has not been started.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = RestorePreview)]
pub struct PreviewView {
    pub on: CheckpointLabel,
    /// The time that was asked for.
    #[schema(format = DateTime)]
    pub at: Option<String>,
    /// The newest recovery points were requested.
    #[serde(skip)]
    pub is_newest: bool,
    /// With a time, or `latest` of a continuous source: the state of each source.
    pub taken: Vec<TakenView>,
    /// The sources that may have suspect files here.
    pub alarms: Vec<AlarmView>,
    /// Warnings of the sources here whose versions were deleted from this checkpoint.
    #[schema(value_type = Vec<String>)]
    pub deleted_versions: Vec<Text>,
    pub paths: Vec<String>,
    /// The name of the answering node, and the folder there.
    pub device: String,
    pub to: String,
    /// Set while the files are counted. The figures are 0 then.
    pub reading: Option<FileJobPending>,
    /// Entries that are no folders.
    pub files: u64,
    pub dirs: u64,
    /// The sizes of the files, with their holes.
    pub bytes: u64,
    /// Space on the disk of `to`.
    pub free_bytes: Option<u64>,
    /// Sources among the paths whose content only the owner's key opens.
    pub owner_only: Vec<String>,
    /// Sources among the paths of which the backup is only a part, with the files that it lacks.
    #[serde(skip)]
    pub parts: Vec<(String, u64)>,
    /// The node on which the console can restore the files in place.
    #[serde(skip)]
    pub put_back_on: Option<String>,
}

/// A restore of names, as answers show them, into a new folder. This may wait for a disk.
pub fn into_new_folder(
    node: &RunningNode,
    on: Option<&str>,
    paths: &[String],
    to: Option<&str>,
) -> Result<RestoreOrder, Problem> {
    let paths = stored_names(paths)?;
    if to.is_some_and(|to| to.contains('\0')) {
        return Err(Problem::value("/to", "a path must not contain a zero byte"));
    }
    let (checkpoint, when) = chosen(&node.cluster.view(), on).map(|(c, when)| (c.id, when))?;
    let ask = RestoreOrder {
        checkpoint,
        when,
        new_folder_for: Some(folder_around(&paths)),
        paths,
        ..RestoreOrder::default()
    };
    Ok(RestoreOrder { to: to.map_or_else(|| suggestion(node, &ask), on_this_device), ..ask })
}

/// A free name in the home folder of the person whose files these are, or else in that of the node's user.
fn suggestion(node: &RunningNode, ask: &RestoreOrder) -> PathBuf {
    let first = Path::new(OsStr::from_bytes(ask.paths.first().map_or(&[][..], Vec::as_slice)));
    let person = first.ancestors().find(|folder| folder.parent() == Some(Path::new("/home")));
    let places = [person.map(Path::to_owned), std::env::var_os("HOME").map(PathBuf::from), Some("/var/tmp".into())];
    let now = jiff::Timestamp::from_millisecond(now_ms() as i64).unwrap_or_default();
    let name = now.to_zoned_datetime(jiff::tz::TimeZone::system()).strftime("restored-%Y-%m-%d").to_string();
    let free = |place: PathBuf| {
        let mut names = (1..1000).map(|n| place.join(if n == 1 { name.clone() } else { format!("{name}-{n}") }));
        let verdict = |to: PathBuf| match check_new(node, &RestoreOrder { to: to.clone(), ..ask.clone() }) {
            Err(RestoreRefusal::NotNew) => None,
            verdict => Some(verdict.ok().map(|_| to)),
        };
        names.find_map(verdict)?
    };
    places.into_iter().flatten().filter(|place| place.is_dir()).find_map(free).unwrap_or_default()
}

/// The preview of the restore that `ask` gives, which may wait for disks.
pub async fn preview(
    (api, share): (&Data<Api>, &SourceShare),
    ask: impl FnOnce(&Arc<RunningNode>) -> Result<RestoreOrder, Problem> + Send + 'static,
    timeout: Duration,
) -> Result<PreviewView, Problem> {
    let disk_of = |ask: RestoreOrder| (ask.to.ancestors().find_map(|folder| rustix::fs::statvfs(folder).ok()), ask);
    let (disk, ask) = ask_zone(api, move |node| Ok(ask(node).map(disk_of))).await??;
    let state = api.now();
    let free_bytes = disk.map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize));
    let names = if ask.paths.is_empty() { vec![b"/".to_vec()] } else { ask.paths.clone() };
    let counted =
        run_job_at((api, share), (FileJobLane::Size, timeout), (ask.checkpoint, ask.when, names.clone()), names, count)
            .await?;
    let counted =
        counted.unwrap_or_else(|reading| Ok(PreviewView { reading: Some(reading), ..PreviewView::default() }))?;
    Ok(PreviewView {
        on: CheckpointRef::of(checkpoint(&state, Some(&ask.checkpoint.to_string()))?).into(),
        at: ask.when.at_ms().map(utc_time),
        is_newest: ask.when == RestoreTime::Newest,
        paths: ask.paths.iter().map(|path| show_path(path)).collect(),
        device: device_name(&state, api.node.id()),
        to: show_path(ask.to.as_os_str().as_bytes()),
        free_bytes,
        alarms: alarms::around((api, share), (ask.checkpoint, ask.when), &counted.taken, &ask.paths),
        deleted_versions: share.deleted_versions(&state, api.node.id(), (ask.checkpoint, ask.when), &ask.paths),
        put_back_on: put_back_on(api, share, &ask.paths),
        ..counted
    })
}

fn count(then: &ZoneAtTime, history: &History, names: Vec<Vec<u8>>) -> Result<Result<PreviewView, Problem>, ZoneError> {
    let zone = &then.zone;
    let on = then.checkpoint;
    if let Err(lacking) = all_held(zone, history, on, &names)? {
        return Ok(Err(lacking));
    }
    let owner_only =
        OwnerOnlySources::of(zone).among(on, |source| names.iter().any(|name| name == b"/" || meet(name, source)));
    let mut view = PreviewView { owner_only, taken: taken(then), ..PreviewView::default() };
    for (held, rest) in zoneward_restore::parts_among(zone, on, &names) {
        view.parts.push((show_path(&held.name), rest.files));
    }
    let mut holders = HashSet::new();
    for item in history.list_open(on, &names) {
        let HistoryItem { name, meta, holder, .. } = item?;
        // The first wanted name of a file gets its content.
        if holder.is_some_and(|holder| !names.iter().any(|top| is_within(&holder, top)) && holders.insert(holder)) {
            view.bytes += history.item(on, &name)?.map_or(0, |file| file.meta.size);
        }
        *if meta.kind == EntryKind::Dir { &mut view.dirs } else { &mut view.files } += 1;
        view.bytes += if meta.kind == EntryKind::File { meta.size } else { 0 };
    }
    Ok(Ok(view))
}
