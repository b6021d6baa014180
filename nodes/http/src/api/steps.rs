//! The work that nodes do now. The leases in the state say which steps exist, so that answers agree with the events.
//! The nodes' reports add the figures.

use actix_web::{get, web};
use serde::Serialize;
use utoipa::ToSchema;
use zoneward_actors::node::running_steps::{SourceProgress, StepReport};
use zoneward_base::message::Text;
use zoneward_model::planning::plan::Work;
use zoneward_model::records::{Lease, State};
use zoneward_sectors::ids::NodeId;

use super::views::is_up;
use super::{Api, HttpResult, NodeReports, Problem};
use crate::api::protocol::pagination::{List, PageParams, ReadParams};
use crate::api::protocol::reply;
use crate::api::routes::records::id;

/// A step that some node works on now.
#[derive(Debug, Default, Serialize, ToSchema)]
#[schema(as = Step)]
pub struct StepView {
    /// Number of the lease that it runs under: no other step ever has it. A restore has no lease, and the number 0.
    pub id: u64,
    pub node: String,
    /// pack, stage, upload, rebuild, publish, …
    pub kind: String,
    #[schema(value_type = String)]
    pub label: Text,
    pub done_bytes: u64,
    /// Zero: not known yet.
    pub total_bytes: u64,
    pub bytes_per_second: u64,
    /// Bytes that wait behind a copy for the same target. `seconds_left` counts them.
    pub waiting_bytes: u64,
    pub seconds_left: Option<u64>,
    pub running_seconds: u64,
    /// Seconds since the last byte moved.
    pub still_seconds: u64,
    /// Bytes on the node's disks that it takes while it runs.
    pub temporary_bytes: u64,
    /// The id of the checkpoint that it works for, if there is one.
    pub checkpoint: Option<String>,
    /// The name of the target that it copies to or checks.
    pub target_name: Option<String>,
    /// The pieces of work, each an object with `kind` and the ids that it names.
    #[schema(value_type = Vec<Object>)]
    pub work: Vec<serde_json::Value>,
    /// `/activity` has these with their backup.
    #[serde(skip)]
    pub sources: Vec<SourceProgress>,
}

impl StepView {
    fn of(api: &Api, state: &State, node: NodeId, s: &StepReport) -> Self {
        Self {
            id: s.epoch,
            node: node.to_string(),
            kind: s.kind.clone(),
            label: api.outside(&s.label),
            done_bytes: s.done_bytes,
            total_bytes: s.total_bytes,
            bytes_per_second: s.bytes_per_second,
            waiting_bytes: s.waiting_bytes,
            seconds_left: s.seconds_left,
            running_seconds: s.running_seconds,
            still_seconds: s.still_seconds,
            temporary_bytes: s.temporary_bytes,
            sources: s.sources.clone(),
            ..doing(state, &s.work)
        }
    }
}

/// The part of a step that follows from its work.
fn doing(state: &State, work: &[Work]) -> StepView {
    let of_sector = |id| state.sectors.get(id).map(|s| s.checkpoint);
    let (checkpoint, target) = match work.first() {
        Some(
            Work::ResumeCheckpoint { checkpoint }
            | Work::Pack { checkpoint, .. }
            | Work::WriteSystem { checkpoint }
            | Work::StoreCheckpoint { checkpoint }
            | Work::FinishCheckpoint { checkpoint },
        ) => (Some(*checkpoint), None),
        Some(Work::Stage { sector }) => (of_sector(sector), None),
        Some(Work::Copy { sector, target }) => (of_sector(sector), Some(target)),
        Some(Work::RemoveCopy { target, .. } | Work::Audit { target, .. } | Work::Publish { target }) => {
            (None, Some(target))
        }
        None => (None, None),
    };
    StepView {
        checkpoint: checkpoint.map(|id| id.to_string()),
        target_name: target.and_then(|id| state.targets.get(id)).map(|t| t.name.clone()),
        work: work.iter().filter_map(|w| serde_json::to_value(w).ok()).collect(),
        ..StepView::default()
    }
}

/// A step without figures: it has just begun, or its node is silent.
fn unreported(state: &State, lease: &Lease) -> StepView {
    StepView {
        id: lease.epoch,
        node: lease.node.to_string(),
        kind: lease.work.first().map(Work::kind).unwrap_or_default().into(),
        ..doing(state, &lease.work)
    }
}

async fn all(api: &web::Data<Api>, min_revision: Option<u64>) -> Result<Vec<StepView>, Problem> {
    let reports = api.reports().await?;
    let state = api.view(min_revision).await?;
    Ok(of(api, &state, &reports))
}

/// All steps by number. Among restores, that of this node comes first.
pub fn of(api: &Api, state: &State, reports: &NodeReports) -> Vec<StepView> {
    let me = api.node.id();
    let mine = api.node.board.report();
    let others = reports.values().filter(|r| r.node != me && is_up(reports, r.node)).map(|r| (r.node, &r.steps));
    let nodes = std::iter::once((me, &mine)).chain(others);
    let reported: Vec<_> = nodes.flat_map(|(node, running)| running.iter().map(move |s| (node, s))).collect();
    let under = |epoch| {
        reported.iter().filter(move |(_, s)| s.epoch == epoch).map(|(node, s)| StepView::of(api, state, *node, s))
    };
    let leased =
        state.leases.values().map(|lease| under(lease.epoch).next().unwrap_or_else(|| unreported(state, lease)));
    under(0).chain(leased).collect()
}

/// Lists the running steps of all nodes.
#[utoipa::path(tag = "steps", security(("token" = ["status:read"])), params(PageParams), responses((status = 200, body = List<StepView>)))]
#[get("/api/v1/steps")]
pub async fn steps(api: web::Data<Api>, q: web::Query<PageParams>) -> HttpResult {
    let all = all(&api, q.min_revision).await?.into_iter().map(|s| (s.id, s));
    let (items, next) = q.of(|after: Option<u64>| all.filter(move |(id, _)| after.is_none_or(|a| *id > a)))?;
    reply::of_now(&List { items, next })
}

/// One step; gone as soon as it has ended.
#[utoipa::path(tag = "steps", security(("token" = ["status:read"])), params(("id" = u64, Path, description = "The step's number"), ReadParams), responses((status = 200, body = StepView)))]
#[get("/api/v1/steps/{id}")]
pub async fn step(api: web::Data<Api>, path: web::Path<String>, q: web::Query<ReadParams>) -> HttpResult {
    let number: u64 = id(&path)?;
    let found = all(&api, q.min_revision).await?.into_iter().find(|s| s.id == number);
    reply::of_now(&found.ok_or_else(|| Problem::not_found(&t!("no step with this number is running")))?)
}
