//! Routes that change sources, targets and nodes, or start a backup. Each change names the version that it is based on
//! in `If-Match`. The zone compares again when it applies the change, so only one of two racing clients wins.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use actix_web::http::StatusCode;
use actix_web::{HttpMessage, HttpRequest, delete, patch, post, web};
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;
use zoneward_actors::backup::devices_of;
use zoneward_actors::backup::permitted::{is_permitted, note_share};
use zoneward_actors::log::chain;
use zoneward_actors::node::engine::turns::{fit_of, say_all};
use zoneward_actors::zone::errors::ZoneError;
use zoneward_consensus::command::Command;
use zoneward_consensus::devices::meet;
use zoneward_consensus::edit_check;
use zoneward_consensus::model::{CheckpointKind, Source, Standing, State};
use zoneward_consensus::names;
use zoneward_consensus::turns::{self, OFF_MS};
use zoneward_sectors::ids::{CheckpointId, NodeId, SourceId};

use super::backups;
use super::changes::{Before, Once, ask_zone, commit};
use super::front::Login;
use super::names::{on_this_device, unescaped};
use super::reads::id;
use super::views::{CheckpointView, NodeView, SourceView, TargetView, newest_of_sources};
use super::{Api, HttpResult, Problem, reply};
use crate::sources::devices;
use crate::sources::paths::kept;
use crate::sources::patterns::Refused;
use crate::sources::typed_patterns::Meant;

/// Patterns of one source.
const EXCLUDES_MAX: usize = 1000;

/// A backup to be made now.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewCheckpoint {
    #[serde(default)]
    pub kind: Kind,
    /// Ids of sources; all if there are none.
    #[serde(default)]
    pub sources: Vec<String>,
    /// Sources that held files and are empty now, or lie elsewhere, are taken as they are.
    #[serde(default)]
    pub allow_empty: bool,
}

/// What a checkpoint is compared with.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    Full,
    #[default]
    Incremental,
    Differential,
}

impl From<Kind> for CheckpointKind {
    fn from(k: Kind) -> Self {
        match k {
            Kind::Full => Self::Full,
            Kind::Incremental => Self::Incremental,
            Kind::Differential => Self::Differential,
        }
    }
}

/// A source to be remembered.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSource {
    /// Absolute, without `.` and `..`.
    pub path: String,
    /// -50 … 50
    #[serde(default)]
    #[schema(minimum = -50, maximum = 50)]
    pub priority: i32,
    /// 1 … 3; by priority if nothing is said.
    #[serde(default)]
    #[schema(minimum = 1, maximum = 3)]
    pub copies: Option<u8>,
    #[serde(default)]
    #[schema(max_items = 1000)]
    pub excludes: Vec<String>,
    #[serde(default)]
    pub exclude_caches: bool,
    #[serde(default)]
    pub one_file_system: bool,
    /// Ids of the nodes that can read it; `[]`: all; the answering node if nothing is said.
    #[serde(default)]
    pub nodes: Option<Vec<String>>,
}

/// What changes of a source; what is not named stays.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SourcePatch {
    #[serde(default)]
    #[schema(minimum = -50, maximum = 50)]
    pub priority: Option<i32>,
    /// `null`: by priority.
    #[serde(default, deserialize_with = "given")]
    #[schema(value_type = Option<u8>, minimum = 1, maximum = 3)]
    pub copies: Option<Option<u8>>,
    #[serde(default)]
    #[schema(max_items = 1000)]
    pub excludes: Option<Vec<String>>,
    #[serde(default)]
    pub exclude_caches: Option<bool>,
    #[serde(default)]
    pub one_file_system: Option<bool>,
    #[serde(default)]
    pub nodes: Option<Vec<String>>,
}

/// Tells `null` from nothing.
fn given<'de, D: Deserializer<'de>>(d: D) -> Result<Option<Option<u8>>, D::Error> {
    Option::deserialize(d).map(Some)
}

/// What changes of a target.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TargetPatch {
    /// It gets nothing new; what it has stays and is still read.
    pub paused: bool,
}

/// What changes of a node; what is not named stays.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NodePatch {
    #[serde(default)]
    #[schema(min_length = 1, max_length = 200)]
    pub name: Option<String>,
    #[serde(default)]
    pub standing: Option<Drain>,
}

