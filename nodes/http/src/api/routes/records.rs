//! Routes that read the zone's records, as lists or one by one.

use actix_web::{HttpRequest, get, web};
use utoipa::IntoParams;
use zoneward_model::commands::edit_conflicts as settings;
use zoneward_model::records::{Checkpoint, State};

use crate::api::protocol::pagination::{List, PageParams, ReadParams};
use crate::api::protocol::reply;
use crate::api::views::{CheckpointView, NodeView, SectorView, SourceView, StoredBackups, TargetView, ZoneView};
use crate::api::{Api, HttpResult, Problem};

pub fn id<K: std::str::FromStr>(text: &str) -> Result<K, Problem> {
    text.parse().map_err(|_| Problem::not_found(&t!("this is not a valid id")))
}

/// The zone and its figures.
#[utoipa::path(tag = "zone", security(("token" = ["status:read"])), params(ReadParams), responses((status = 200, body = ZoneView)))]
#[get("/api/v1/zone")]
pub async fn zone(api: web::Data<Api>, req: HttpRequest, q: web::Query<ReadParams>) -> HttpResult {
    let state = api.view(q.min_revision).await?;
    let leader = api.node.cluster.metrics().leader;
    let view = ZoneView::of(&state, leader).ok_or_else(|| Problem::internal("there is no zone"))?;
    reply::seen(&req, state.revision, None, &view)
}

/// The nodes.
#[utoipa::path(tag = "nodes", security(("token" = ["status:read"])), params(PageParams), responses((status = 200, body = List<NodeView>)))]
#[get("/api/v1/nodes")]
pub async fn nodes(api: web::Data<Api>, req: HttpRequest, q: web::Query<PageParams>) -> HttpResult {
    let state = api.view(q.min_revision).await?;
    let reports = api.reports().await?;
    let (items, next) = q.of_map(&state.nodes)?;
    let items = items.into_iter().map(|n| NodeView::of(&api, n, &reports)).collect();
    reply::seen(&req, state.revision, None, &List { items, next })
}

/// One node.
#[utoipa::path(tag = "nodes", security(("token" = ["status:read"])), params(("id" = String, Path, description = "The node's id"), ReadParams), responses((status = 200, body = NodeView)))]
#[get("/api/v1/nodes/{id}")]
pub async fn node(
    api: web::Data<Api>,
    req: HttpRequest,
    path: web::Path<String>,
    q: web::Query<ReadParams>,
) -> HttpResult {
    let state = api.view(q.min_revision).await?;
    let reports = api.reports().await?;
    let n = state.nodes.get(&id(&path)?).ok_or_else(|| Problem::not_found(&t!("no node has this id")))?;
    reply::seen(&req, state.revision, Some(&settings::of_node(n)), &NodeView::of(&api, n, &reports))
}

/// The sources.
#[utoipa::path(tag = "sources", security(("token" = ["status:read"])), params(PageParams), responses((status = 200, body = List<SourceView>)))]
#[get("/api/v1/sources")]
pub async fn sources(api: web::Data<Api>, req: HttpRequest, q: web::Query<PageParams>) -> HttpResult {
    let state = api.view(q.min_revision).await?;
    let (items, next) = q.of_map(&state.sources)?;
    let stored = StoredBackups::of(&state);
    let items = items.into_iter().map(|s| SourceView::of(&api, &state, s, &stored)).collect();
    reply::seen(&req, state.revision, None, &List { items, next })
}

/// One source.
#[utoipa::path(tag = "sources", security(("token" = ["status:read"])), params(("id" = String, Path, description = "The source's id"), ReadParams), responses((status = 200, body = SourceView)))]
#[get("/api/v1/sources/{id}")]
pub async fn source(
    api: web::Data<Api>,
    req: HttpRequest,
    path: web::Path<String>,
    q: web::Query<ReadParams>,
) -> HttpResult {
    let state = api.view(q.min_revision).await?;
    let s = state.sources.get(&id(&path)?).ok_or_else(|| Problem::not_found(&t!("no source has this id")))?;
    let view = SourceView::of(&api, &state, s, &StoredBackups::of(&state));
    reply::seen(&req, state.revision, Some(&settings::of_source(s)), &view)
}

/// The Backup Targets.
#[utoipa::path(tag = "targets", security(("token" = ["status:read"])), params(PageParams), responses((status = 200, body = List<TargetView>)))]
#[get("/api/v1/targets")]
pub async fn targets(api: web::Data<Api>, req: HttpRequest, q: web::Query<PageParams>) -> HttpResult {
    let state = api.view(q.min_revision).await?;
    let reports = api.reports().await?;
    let (items, next) = q.of_map(&state.targets)?;
    let items = items.into_iter().map(|t| TargetView::of(&api, &state, t, &reports)).collect();
    reply::seen(&req, state.revision, None, &List { items, next })
}

/// One Backup Target.
#[utoipa::path(tag = "targets", security(("token" = ["status:read"])), params(("id" = String, Path, description = "The target's id"), ReadParams), responses((status = 200, body = TargetView)))]
#[get("/api/v1/targets/{id}")]
pub async fn target(
    api: web::Data<Api>,
    req: HttpRequest,
    path: web::Path<String>,
    q: web::Query<ReadParams>,
) -> HttpResult {
    let state = api.view(q.min_revision).await?;
    let reports = api.reports().await?;
    let t = state.targets.get(&id(&path)?).ok_or_else(|| Problem::not_found(&t!("no target has this id")))?;
    reply::seen(&req, state.revision, Some(&settings::of_target(t)), &TargetView::of(&api, &state, t, &reports))
}

