//! The restores of this node.

use std::cmp::Reverse;
use std::os::unix::ffi::OsStrExt;

use actix_web::web::Data;
use serde::Serialize;
use utoipa::ToSchema;
use zoneward_actors::roles::restorer::put_back::{self, PutBackCall, PutBackReply};
use zoneward_actors::roles::restorer::{RestoreJob, RestoreStage};
use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_model::sources::path_clashes::meet;
use zoneward_ops::health::issues::device_name;
use zoneward_ops::moments::{RestoreTime, TakenView};
use zoneward_ops::text::units::{show_path, utc_time};
use zoneward_sectors::ids::NodeId;

use crate::api::changes::aside;
use crate::api::queries::alarms::{self, AlarmView};
use crate::api::routes::records::id;
use crate::api::share::SourceShare;
use crate::api::{Api, Problem};

/// Something that was there, in no checkpoint, and is kept elsewhere now.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct PutAside {
    pub path: String,
    pub kept: String,
}

/// A path that could not be restored.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct FailedPath {
    pub path: String,
    #[schema(value_type = String)]
    pub why: Text,
}

/// A restore.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
pub struct RestoreView {
    pub id: String,
    pub checkpoint: String,
    /// When that checkpoint began; `null` once it has left the zone.
    #[schema(format = DateTime)]
    pub checkpoint_started: Option<String>,
    /// The time that was asked for.
    #[schema(format = DateTime)]
    pub at: Option<String>,
    /// With a time, or `latest` of a continuous source: the state of each source, once the restore runs.
    pub taken: Vec<TakenView>,
    /// Why newer, unreadable recovery points may exist.
    #[schema(value_type = Vec<String>)]
    pub doubts: Vec<Text>,
    /// The sources that may have suspect files here.
    pub alarms: Vec<AlarmView>,
    /// Warnings of the sources here whose versions were deleted from this checkpoint.
    #[schema(value_type = Vec<String>)]
    pub deleted_versions: Vec<Text>,
    pub paths: Vec<String>,
    pub to: String,
    /// The files are restored in place, and `to` is the folder around them.
    pub in_place: bool,
    /// The name of the node that runs it.
    pub device: String,
    /// That node's id, unless it is the answering one.
    #[serde(skip)]
    pub elsewhere: Option<NodeId>,
    /// `waiting`, `running`, `done`, `incomplete`, `failed`, `stopped`
    pub state: &'static str,
    /// It was asked to stop, and has not ended yet.
    pub stopping: bool,
    /// RFC 3339
    #[schema(format = DateTime)]
    pub asked: String,
    #[schema(format = DateTime)]
    pub ended: Option<String>,
    /// The reason why it is `waiting`, in words.
    #[schema(value_type = Option<String>)]
    pub waits_for: Option<Text>,
    /// Bytes restored so far; equal to `total_bytes` when it is `done`.
    pub done_bytes: u64,
    /// Bytes of the wanted files, without holes. Until it is `running`, an upper bound.
    pub total_bytes: u64,
    /// Entries that are no folders: restored so far, and wanted. The second is `null` until they are counted.
    pub done_files: u64,
    pub total_files: Option<u64>,
    /// 0 unless it is `running`.
    pub bytes_per_second: u64,
    /// At this speed; `null` while nothing moves.
    pub seconds_left: Option<u64>,
    pub files: u64,
    pub dirs: u64,
    pub others: u64,
    /// Files that were right already.
    pub kept: u64,
    /// Paths that could not be restored.
    pub failed: u64,
    /// Those of them whose stored bytes are damaged or gone.
    pub damaged: u64,
    /// Those of them whose stored bytes are unreachable for now.
    pub unreachable: u64,
    pub warnings: u64,
    /// Entries that were there and stay, because `overwrite` says so.
    pub stayed: u64,
    /// Entries from other nodes that lost special rights or were left out, because `as_stored` was not set.
    pub withheld: u64,
    /// Users and groups whose files did not get their name, in words; the first ones.
    #[schema(value_type = Vec<String>)]
    pub owner_warnings: Vec<Text>,
    /// How much was there, in no checkpoint, and is kept elsewhere now.
    pub put_aside_count: u64,
    /// The first of it.
    pub put_aside: Vec<PutAside>,
    /// The first failures, in words.
    #[schema(value_type = Vec<String>)]
    pub failures: Vec<Text>,
    /// The same, with the path below `to` and the reason apart.
    pub failed_paths: Vec<FailedPath>,
    /// The first restored files that changed during their backup, and may be corrupt. Each makes the state
    /// `incomplete`.
    pub torn: Vec<FailedPath>,
    /// Why it failed.
    #[schema(value_type = Option<String>)]
    pub why: Option<Text>,
}

impl RestoreView {
    pub fn of(api: &Api, j: &RestoreJob) -> Self {
        Self::for_share(api, &SourceShare::All, j, &j.ask.paths)
    }

