//! Restores that this node runs for a client: into a folder of the node, never over a source.

use std::collections::BTreeSet;
use std::sync::Arc;

use actix_web::http::StatusCode;
use actix_web::{HttpRequest, delete, get, post, web};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use zoneward_actors::node::RunningNode;
use zoneward_actors::roles::restorer::{PATHS_MAX, RestoreOrder, check_new, folder_around, held_paths};
use zoneward_base::message::Text;
use zoneward_model::records::{Source, State};
use zoneward_model::sources::names::SourceName;
use zoneward_ops::Caller;
use zoneward_ops::moments;
use zoneward_ops::paths::stored_names::{device_and_path, held, listed};
use zoneward_ops::text::time_input;
use zoneward_sectors::extract::Overwrite;
use zoneward_sectors::ids::{NodeId, RestoreId};
use zoneward_zone::errors::ZoneError;

use crate::api::changes::{EarlierRequest, IdempotentId, aside};
use crate::api::protocol::caller::of_token;
use crate::api::protocol::names::{on_this_device, unescaped};
use crate::api::protocol::pagination::{List, PageParams};
use crate::api::protocol::reply;
use crate::api::queries::files::dry_run::{DryRunView, dry_run};
use crate::api::queries::files::preview::{PreviewView, preview};
use crate::api::queries::restores::RestoreView;
use crate::api::routes::files;
use crate::api::share::SourceShare;
use crate::api::{Api, HttpResult, Problem, actions, queries};

/// A restore to be made.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRestore {
    /// `latest`, a checkpoint's number, or its id.
    pub checkpoint: String,
    /// With `latest`: a time as for `--at`, best in RFC 3339. Without it, `latest` is a continuous source's newest
    /// recovery point.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
    /// Absolute paths, `DEVICE:/path` or `dfs://NAME/path`: they and what is below them; everything if there are none.
    #[serde(default)]
    #[schema(max_items = 1000)]
    pub paths: Vec<String>,
    /// An absolute folder of the answering node: every path is restored below it. Files that are right already are
    /// kept.
    pub to: String,
    /// Everything is read back and compared.
    #[serde(default)]
    pub verify: bool,
    /// Which files that are there are replaced: `always`, `if-changed`, `if-newer` or `never`, as for the command line;
    /// else those with other content.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overwrite: Option<Replace>,
    /// Files of other nodes keep their set-uid bits, capabilities and device files too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub as_stored: bool,
    /// All users and groups are matched by name. By default, only personal accounts are.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub owners_by_name: bool,
    /// All users and groups keep their stored numbers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub numeric_owners: bool,
    /// `to` must not exist yet, and may be in a source. It stands for the folder around `paths`, so that the files are
    /// directly in it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub new_folder: bool,
    /// Entries in the wanted folders below `to` that the checkpoint does not hold are put aside. Not with `new_folder`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub delete: bool,
    /// Nothing is started or changed. The answer is 200, and reports what would happen to each path.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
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

/// Restores into a folder of the answering node. The answer comes at once; the restore shows how far it is.
#[utoipa::path(tag = "restores", security(("token" = ["admin"])), request_body = NewRestore,
    params(("Idempotency-Key" = Option<String>, Header, description = "Repeating the request with the same key does not create a duplicate")),
    responses((status = 200, body = DryRunView, description = "Only with dry_run"),
        (status = 202, body = RestoreView, description = "Queued; Location has the URL of the restore", headers(("Location" = String)))))]
#[post("/api/v1/restores")]
pub async fn make_restore(api: web::Data<Api>, req: HttpRequest, body: web::Json<NewRestore>) -> HttpResult {
    let once = IdempotentId::of(&req, &*body)?;
    few_enough(&body)?;
    let state = api.view(None).await?;
    let caller = of_token(&api, &req);
    if body.dry_run {
        let node = api.node.clone();
        let ask = aside(move || checked(&node, &state, &body, caller)).await??;
        return reply::of_now(&dry_run(&api, ask).await?);
    }
    let made = RestoreId(once.id(|| RestoreId::random().0));
    if let EarlierRequest::Other = once.before(api.node.restores.all().keys().map(|id| id.0)) {
        return Err(Problem::key_reused());
    }
    let revision = state.revision;
    begun(&req, revision, &actions::restores::start(&api, made, move |node| ask_of(node, &state, &body, caller)).await?)
}

