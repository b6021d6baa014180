//! Restores that this node makes for who asks: into a folder of the node, never over a source.

use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use actix_web::http::StatusCode;
use actix_web::{HttpRequest, delete, get, post, web};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use zoneward_actors::node::restore_queue::{Ask, Job, Refused, Stage};
use zoneward_sectors::ids::RestoreId;
use zoneward_sectors::place::Overwrite;

use super::changes::{Before, Once};
use super::page::{List, Page};
use super::reads::id;
use super::{Api, HttpResult, Problem, reply};
use crate::sources::devices::{device_and_path, held, listed};
use crate::units::{show_path, utc_time};

/// Paths of one restore.
const PATHS_MAX: usize = 1000;

/// A restore to be made.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRestore {
    /// `latest`, a checkpoint's number, or its id.
    pub checkpoint: String,
    /// Absolute paths, or `DEVICE:/path`: they and what lies below them; everything if there are none.
    #[serde(default)]
    pub paths: Vec<String>,
    /// An absolute folder of the answering node: every path comes to lie below it. Files that are right already are kept.
    pub to: String,
    /// Everything is read back and compared.
    #[serde(default)]
    pub verify: bool,
    /// Which files that are there are replaced: `always`, `if-changed`, `if-newer` or `never`, as for the command line; else those
    /// with other content.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overwrite: Option<Replace>,
}

/// When a file that is there is replaced.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Replace {
    Always,
    IfChanged,
    IfNewer,
    Never,
}

/// Something that was there, in no checkpoint, and is kept elsewhere now.
#[derive(Debug, Serialize, ToSchema)]
pub struct PutAside {
    pub path: String,
    pub kept: String,
}

/// A restore.
#[derive(Debug, Serialize, ToSchema)]
pub struct RestoreView {
    pub id: String,
    pub checkpoint: String,
    pub paths: Vec<String>,
    pub to: String,
    /// `waiting`, `running`, `done`, `incomplete`, `failed`, `stopped`
    pub state: &'static str,
    /// RFC 3339
    pub asked: String,
    pub ended: Option<String>,
    pub done_bytes: u64,
    /// What the checkpoint holds in all: an upper bound.
    pub total_bytes: u64,
    pub files: u64,
    pub dirs: u64,
    pub others: u64,
    /// Files that were right already.
    pub kept: u64,
    /// Paths that could not be restored.
    pub failed: u64,
    /// Those of them whose stored bytes are damaged or gone.
    pub damaged: u64,
    /// Those of them whose stored bytes are out of reach for now.
    pub unreachable: u64,
    pub warnings: u64,
    /// What was there and stays, because `overwrite` says so.
    pub stayed: u64,
    /// How much was there, in no checkpoint, and is kept elsewhere now.
    pub put_aside_count: u64,
    /// The first of it.
    pub put_aside: Vec<PutAside>,
    /// The first failures, in words.
    pub failures: Vec<String>,
    /// Why it failed.
    pub why: Option<String>,
}

impl From<&Job> for RestoreView {
    fn from(j: &Job) -> Self {
        let f = &j.figures;
        let state = match j.stage {
            Stage::Waiting => "waiting",
            Stage::Running => "running",
            Stage::Done => "done",
            Stage::Incomplete => "incomplete",
            Stage::Failed => "failed",
            Stage::Stopped => "stopped",
        };
        Self {
            id: j.id.to_string(),
            checkpoint: j.ask.checkpoint.to_string(),
            paths: j.ask.paths.iter().map(|p| show_path(p)).collect(),
            to: show_path(j.ask.to.as_os_str().as_bytes()),
            state,
            asked: utc_time(j.asked_ms),
            ended: j.ended_ms.map(utc_time),
            done_bytes: j.done_bytes(),
            total_bytes: j.total_bytes,
            files: f.files,
            dirs: f.dirs,
            others: f.others,
            kept: f.kept,
            failed: f.failed,
            damaged: f.damaged,
            unreachable: f.unreachable,
            warnings: f.warnings,
            stayed: f.stayed,
            put_aside_count: f.put_aside,
            put_aside: j
                .put_aside
                .iter()
                .map(|(path, kept)| PutAside { path: path.clone(), kept: kept.clone() })
                .collect(),
            failures: j.failures.clone(),
            why: j.why.clone(),
        }
    }
}

fn refused(why: Refused) -> Problem {
    match why {
        Refused::Full => Problem::too_many(&why.to_string(), 60),
        Refused::NotAbsolute | Refused::InHome | Refused::InTarget(_) | Refused::InSource => {
            Problem::value("/to", why.to_string())
        }
        Refused::NoCheckpoint => Problem::value("/checkpoint", why.to_string()),
        Refused::NotHeld => Problem::value("/paths", why.to_string()),
    }
}