/// Whether a node takes new work.
#[derive(Clone, Copy, Debug, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Drain {
    Member,
    /// It ends what it holds and takes nothing new.
    Draining,
    /// The same; another took its place, and it keeps what it has until it is wiped.
    Standby,
}

/// The change of a record that must be what `If-Match` names.
pub(super) async fn change(
    api: &web::Data<Api>,
    seen: zoneward_sectors::ids::Digest,
    command: Command,
) -> Result<std::sync::Arc<State>, Problem> {
    commit(api, Command::IfSeen { seen, command: Box::new(command) }).await
}

/// Makes a backup now. The answer comes at once; the checkpoint shows how far it is.
#[utoipa::path(tag = "checkpoints", security(("token" = ["backup:run"])), request_body = NewCheckpoint,
    params(("Idempotency-Key" = Option<String>, Header, description = "The same request sent again with the same key makes nothing new")),
    responses((status = 202, body = CheckpointView, description = "Begun; Location names it", headers(("Location" = String)))))]
#[post("/api/v1/checkpoints")]
pub async fn make_checkpoint(api: web::Data<Api>, req: HttpRequest, body: web::Json<NewCheckpoint>) -> HttpResult {
    let once = Once::of(&req, &*body)?;
    let mut state = api.view(None).await?;
    let made = CheckpointId(once.id(|| CheckpointId::random().0));
    match once.before(&state.checkpoints, CheckpointId) {
        Before::Other => return Err(Problem::key_reused()),
        Before::Same => {}
        Before::Nothing => {
            let sources = chosen(&state, &body.sources)?;
            ask_zone(&api, |node| node.need_majority()).await?;
            state = backups::begin(&api, made, &sources, &body).await?;
        }
    }
    let c = state.checkpoints.get(&made).ok_or_else(|| Problem::internal("the checkpoint is gone"))?;
    let checkpoint = CheckpointView::of(&api, &state, c, true).await?;
    let view = CheckpointView { with: Some(backups::companions(&state, made)), ..checkpoint };
    let location = Some(format!("/api/v1/checkpoints/{made}"));
    let digest = edit_check::of_checkpoint(c);
    reply::with_status(&req, StatusCode::ACCEPTED, state.revision, Some(&digest), &view, location)
}

/// How long a checkpoint may take to close that no longer waits for a device, ms.
const CLOSE_MS: u64 = 5_000;

/// How often devices that are away are asked again, ms.
const ASK_MS: u64 = 1_000;

/// Whether a checkpoint that only waits for devices that are away is given up now. Where much may be lost with it, one that was
/// not heard once is waited for.
fn is_let_go(patience_ms: u64, waited: Duration) -> bool {
    patience_ms <= OFF_MS || waited >= Duration::from_millis(patience_ms)
}

/// Refuses while a checkpoint is being made, unless all that is left of it waits for devices that are away.
pub(super) async fn free(api: &web::Data<Api>, mut state: Arc<State>) -> Result<Arc<State>, Problem> {
    let Some((id, seq)) = state.running().map(|c| (c.id, c.seq)) else { return Ok(state) };
    let busy = || Problem::conflict(format!("checkpoint {seq} is being made"));
    let begun = Instant::now();
    while let Some(c) = state.running() {
        let reports = api.reports().await?;
        let patience = turns::patience_ms(&state, c);
        let commands = turns::let_go(&state, c, &|id| fit_of(&state, &reports, id, patience));
        if c.id != id || commands.is_empty() {
            return Err(busy());
        }
        if is_let_go(patience, begun.elapsed()) {
            state = say(api, commands).await?;
            break;
        }
        actix_web::rt::time::sleep(Duration::from_millis(ASK_MS)).await;
        state = api.view(None).await?;
    }
    let until = Instant::now() + Duration::from_millis(CLOSE_MS);
    while state.running().is_some_and(|r| r.id == id) {
        if Instant::now() > until {
            return Err(busy());
        }
        actix_web::rt::time::sleep(Duration::from_millis(50)).await;
        state = api.view(None).await?;
    }
    Ok(state)
}