/// Checks a restore and counts its files, without starting it.
#[utoipa::path(tag = "restores", security(("token" = ["admin"])), request_body = NewRestore,
    responses((status = 200, body = PreviewView), (status = 202, body = PreviewView, description = "The files are still being counted: repeat the request")))]
#[post("/api/v1/restore-previews")]
pub async fn preview_restore(api: web::Data<Api>, req: HttpRequest, body: web::Json<NewRestore>) -> HttpResult {
    let caller = of_token(&api, &req);
    few_enough(&body)?;
    let state = api.now();
    let view =
        preview((&api, &SourceShare::All), move |node| checked(node, &state, &body, caller), files::TIMEOUT).await?;
    files::whole_or_later(view.reading, &view)
}

fn few_enough(new: &NewRestore) -> Result<(), Problem> {
    if new.paths.len() > PATHS_MAX { Err(Problem::value("/paths", t!("at most {PATHS_MAX}"))) } else { Ok(()) }
}

/// Reads a request that starts nothing, and refuses it as a real one would be. This may wait for disks and targets.
fn checked(node: &Arc<RunningNode>, state: &State, new: &NewRestore, caller: Caller) -> Result<RestoreOrder, Problem> {
    let ask = ask_of(node, state, new, caller)?;
    check_new(node, &ask).map(|_| ask).map_err(actions::restores::refused)
}

/// Reads a request. This may wait for disks and targets.
fn ask_of(node: &Arc<RunningNode>, state: &State, new: &NewRestore, caller: Caller) -> Result<RestoreOrder, Problem> {
    let found = state.find_checkpoint(&new.checkpoint).map_err(|e| Problem::value("/checkpoint", Text::of(&e)))?;
    let at_ms = new.at.as_deref().map(time_input::parse).transpose().map_err(|why| Problem::value("/at", why))?;
    let when = moments::when(state, &new.checkpoint, at_ms).map_err(|e| Problem::value("/at", e.what))?;
    let found = at_ms.map_or(Ok(found), |ms| queries::files::checkpoint_before(state, ms))?;
    if new.to.contains('\0') {
        return Err(Problem::value("/to", "a path must not contain a zero byte"));
    }
    if new.delete && new.new_folder {
        return Err(Problem::value("/delete", "a new folder holds nothing to delete"));
    }
    let sources = if at_ms.is_some() { when.sources(state, node.id(), &[]) } else { held(state, &[found.id]) };
    let names = |i: usize, text: &[u8]| {
        names_of(state, node.id(), &sources, text).map_err(|why| Problem::value(&format!("/paths/{i}"), why))
    };
    let escaped = |(i, text): (usize, &String)| unescaped(text).map_or(Ok(Vec::new()), |path| names(i, &path));
    let escaped = new.paths.iter().enumerate().map(escaped).collect::<Result<Vec<_>, _>>()?;
    if new.numeric_owners && new.owners_by_name {
        return Err(Problem::value("/numeric_owners", "owners are matched either by name or by number"));
    }
    let ask = RestoreOrder {
        checkpoint: found.id,
        when,
        as_stored: new.as_stored,
        owners_by_name: new.owners_by_name,
        numeric_owners: new.numeric_owners,
        paths: escaped.concat(),
        to: on_this_device(&new.to),
        overwrite: match new.overwrite {
            None => Overwrite::default(),
            Some(Replace::Always) => Overwrite::Always,
            Some(Replace::IfChanged) => Overwrite::IfChanged,
            Some(Replace::IfNewer) => Overwrite::IfNewer,
            Some(Replace::Never) => Overwrite::Never,
        },
        delete: new.delete,
        verify: new.verify,
        new_folder_for: None,
        in_place: false,
        is_foreign: actions::restores::is_foreign(node, caller)?,
    };
    let stored = if ask.paths.is_empty() { Ok(BTreeSet::new()) } else { held_paths(node, &ask) };
    // The restore itself is refused then, with the nearest times.
    let stored =
        stored.or_else(|e| if matches!(e, ZoneError::NotCovered { .. }) { Ok(BTreeSet::new()) } else { Err(e) });
    let stored =
        stored.map_err(|_| Problem::conflict("the backup's list of files cannot be read: zoneward check says why"))?;
    let mut paths = Vec::new();
    for (i, (text, escaped)) in new.paths.iter().zip(escaped).enumerate() {
        paths.extend(if escaped.iter().any(|name| stored.contains(name)) {
            escaped
        } else {
            names(i, text.as_bytes())?
        });
    }
    Ok(RestoreOrder { new_folder_for: new.new_folder.then(|| folder_around(&paths)), paths, ..ask })
}

