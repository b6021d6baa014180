//! The corrupted files of one source, as `zoneward undo` lists them, and the ways to get them back.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::web::Data;
use serde::Serialize;
use utoipa::ToSchema;
use zoneward_backup::ransomware::{CorruptedFile, FileHarm, has_files};
use zoneward_base::message::Text;
use zoneward_model::records::{Source, State};
use zoneward_ops::errors::Failure;
use zoneward_ops::health::alarms::{self, Undo};
use zoneward_ops::text::units::show_path;
use zoneward_restore::history::QueryProgress;
use zoneward_zone::util::paths::absolute;

use super::{AlarmView, GoodView};
use crate::api::file_jobs::{FileJobLane, FileJobPending, run_job_once, unread};
use crate::api::queries::files::preview::into_new_folder;
use crate::api::queries::files::put_back_on;
use crate::api::routes::records;
use crate::api::share::SourceShare;
use crate::api::{Api, Problem};

/// One source's alarm, from the zone's state alone. It needs no target.
#[derive(Clone, Debug, Default)]
pub struct AlarmedSource {
    pub id: String,
    pub name: String,
    pub alarm: Option<AlarmView>,
    /// One of its alarms waits for an answer, which would cover the backups up to `newest_seq`.
    pub is_open: bool,
    pub newest_seq: u64,
    /// Its corrupted files can be told from the good ones.
    pub is_judged: bool,
    /// The console can load it into a server.
    pub is_database: bool,
    /// The node on which the console can restore all of it in place, and whether that is another one.
    pub put_back_on: Option<String>,
    pub is_elsewhere: bool,
    pub rollback_command: Option<Text>,
}

/// A source, also one that was removed.
pub fn shared_source<'a>(state: &'a State, share: &SourceShare, id: &str) -> Result<&'a Source, Problem> {
    let source = state.source_ever(records::id(id)?).filter(|source| share.covers(state, source));
    source.ok_or_else(|| Problem::not_found(&t!("no source has this id")))
}

pub fn alarmed_source(api: &Api, share: &SourceShare, id: &str) -> Result<AlarmedSource, Problem> {
    let state = api.now();
    let me = api.node.id();
    let source = shared_source(&state, share, id)?;
    let name = state.name_on(me, source);
    let alarm = state.alarm_of(source.id);
    Ok(AlarmedSource {
        id: source.id.to_string(),
        name: show_path(&name),
        is_open: state.alarms().iter().any(|alarm| alarm.source == source.id && alarm.is_open()),
        newest_seq: state.newest().map_or(0, |newest| newest.seq),
        is_judged: has_files(source),
        is_database: source.is_database() && state.sources.contains_key(&source.id),
        put_back_on: put_back_on(api, share, &[name]),
        is_elsewhere: !source.is_on(me),
        rollback_command: alarm.as_ref().and_then(|alarm| alarms::rollback_command(&state, me, source, alarm)),
        alarm: alarm.map(|alarm| AlarmView::of(&state, me, source, &alarm)),
    })
}

#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = RuinedFile)]
pub struct RuinedFileView {
    /// The path and the size of its newest good version.
    pub path: String,
    pub size: u64,
    pub good: GoodView,
    /// `overwritten`, `emptied`, `longer-name` or `other-name`
    #[schema(value_type = String)]
    pub harm: FileHarm,
    /// The path of what is left of it. `null` if that is deleted or not known.
    pub remains: Option<String>,
}

