//! Restores that this node makes for who asks: into a folder of the node, never over a source.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

use actix_web::http::StatusCode;
use actix_web::{HttpRequest, delete, get, post, web};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use zoneward_actors::node::Node;
use zoneward_actors::node::restore_queue::{Ask, Job, Refused, Stage, held_paths};
use zoneward_consensus::model::{Source, State};
use zoneward_consensus::names::SCHEME;
use zoneward_sectors::ids::{NodeId, RestoreId};
use zoneward_sectors::place::Overwrite;

use super::changes::{Before, Once, ask_zone};
use super::names::{on_this_device, unescaped};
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
    /// Absolute paths, `DEVICE:/path` or `dfs://NAME/path`: they and what lies below them; everything if there are none.
    #[serde(default)]
    #[schema(max_items = 1000)]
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
    /// Files of other devices keep their set-uid bits, capabilities and devices too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub as_stored: bool,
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
    #[schema(format = DateTime)]
    pub asked: String,
    #[schema(format = DateTime)]
    pub ended: Option<String>,
    /// The reason why it is `waiting`, in words.
    pub waits_for: Option<String>,
    /// Bytes restored so far; equal to `total_bytes` when it is `done`.
    pub done_bytes: u64,
    /// Bytes of the wanted files, without holes. Until it is `running`, an upper bound.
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
    /// Entries from other devices that lost special rights or were left out, because `as_stored` was not set.
    pub withheld: u64,
    /// How much was there, in no checkpoint, and is kept elsewhere now.
    pub put_aside_count: u64,
    /// The first of it.
    pub put_aside: Vec<PutAside>,
    /// The first failures, in words.
    pub failures: Vec<String>,
    /// Why it failed.
    pub why: Option<String>,
}

impl RestoreView {
    fn of(api: &Api, j: &Job) -> Self {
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
            waits_for: api.node.restores.waits_for(j),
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
            withheld: f.withheld,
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
    let made = RestoreId(once.id(|| RestoreId::random().0));
    if let Before::Other = once.before(&api.node.restores.all(), RestoreId) {
        return Err(Problem::key_reused());
    }
    let (node, revision) = (api.node.clone(), state.revision);
    let take = move || match node.restores.get(made) {
        Some(known) => Ok(known),
        None => node.restores.ask(&node, made, ask_of(&node, &state, &body)?).map_err(refused),
    };
    let job = web::block(take).await.map_err(|_| Problem::internal("the node stops"))??;
    let location = Some(format!("/api/v1/restores/{made}"));
    reply::with_status(&req, StatusCode::ACCEPTED, revision, None, &RestoreView::of(&api, &job), location)
}

/// Reads a request. This may wait for disks and targets.
fn ask_of(node: &Arc<Node>, state: &State, new: &NewRestore) -> Result<Ask, Problem> {
    let found = state.find_checkpoint(&new.checkpoint).map_err(|e| Problem::value("/checkpoint", e.to_string()))?;
    if new.to.contains('\0') {
        return Err(Problem::value("/to", "a path must not contain a zero byte"));
    }
    let sources = held(state, &[found.id]);
    let names = |i: usize, text: &[u8]| {
        names_of(state, node.id(), &sources, text).map_err(|why| Problem::value(&format!("/paths/{i}"), why))
    };
    let escaped = |(i, text): (usize, &String)| unescaped(text).map_or(Ok(Vec::new()), |path| names(i, &path));
    let escaped = new.paths.iter().enumerate().map(escaped).collect::<Result<Vec<_>, _>>()?;
    let ask = Ask {
        checkpoint: found.id,
        as_stored: new.as_stored,
        paths: escaped.concat(),
        to: on_this_device(&new.to),
        overwrite: match new.overwrite {
            None => Overwrite::default(),
            Some(Replace::Always) => Overwrite::Always,
            Some(Replace::IfChanged) => Overwrite::IfChanged,
            Some(Replace::IfNewer) => Overwrite::IfNewer,
            Some(Replace::Never) => Overwrite::Never,
        },
        verify: new.verify,
    };
    let stored = if ask.paths.is_empty() { Ok(BTreeSet::new()) } else { held_paths(node, &ask) };
    let stored = stored
        .map_err(|_| Problem::conflict("the checkpoint's list of files cannot be read: zoneward check says why"))?;
    let mut paths = Vec::new();
    for (i, (text, escaped)) in new.paths.iter().zip(escaped).enumerate() {
        paths.extend(if escaped.iter().any(|name| stored.contains(name)) {
            escaped
        } else {
            names(i, text.as_bytes())?
        });
    }
    Ok(Ask { paths, ..ask })
}

/// The names under which device `me` shows a requested path.
fn names_of(state: &State, me: NodeId, sources: &[&Source], text: &[u8]) -> Result<Vec<Vec<u8>>, String> {
    let (device, path) = device_and_path(state, text);
    let is_absolute = path.starts_with(b"/") || path.starts_with(SCHEME.as_bytes());
    if !is_absolute || path.contains(&0) || path.split(|b| *b == b'/').any(|c| c == b"." || c == b"..") {
        return Err("an absolute path without . and ..".into());
    }
    let end = path.iter().rposition(|b| *b != b'/').unwrap_or(0);
    let names = state.names_of(me, sources, device, &path[..=end]);
    names.map_err(|several| format!("several devices have it: name one of {}", listed(&several.0)))
}

/// The restores of the answering node; of those that ended the last 64.
#[utoipa::path(tag = "restores", security(("token" = ["status:read"])), params(Page), responses((status = 200, body = List<RestoreView>)))]
#[get("/api/v1/restores")]
pub async fn restores(api: web::Data<Api>, q: web::Query<Page>) -> HttpResult {
    let all = api.node.restores.all();
    let later = |after: Option<RestoreId>| {
        all.iter().filter(move |(id, _)| after.is_none_or(|a| **id > a)).map(|(id, j)| (*id, RestoreView::of(&api, j)))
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
    reply::of_now(&RestoreView::of(&api, &find(&api, &path)?))
}

/// Stops a restore, waiting or running. What it wrote stays.
#[utoipa::path(tag = "restores", security(("token" = ["admin"])), params(("id" = String, Path)), responses((status = 202, body = RestoreView, description = "It stops where nothing is lost")))]
#[delete("/api/v1/restores/{id}")]
pub async fn stop_restore(api: web::Data<Api>, req: HttpRequest, path: web::Path<String>) -> HttpResult {
    let job = find(&api, &path)?;
    if !ask_zone(&api, move |node| Ok(node.restores.stop(job.id))).await? {
        return Err(Problem::conflict("this restore has ended"));
    }
    let revision = api.view(None).await?.revision;
    reply::with_status(&req, StatusCode::ACCEPTED, revision, None, &RestoreView::of(&api, &find(&api, &path)?), None)
}