/// The names under which node `me` shows a requested path.
fn names_of(state: &State, me: NodeId, sources: &[&Source], text: &[u8]) -> Result<Vec<Vec<u8>>, Text> {
    let (device, path) = device_and_path(state, text);
    let is_absolute = path.starts_with(b"/") || SourceName::parse(path).has_scheme();
    if !is_absolute || path.contains(&0) || path.split(|b| *b == b'/').any(|c| c == b"." || c == b"..") {
        return Err(t!("expected an absolute path without . and .."));
    }
    let end = path.iter().rposition(|b| *b != b'/').unwrap_or(0);
    let names = state.names_of(me, sources, device, &path[..=end]);
    names.map_err(|several| t!("this path exists on several nodes: specify one of {}", listed(&several.0)))
}

/// The restores of the answering node; of those that ended the last 64.
#[utoipa::path(tag = "restores", security(("token" = ["status:read"])), params(PageParams), responses((status = 200, body = List<RestoreView>)))]
#[get("/api/v1/restores")]
pub async fn restores(api: web::Data<Api>, q: web::Query<PageParams>) -> HttpResult {
    let all = api.node.restores.all();
    let later = |after: Option<RestoreId>| {
        all.iter().filter(move |(id, _)| after.is_none_or(|a| **id > a)).map(|(id, j)| (*id, RestoreView::of(&api, j)))
    };
    let (items, next) = q.of(later)?;
    reply::of_now(&List { items, next })
}

/// One restore.
#[utoipa::path(tag = "restores", security(("token" = ["status:read"])), params(("id" = String, Path)), responses((status = 200, body = RestoreView)))]
#[get("/api/v1/restores/{id}")]
pub async fn restore(api: web::Data<Api>, path: web::Path<String>) -> HttpResult {
    reply::of_now(&queries::restores::one(&api, &path)?)
}

/// Stops a restore, waiting or running. What it wrote stays.
#[utoipa::path(tag = "restores", security(("token" = ["admin"])), params(("id" = String, Path)), responses((status = 202, body = RestoreView, description = "The restore stops at a point where no data is lost")))]
#[delete("/api/v1/restores/{id}")]
pub async fn stop_restore(api: web::Data<Api>, req: HttpRequest, path: web::Path<String>) -> HttpResult {
    let view = actions::restores::stop(&api, &path).await?;
    reply::with_status(&req, StatusCode::ACCEPTED, api.now().revision, None, &view, None)
}

/// Starts a new restore for the paths that failed, or for the rest of one that was stopped.
#[utoipa::path(tag = "restores", security(("token" = ["admin"])),
    params(("id" = String, Path), ("Idempotency-Key" = Option<String>, Header, description = "Repeating the request with the same key does not create a duplicate")),
    responses((status = 202, body = RestoreView, description = "The new restore; Location has its URL", headers(("Location" = String)))))]
#[post("/api/v1/restores/{id}/retry")]
pub async fn retry_restore(api: web::Data<Api>, req: HttpRequest, path: web::Path<String>) -> HttpResult {
    let made = RestoreId(IdempotentId::of(&req, &())?.id(|| RestoreId::random().0));
    begun(&req, api.now().revision, &actions::restores::again(&api, made, &path, of_token(&api, &req)).await?)
}

fn begun(req: &HttpRequest, revision: u64, view: &RestoreView) -> HttpResult {
    let location = Some(format!("/api/v1/restores/{}", view.id));
    reply::with_status(req, StatusCode::ACCEPTED, revision, None, view, location)
}