/// The preview of an undo.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[schema(as = RansomwareDamage)]
pub struct RuinView {
    /// Set while the source is searched. All else is empty then.
    pub reading: Option<FileJobPending>,
    /// The folder on the answering node was judged as it is now, and can be repaired in place. If not, the newest
    /// checkpoint or recovery point was.
    pub in_place: bool,
    /// The corrupted files that have a good version, on all pages.
    pub ruined_count: u64,
    pub bytes: u64,
    pub items: Vec<RuinedFileView>,
    /// New or changed files that may be damaged. An undo leaves them alone.
    pub unjudged_count: u64,
    pub unjudged: Vec<String>,
    /// A backup may have good versions of some of them, so an undo leaves the alarm open.
    #[serde(skip)]
    pub keeps_alarm: bool,
    /// Files that were deleted since the last good backup. An undo does not restore them.
    pub gone_count: u64,
    /// The cursor of the next page of both lists.
    pub next: Option<String>,
    /// There were too many suspect files. After an undo, the next ones are found.
    pub more: bool,
    /// Why some checkpoints or recovery points could not be searched.
    #[schema(value_type = Vec<String>)]
    pub doubts: Vec<Text>,
    /// A free name for a folder of the good versions.
    #[serde(skip)]
    pub new_folder: String,
}

/// Searches a source. This waits for disks and targets.
pub fn examine(api: &Api, share: &SourceShare, id: &str, stop: &Arc<AtomicBool>) -> Result<Undo, Problem> {
    let zone = share.zone(&api.node).map_err(|e| unread(api, e))?;
    alarms::examine(&zone, shared_source(zone.state(), share, id)?, stop).map_err(|failure| {
        let why = failure.why.as_ref().map(|why| api.outside(why));
        Problem::new(StatusCode::CONFLICT, Failure { what: api.outside(&failure.what), why, ..failure })
    })
}

#[derive(Debug)]
struct Question {
    share: SourceShare,
    id: String,
    skip: usize,
    limit: usize,
}

/// One page. The folder may change at any time, so each page is a new search.
pub async fn ruin(
    (api, share): (&Data<Api>, &SourceShare),
    id: &str,
    (cursor, limit): (Option<&str>, usize),
    timeout: Duration,
) -> Result<RuinView, Problem> {
    let bad = |_| Problem::value("cursor", "use the value of the field next from the previous page");
    let skip = cursor.unwrap_or("0").parse().map_err(bad)?;
    let question = Question { share: share.clone(), id: id.to_owned(), skip, limit };
    match run_job_once(api, (FileJobLane::Size, timeout), question, |api, watch, q| Ok(list(api, watch, &q))).await? {
        Ok(found) => found,
        Err(reading) => Ok(RuinView { reading: Some(reading), ..RuinView::default() }),
    }
}

fn list(api: &Api, watch: &QueryProgress, q: &Question) -> Result<RuinView, Problem> {
    let found = examine(api, &q.share, &q.id, &watch.stop)?;
    let ruin = &found.ruin;
    let whole = |path: &Vec<u8>| show_path(&absolute(&found.name, path));
    let item = |file: &CorruptedFile| RuinedFileView {
        path: whole(&file.good.path),
        size: file.good.meta.size,
        good: found.origin(file).into(),
        harm: file.harm,
        remains: file.remains.as_ref().map(whole),
    };
    let end = q.skip.saturating_add(q.limit);
    let items = Vec::from_iter(ruin.files.iter().skip(q.skip).take(q.limit).map(item));
    let on = items.first().map(|file| file.good.on.as_str());
    let new_folder = into_new_folder(&api.node, on, &[show_path(&found.name)], None)?.to;
    Ok(RuinView {
        reading: None,
        in_place: found.is_live,
        ruined_count: ruin.files.len() as u64,
        bytes: found.bytes(),
        items,
        unjudged_count: ruin.left_alone().count() as u64,
        unjudged: ruin.left_alone().skip(q.skip).take(q.limit).map(whole).collect(),
        next: (ruin.files.len().max(ruin.left_alone().count()) > end).then(|| end.to_string()),
        keeps_alarm: !ruin.unjudged.is_empty(),
        gone_count: found.gone.len() as u64,
        more: ruin.is_cut,
        doubts: ruin.doubts.iter().map(|why| api.outside(why)).collect(),
        new_folder: zoneward_ops::text::units::shown(&new_folder),
    })
}