/// Says what the zone may have moved past.
pub(super) async fn say(api: &web::Data<Api>, commands: Vec<Command>) -> Result<Arc<State>, Problem> {
    ask_zone(api, |node| node.with_majority(|node| say_all(node, commands))).await?;
    api.view(None).await
}

fn chosen(state: &State, asked: &[String]) -> Result<Vec<SourceId>, Problem> {
    if asked.is_empty() {
        let all: Vec<SourceId> = state.sources.keys().copied().collect();
        return if all.is_empty() { Err(Problem::conflict("the zone has no source yet")) } else { Ok(all) };
    }
    let mut all = Vec::new();
    for (i, text) in asked.iter().enumerate() {
        let found = text.parse().ok().filter(|id| state.sources.contains_key(id));
        let found = found.ok_or_else(|| Problem::value(&format!("/sources/{i}"), "no source has this id"))?;
        if !all.contains(&found) {
            all.push(found);
        }
    }
    Ok(all)
}

/// Remembers a source; the next backup takes it.
#[utoipa::path(tag = "sources", security(("token" = ["config:write"])), request_body = NewSource,
    params(("Idempotency-Key" = Option<String>, Header, description = "The same request sent again with the same key makes nothing new")),
    responses((status = 201, body = SourceView, headers(("Location" = String)))))]
#[post("/api/v1/sources")]
pub async fn add_source(api: web::Data<Api>, req: HttpRequest, body: web::Json<NewSource>) -> HttpResult {
    let once = Once::of(&req, &*body)?;
    let mut state = api.view(None).await?;
    let made = SourceId(once.id(|| SourceId::random().0));
    match once.before(&state.sources, SourceId) {
        Before::Other => return Err(Problem::key_reused()),
        Before::Same => {}
        Before::Nothing => {
            let (source, mut warnings) = new_source(&api, &state, made, body.into_inner()).await?;
            let (source, refused) = with_consent(&api, &req, &state, source).await?;
            warnings.extend(refused);
            state = commit(&api, Command::PutSource { source }).await?;
            api.noticed.put(&state, made, warnings);
        }
    }
    let location = Some(format!("/api/v1/sources/{made}"));
    show_source(&api, &req, &state, made, StatusCode::CREATED, location)
}

/// Allows a source as a command typed here would, if the token was made on this device. Returns a warning if this
/// device is to read it and may not.
async fn with_consent(
    api: &web::Data<Api>,
    req: &HttpRequest,
    state: &Arc<State>,
    mut source: Source,
) -> Result<(Source, Option<String>), Problem> {
    let token = req.extensions().get::<Login>().and_then(|login| state.tokens.get(&login.token)).map(|t| t.hash);
    let (node, state) = (api.node.clone(), state.clone());
    let decide = move || -> Result<_, ZoneError> {
        let Some(consent) = node.parts.as_ref().map(|parts| parts.consent(&state)) else { return Ok((source, None)) };
        if token.map(|hash| consent.is_own_token(hash)).transpose()? == Some(true) {
            note_share(&state, consent.me, &mut source);
            consent.note(&Command::PutSource { source: source.clone() })?;
        }
        let refused = (is_permitted(consent, &source)? == Some(false))
            .then(|| "it is not read until somebody allows it on this device: zoneward source allow PATH".to_owned());
        Ok((source, refused))
    };
    let decided = web::block(decide).await.map_err(|_| Problem::internal("the node stops"))?;
    decided.map_err(|e| Problem::internal(chain(&e)))
}