/// The checkpoints, newest first.
#[utoipa::path(tag = "checkpoints", security(("token" = ["status:read"])), params(PageParams), responses((status = 200, body = List<CheckpointView>)))]
#[get("/api/v1/checkpoints")]
pub async fn checkpoints(api: web::Data<Api>, req: HttpRequest, q: web::Query<PageParams>) -> HttpResult {
    let state = api.view(q.min_revision).await?;
    let mut all: Vec<_> = state.checkpoints.values().map(|c| (c.seq, c)).collect();
    all.sort_by_key(|(seq, _)| std::cmp::Reverse(*seq));
    let older = |before: Option<u64>| all.into_iter().filter(move |(seq, _)| before.is_none_or(|b| *seq < b));
    let (page, next) = q.of(older)?;
    let mut items = Vec::new();
    for c in page {
        items.push(CheckpointView::of(&api, &state, c, false).await?);
    }
    reply::seen(&req, state.revision, None, &List { items, next })
}

/// One checkpoint, with what was found wrong: by its id, its number, or `latest` for the newest that can be restored.
#[utoipa::path(tag = "checkpoints", security(("token" = ["status:read"])), params(("id" = String, Path, description = "Id, number or `latest`"), ReadParams), responses((status = 200, body = CheckpointView)))]
#[get("/api/v1/checkpoints/{id}")]
pub async fn checkpoint(
    api: web::Data<Api>,
    req: HttpRequest,
    path: web::Path<String>,
    q: web::Query<ReadParams>,
) -> HttpResult {
    let state = api.view(q.min_revision).await?;
    let c = find_checkpoint(&state, &path)?;
    let digest = settings::of_checkpoint(c);
    reply::seen(&req, state.revision, Some(&digest), &CheckpointView::of(&api, &state, c, true).await?)
}

/// A checkpoint by its id, its number, or `latest`.
pub fn find_checkpoint<'a>(state: &'a State, text: &str) -> Result<&'a Checkpoint, Problem> {
    let found = match (text.parse::<u64>(), text.parse()) {
        _ if text == "latest" => state.complete().last().copied(),
        (_, Ok(id)) => state.checkpoints.get(&id),
        (Ok(seq), _) => state.checkpoints.values().find(|c| c.seq == seq),
        _ => None,
    };
    found.ok_or_else(|| Problem::not_found(&t!("no checkpoint has this name")))
}

/// Which sectors.
#[derive(Debug, Default, serde::Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct Sectors {
    /// Only those of this checkpoint: its id, its number, or `latest`.
    pub checkpoint: Option<String>,
    /// Items of one answer, 1 … 1000; default 100.
    #[param(minimum = 1, maximum = 1000, default = 100)]
    pub limit: Option<usize>,
    /// `next` of the page before.
    pub cursor: Option<String>,
    /// Answer only with a state that has this revision in it.
    pub min_revision: Option<u64>,
}

/// The raw sectors and their copies.
#[utoipa::path(tag = "sectors", security(("token" = ["status:read"])), params(Sectors), responses((status = 200, body = List<SectorView>)))]
#[get("/api/v1/sectors")]
pub async fn sectors(api: web::Data<Api>, req: HttpRequest, q: web::Query<Sectors>) -> HttpResult {
    let q = q.into_inner();
    let state = api.view(q.min_revision).await?;
    // Sectors outlive their checkpoint, so an id need not be known.
    let named = |text| id(text).or_else(|_| find_checkpoint(&state, text).map(|c| c.id));
    let of = q.checkpoint.as_deref().map(named).transpose()?;
    let page = PageParams { limit: q.limit, cursor: q.cursor, min_revision: None };
    let (items, next) = page.of(|after| {
        let from = after.map_or(std::ops::Bound::Unbounded, std::ops::Bound::Excluded);
        let all = state.sectors.range((from, std::ops::Bound::Unbounded));
        all.filter(|(_, s)| of.is_none_or(|c| s.checkpoint == c)).map(|(k, s)| (*k, s))
    })?;
    let items = SectorView::of_all(&state, &items);
    reply::seen(&req, state.revision, None, &List { items, next })
}

/// One raw sector.
#[utoipa::path(tag = "sectors", security(("token" = ["status:read"])), params(("id" = String, Path, description = "The sector's id"), ReadParams), responses((status = 200, body = SectorView)))]
#[get("/api/v1/sectors/{id}")]
pub async fn sector(
    api: web::Data<Api>,
    req: HttpRequest,
    path: web::Path<String>,
    q: web::Query<ReadParams>,
) -> HttpResult {
    let state = api.view(q.min_revision).await?;
    let s = state.sectors.get(&id(&path)?).ok_or_else(|| Problem::not_found(&t!("no sector has this id")))?;
    match SectorView::of_all(&state, &[s]).pop() {
        Some(view) => reply::seen(&req, state.revision, None, &view),
        None => Err(Problem::internal("a sector without a view")),
    }
}