    /// `names` are the job's paths as this node shows them.
    fn for_share(api: &Api, share: &SourceShare, j: &RestoreJob, names: &[Vec<u8>]) -> Self {
        let zone = api.node.cluster.view();
        let taken = TakenView::all(&zone, api.node.id(), &j.taken);
        // A restore of the newest state that used no recovery point has its checkpoint.
        let when = if j.ended_ms.is_some() { RestoreTime::Checkpoint } else { j.ask.when };
        let f = &j.figures;
        let step = j.step();
        let state = match j.stage {
            RestoreStage::Waiting => "waiting",
            RestoreStage::Running => "running",
            RestoreStage::Done => "done",
            RestoreStage::Incomplete => "incomplete",
            RestoreStage::Failed => "failed",
            RestoreStage::Stopped => "stopped",
        };
        Self {
            id: j.id.to_string(),
            checkpoint: j.ask.checkpoint.to_string(),
            checkpoint_started: zone.checkpoints.get(&j.ask.checkpoint).map(|c| utc_time(c.started_ms)),
            at: j.ask.when.at_ms().map(utc_time),
            alarms: alarms::around((api, share), (j.ask.checkpoint, when), &taken, names),
            deleted_versions: share.deleted_versions(&zone, api.node.id(), (j.ask.checkpoint, j.ask.when), names),
            taken,
            doubts: j.doubts.iter().map(|why| api.outside(why)).collect(),
            paths: j.ask.paths.iter().map(|p| show_path(p)).collect(),
            to: show_path(j.ask.to.as_os_str().as_bytes()),
            in_place: j.ask.in_place,
            device: device_name(&zone, api.node.id()),
            elsewhere: None,
            state,
            stopping: j.is_stopping(),
            asked: utc_time(j.asked_ms),
            ended: j.ended_ms.map(utc_time),
            waits_for: api.node.restores.waits_for(j),
            done_bytes: j.done_bytes(),
            total_bytes: j.total_bytes,
            done_files: j.done_files(),
            total_files: j.total_files,
            bytes_per_second: step.as_ref().map_or(0, |s| s.bytes_per_second),
            seconds_left: step.and_then(|s| s.seconds_left),
            files: f.files,
            dirs: f.dirs,
            others: f.others,
            kept: f.kept,
            failed: f.failed,
            damaged: f.damaged,
            unreachable: f.unreachable,
            warnings: f.warnings,
            stayed: f.stayed,
            withheld: f.withheld,
            owner_warnings: j.owner_warnings.clone(),
            put_aside_count: f.put_aside,
            put_aside: j
                .put_aside
                .iter()
                .map(|(path, kept)| PutAside { path: path.clone(), kept: kept.clone() })
                .collect(),
            failures: j.failures.clone(),
            failed_paths: j.failed_paths.iter().cloned().map(|(path, why)| FailedPath { path, why }).collect(),
            torn: j.torn.iter().cloned().map(|(path, why)| FailedPath { path, why }).collect(),
            why: j.why.clone(),
        }
    }
}

/// All that this node remembers, the newest first. One that waits or runs has no `ended`.
pub fn all(api: &Api) -> Vec<RestoreView> {
    let mut jobs: Vec<RestoreJob> = api.node.restores.all().into_values().collect();
    jobs.sort_by_key(|job| Reverse(job.asked_ms));
    jobs.iter().map(|job| RestoreView::of(api, job)).collect()
}

pub fn one(api: &Api, text: &str) -> Result<RestoreView, Problem> {
    Ok(RestoreView::of(api, &job(api, text)?))
}

/// The restore that a node reports in its answer to a call.
pub async fn on_device(
    (api, share): (&Data<Api>, &SourceShare),
    device: NodeId,
    call: PutBackCall,
) -> Result<RestoreView, Problem> {
    let node = api.node.clone();
    let name = device_name(&api.now(), device);
    let refused = |why: Text, help: Text| {
        let problem = Problem::conflict(why);
        Problem::new(problem.status, problem.failure.help(help))
    };
    let view = |job: RestoreJob| narrowed(api, share, device, job);
    match aside(move || put_back::call(&node, device, call)).await? {
        Ok(PutBackReply::Job(job)) if !share.has_restore(&api.now(), device, &job.ask) => Err(no_restore()),
        Ok(PutBackReply::Job(job)) if device == api.node.id() => Ok(view(*job)),
        Ok(PutBackReply::Job(job)) => {
            Ok(RestoreView { device: name, elsewhere: Some(device), waits_for: None, ..view(*job) })
        }
        Ok(PutBackReply::NoSuchJob) => Err(no_restore()),
        Ok(PutBackReply::Refused(why)) => Err(Problem::conflict(api.outside(&why))),
        Ok(PutBackReply::NotAllowed) => Err(refused(
            t!("{name} does not allow in-place restores that are started from other nodes"),
            t!("start the restore in the console on {name}. The owner can also allow this permanently there, on \
                 that node's page in Setup"),
        )),
        Err(why) => Err(refused(why, t!("make sure that {name} is online and runs this release, then try again"))),
    }
}

/// Like [`one`], for somebody who may not see all.
pub fn shared(api: &Api, share: &SourceShare, text: &str) -> Result<RestoreView, Problem> {
    let job = Some(job(api, text)?).filter(|job| share.has_restore(&api.now(), api.node.id(), &job.ask));
    Ok(narrowed(api, share, api.node.id(), job.ok_or_else(no_restore)?))
}

fn narrowed(api: &Api, share: &SourceShare, device: NodeId, job: RestoreJob) -> RestoreView {
    let state = api.now();
    let mut names = job.ask.paths.clone();
    if device != api.node.id() {
        let is_touched = |s: &&Source| s.is_on(device) && job.ask.paths.iter().any(|path| meet(path, &s.path));
        names = state.sources_ever().filter(is_touched).map(|s| state.name_on(api.node.id(), s)).collect();
    }
    RestoreView::for_share(api, share, &share.narrowed(&state, job), &names)
}

fn no_restore() -> Problem {
    Problem::not_found(&t!("no such restore exists on this node"))
}

pub fn job(api: &Api, text: &str) -> Result<RestoreJob, Problem> {
    api.node.restores.get(id(text)?).ok_or_else(no_restore)
}