/// A source as it is to be kept, and what there is to say of it.
async fn new_source(
    api: &web::Data<Api>,
    state: &Arc<State>,
    id: SourceId,
    new: NewSource,
) -> Result<(Source, Vec<String>), Problem> {
    let named = new.path.starts_with(names::SCHEME);
    let nodes = match &new.nodes {
        Some(asked) => readers(state, asked)?,
        // Any node on which the name lies.
        None if named => Vec::new(),
        None => vec![api.node.id()],
    };
    let meant = meant_path(state, new.path).await?;
    let (path, note) = if named {
        (dfs_path(state, &meant)?, None)
    } else {
        let path = path_of(&meant)?;
        let is_mine = nodes == [api.node.id()];
        let (path, note) = if is_mine { kept_path(state.clone(), api.node.id(), path).await? } else { (path, None) };
        (path.as_os_str().as_bytes().to_vec(), note)
    };
    let source = Source {
        id,
        path,
        priority: new.priority,
        copies: new.copies,
        excludes: new.excludes,
        exclude_caches: new.exclude_caches,
        one_file_system: new.one_file_system,
        added_ms: 0,
        grounds: Default::default(),
        last_entries: 0,
        nodes,
        reading: Default::default(),
        write_only: false,
    };
    check(&source)?;
    if let Some(s) = state.sources_at(&source.path).into_iter().find(|s| !s.clashes(&source)) {
        let of = if s.nodes.is_empty() { String::new() } else { format!(": {} reads it", devices_of(state, s)) };
        let note = note.map_or_else(String::new, |note| format!("; {note}"));
        return Err(Problem::conflict(format!("there is a source of this path{of}{note}")));
    }
    let (excludes, notes) = excludes_of(api, source.excludes.clone(), &source, &[]).await?;
    let mixed = make_way(api, state, &source).await?;
    Ok((Source { excludes, ..source }, note.into_iter().chain(notes).chain(mixed).collect()))
}

/// Raises the zone's level if a source is the first that clashes with another device's. Returns a warning, if any.
async fn make_way(api: &web::Data<Api>, state: &Arc<State>, source: &Source) -> Result<Option<String>, Problem> {
    let (node, state, source) = (api.node.clone(), state.clone(), source.clone());
    let look =
        move || devices::before_put(&state, &source, || devices::obstacle(&state, node.id(), || Some(node.reports())));
    match web::block(look).await.map_err(|_| Problem::internal("the node stops"))? {
        Ok(devices::Before::Nothing) => Ok(None),
        Ok(devices::Before::Raise) => commit(api, devices::raise()).await.map(|_| None),
        Ok(devices::Before::Warn(text)) => Ok(Some(text)),
        Err(e) => {
            Err(Problem::conflict([Some(e.what), e.why, e.help].into_iter().flatten().collect::<Vec<_>>().join("; ")))
        }
    }
}

/// The path that a text means. Its escaped reading counts if it lies in a source, or on this device.
async fn meant_path(state: &State, text: String) -> Result<Vec<u8>, Problem> {
    let explains = |path: &[u8], s: &Source| meet(&s.path, path) && !meet(&s.path, text.as_bytes());
    if let Some(path) = unescaped(&text).filter(|path| state.sources_ever().any(|s| explains(path, s))) {
        return Ok(path);
    }
    let path = web::block(move || on_this_device(&text)).await.map_err(|_| Problem::internal("the node stops"))?;
    Ok(path.into_os_string().into_encoded_bytes())
}

/// A dfs path whose name the zone knows, in its one form.
fn dfs_path(state: &State, text: &[u8]) -> Result<Vec<u8>, Problem> {
    let path = names::one_form(text);
    let known = names::name_of(&path).is_some_and(|name| state.policy.names.contains_key(name));
    match known && names::is_source_path(&path) {
        true => Ok(path),
        false => Err(Problem::value("/path", "the zone does not know this dfs name")),
    }
}

fn path_of(text: &[u8]) -> Result<PathBuf, Problem> {
    let path = Path::new(OsStr::from_bytes(text));
    // Components leave `.` and doubled slashes out by themselves.
    let plain = path.components().all(|c| matches!(c, Component::RootDir | Component::Normal(_)));
    if !path.is_absolute() || !plain || text.contains(&0) {
        return Err(Problem::value("/path", "an absolute path without .. is expected"));
    }
    Ok(path.components().collect())
}

/// The path under which a source is kept, where this node is the one that reads it, and what there is to say of that.
async fn kept_path(state: Arc<State>, me: NodeId, path: PathBuf) -> Result<(PathBuf, Option<String>), Problem> {
    let kept = web::block(move || kept(&state, me, &path)).await.map_err(|_| Problem::internal("the node stops"))?;
    kept.map_err(|e| Problem::value("/path", format!("this node cannot read it: {}", e.why.unwrap_or(e.what))))
}

fn readers(state: &State, asked: &[String]) -> Result<Vec<NodeId>, Problem> {
    let mut all = Vec::new();
    for (i, text) in asked.iter().enumerate() {
        let found = text.parse().ok().filter(|id| state.device_name(*id).is_some());
        all.push(found.ok_or_else(|| Problem::value(&format!("/nodes/{i}"), "no node has this id"))?);
    }
    all.sort();
    all.dedup();
    Ok(all)
}