/// Restores into a folder of the answering node. The answer comes at once; the restore shows how far it is.
#[utoipa::path(tag = "restores", security(("token" = ["admin"])), request_body = NewRestore,
    params(("Idempotency-Key" = Option<String>, Header, description = "The same request sent again with the same key makes nothing new")),
    responses((status = 202, body = RestoreView, description = "It waits for its turn; Location names it", headers(("Location" = String)))))]
#[post("/api/v1/restores")]
pub async fn make_restore(api: web::Data<Api>, req: HttpRequest, body: web::Json<NewRestore>) -> HttpResult {
    let once = Once::of(&req, &*body)?;
    if body.paths.len() > PATHS_MAX {
        return Err(Problem::value("/paths", format!("at most {PATHS_MAX}")));
    }
    let state = api.view(None).await?;
    let typed: Vec<_> = body.paths.iter().map(|p| device_and_path(&state, p.as_bytes())).collect();
    let bad =
        |p: &[u8]| !p.starts_with(b"/") || p.contains(&0) || p.split(|b| *b == b'/').any(|c| c == b"." || c == b"..");
    if let Some(i) = typed.iter().position(|(_, path)| bad(path)) {
        return Err(Problem::value(&format!("/paths/{i}"), "an absolute path without . and .."));
    }
    let found = state.find_checkpoint(&body.checkpoint).map_err(|e| Problem::value("/checkpoint", e.to_string()))?;
    let (sources, mut paths) = (held(&state, &[found.id]), Vec::new());
    for (i, (device, path)) in typed.into_iter().enumerate() {
        let end = path.iter().rposition(|b| *b != b'/').unwrap_or(0);
        let names = state.names_of(api.node.id(), &sources, device, &path[..=end]).map_err(|several| {
            Problem::value(
                &format!("/paths/{i}"),
                format!("several devices have it: name one of {}", listed(&several.0)),
            )
        })?;
        paths.extend(names);
    }
    if body.to.contains('\0') {
        return Err(Problem::value("/to", "a path must not contain a zero byte"));
    }
    let ask = Ask {
        checkpoint: found.id,
        paths,
        to: PathBuf::from(&body.to),
        overwrite: match body.overwrite {
            None => Overwrite::default(),
            Some(Replace::Always) => Overwrite::Always,
            Some(Replace::IfChanged) => Overwrite::IfChanged,
            Some(Replace::IfNewer) => Overwrite::IfNewer,
            Some(Replace::Never) => Overwrite::Never,
        },
        verify: body.verify,
    };
    let made = RestoreId(once.id(|| RestoreId::random().0));
    if let Before::Other = once.before(&api.node.restores.all(), RestoreId) {
        return Err(Problem::key_reused());
    }
    let job = api.node.restores.ask(&api.node, made, ask).map_err(refused)?;
    let location = Some(format!("/api/v1/restores/{made}"));
    reply::with_status(&req, StatusCode::ACCEPTED, state.revision, None, &RestoreView::from(&job), location)
}

/// The restores of the answering node since its daemon started; of those that ended the last 64.
#[utoipa::path(tag = "restores", security(("token" = ["status:read"])), params(Page), responses((status = 200, body = List<RestoreView>)))]
#[get("/api/v1/restores")]
pub async fn restores(api: web::Data<Api>, q: web::Query<Page>) -> HttpResult {
    let all = api.node.restores.all();
    let later = |after: Option<RestoreId>| {
        all.iter().filter(move |(id, _)| after.is_none_or(|a| **id > a)).map(|(id, j)| (*id, RestoreView::from(j)))
    };
    let (items, next) = q.of(later)?;
    reply::of_now(&List { items, next })
}

fn find(api: &web::Data<Api>, text: &str) -> Result<Job, Problem> {
    let found = api.node.restores.get(id(text)?);
    found.ok_or_else(|| Problem::not_found("this node has no such restore"))
}

/// One restore.
#[utoipa::path(tag = "restores", security(("token" = ["status:read"])), params(("id" = String, Path)), responses((status = 200, body = RestoreView)))]
#[get("/api/v1/restores/{id}")]
pub async fn restore(api: web::Data<Api>, path: web::Path<String>) -> HttpResult {
    reply::of_now(&RestoreView::from(&find(&api, &path)?))
}

/// Stops a restore, waiting or running. What it wrote stays.
#[utoipa::path(tag = "restores", security(("token" = ["admin"])), params(("id" = String, Path)), responses((status = 202, body = RestoreView, description = "It stops where nothing is lost")))]
#[delete("/api/v1/restores/{id}")]
pub async fn stop_restore(api: web::Data<Api>, req: HttpRequest, path: web::Path<String>) -> HttpResult {
    let job = find(&api, &path)?;
    if !api.node.restores.stop(job.id) {
        return Err(Problem::conflict("this restore has ended"));
    }
    let revision = api.view(None).await?.revision;
    reply::with_status(&req, StatusCode::ACCEPTED, revision, None, &RestoreView::from(&find(&api, &path)?), None)
}