/// Checks for values that the zone would refuse, and names the wrong field.
fn check(s: &Source) -> Result<(), Problem> {
    if !(-50..=50).contains(&s.priority) {
        return Err(Problem::value("/priority", "-50 … 50"));
    }
    if s.copies.is_some_and(|n| !(1..=3).contains(&n)) {
        return Err(Problem::value("/copies", "1 … 3"));
    }
    if s.excludes.len() > EXCLUDES_MAX {
        return Err(Problem::value("/excludes", format!("at most {EXCLUDES_MAX} patterns")));
    }
    Ok(())
}

/// Patterns that were given for a source, as the command line takes them, and what there is to say of those that it had not
/// before.
async fn excludes_of(
    api: &web::Data<Api>,
    given: Vec<String>,
    source: &Source,
    before: &[String],
) -> Result<(Vec<String>, Vec<String>), Problem> {
    let (path, nodes, before, me) = (source.path.clone(), source.nodes.clone(), before.to_vec(), api.node.id());
    let take = move || -> Result<_, Refused> {
        let mut typed = Meant::of(&path, &nodes, me).elsewhere();
        let mut all = typed.take(&given)?;
        let notes = typed.look(&mut all, &before).texts(false);
        Ok((all, notes))
    };
    let taken = web::block(take).await.map_err(|_| Problem::internal("the node stops"))?;
    taken.map_err(|e| match e {
        Refused::Slip(e) => Problem::value("/excludes", e.to_string()),
        Refused::Zone(e) => Problem::internal(e.to_string()),
    })
}

fn show_source(
    api: &web::Data<Api>,
    req: &HttpRequest,
    state: &State,
    id: SourceId,
    status: StatusCode,
    location: Option<String>,
) -> HttpResult {
    let s = state.sources.get(&id).ok_or_else(|| Problem::conflict("the source was removed meanwhile"))?;
    let view = SourceView::of(api, state, s, &newest_of_sources(state));
    reply::with_status(req, status, state.revision, Some(&edit_check::of_source(s)), &view, location)
}

/// Changes the settings of a source.
#[utoipa::path(tag = "sources", security(("token" = ["config:write"])), request_body = SourcePatch,
    params(("id" = String, Path, description = "The source's id"), ("If-Match" = String, Header, description = "ETag of the source as it was read")),
    responses((status = 200, body = SourceView)))]
#[patch("/api/v1/sources/{id}")]
pub async fn change_source(
    api: web::Data<Api>,
    req: HttpRequest,
    path: web::Path<String>,
    body: web::Json<SourcePatch>,
) -> HttpResult {
    let state = api.view(None).await?;
    let old = state.sources.get(&id(&path)?).ok_or_else(|| Problem::not_found("no source has this id"))?;
    let digest = edit_check::of_source(old);
    reply::if_match(&req, &digest)?;
    let body = body.into_inner();
    let nodes = body.nodes.map(|n| readers(&state, &n)).transpose()?;
    let nodes = nodes.unwrap_or_else(|| old.nodes.clone());
    let mut source = Source {
        priority: body.priority.unwrap_or(old.priority),
        copies: body.copies.unwrap_or(old.copies),
        excludes: body.excludes.clone().unwrap_or_else(|| old.excludes.clone()),
        exclude_caches: body.exclude_caches.unwrap_or(old.exclude_caches),
        one_file_system: body.one_file_system.unwrap_or(old.one_file_system),
        nodes,
        ..old.clone()
    };
    check(&source)?;
    let (id, mut noticed) = (source.id, None);
    if let Some(given) = body.excludes {
        let (excludes, warnings) = excludes_of(&api, given, &source, &old.excludes).await?;
        (source.excludes, noticed) = (excludes, Some(warnings));
    }
    if let Some(mixed) = make_way(&api, &state, &source).await? {
        noticed.get_or_insert_default().push(mixed);
    }
    let (source, refused) = with_consent(&api, &req, &state, source).await?;
    if let Some(refused) = refused {
        noticed.get_or_insert_default().push(refused);
    }
    let state = change(&api, digest, Command::PutSource { source }).await?;
    if let Some(warnings) = noticed {
        api.noticed.put(&state, id, warnings);
    }
    show_source(&api, &req, &state, id, StatusCode::OK, None)
}

/// Stops backing a source up; what is stored stays.
#[utoipa::path(tag = "sources", security(("token" = ["config:write"])),
    params(("id" = String, Path, description = "The source's id"), ("If-Match" = String, Header, description = "ETag of the source as it was read")),
    responses((status = 204, description = "It is no longer backed up")))]
#[delete("/api/v1/sources/{id}")]
pub async fn remove_source(api: web::Data<Api>, req: HttpRequest, path: web::Path<String>) -> HttpResult {
    let state = api.view(None).await?;
    let old = state.sources.get(&id(&path)?).ok_or_else(|| Problem::not_found("no source has this id"))?;
    let digest = edit_check::of_source(old);
    reply::if_match(&req, &digest)?;
    let state = change(&api, digest, Command::RemoveSource { source: old.id }).await?;
    Ok(reply::gone(state.revision))
}

/// Pauses a target, or lets it take sectors again.
#[utoipa::path(tag = "targets", security(("token" = ["target:write"])), request_body = TargetPatch,
    params(("id" = String, Path, description = "The target's id"), ("If-Match" = String, Header, description = "ETag of the target as it was read")),
    responses((status = 200, body = TargetView)))]
#[patch("/api/v1/targets/{id}")]
pub async fn change_target(
    api: web::Data<Api>,
    req: HttpRequest,
    path: web::Path<String>,
    body: web::Json<TargetPatch>,
) -> HttpResult {
    let state = api.view(None).await?;
    let old = state.targets.get(&id(&path)?).ok_or_else(|| Problem::not_found("no target has this id"))?;
    let digest = edit_check::of_target(old);
    reply::if_match(&req, &digest)?;
    let command = Command::SetTarget { target: old.id, paused: Some(body.paused), owner_key_hash: None };
    let state = change(&api, digest, command).await?;
    let t = state.targets.get(&old.id).ok_or_else(|| Problem::conflict("the target was removed meanwhile"))?;
    let reports = api.reports().await?;
    reply::seen(&req, state.revision, Some(&edit_check::of_target(t)), &TargetView::of(&state, t, &reports))
}

/// Renames a node, drains it, or gives it work again.
#[utoipa::path(tag = "nodes", security(("token" = ["node:write"])), request_body = NodePatch,
    params(("id" = String, Path, description = "The node's id"), ("If-Match" = String, Header, description = "ETag of the node as it was read")),
    responses((status = 200, body = NodeView)))]
#[patch("/api/v1/nodes/{id}")]
pub async fn change_node(
    api: web::Data<Api>,
    req: HttpRequest,
    path: web::Path<String>,
    body: web::Json<NodePatch>,
) -> HttpResult {
    let state = api.view(None).await?;
    let old = state.nodes.get(&id(&path)?).ok_or_else(|| Problem::not_found("no node has this id"))?;
    let digest = edit_check::of_node(old);
    reply::if_match(&req, &digest)?;
    let body = body.into_inner();
    if body.standing.is_some() && old.standing == Standing::Witness {
        return Err(Problem::conflict("a witness holds no work"));
    }
    let standing = body.standing.map(|s| match s {
        Drain::Member => Standing::Member,
        Drain::Draining => Standing::Draining,
        Drain::Standby => Standing::Standby,
    });
    let state = change(&api, digest, Command::SetNode { node: old.id, name: body.name, standing }).await?;
    let n = state.nodes.get(&old.id).ok_or_else(|| Problem::conflict("the node was removed meanwhile"))?;
    let reports = api.reports().await?;
    reply::seen(&req, state.revision, Some(&edit_check::of_node(n)), &NodeView::of(&api, n, &reports))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoint_with_stored_work_is_not_given_up_at_once() {
        let seconds = Duration::from_secs;
        assert!(is_let_go(OFF_MS, seconds(0)), "nothing is lost");
        assert!(!is_let_go(20_000, seconds(0)) && !is_let_go(20_000, seconds(19)));
        assert!(is_let_go(20_000, seconds(20)));
    }
}
