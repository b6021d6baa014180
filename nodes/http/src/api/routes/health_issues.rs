//! `/troubles`: the same list as in `zoneward status`.

use std::collections::BTreeMap;
use std::sync::Arc;

use actix_web::{HttpRequest, get, web};
use serde_json::Value;
use zoneward_model::health::quotas::TargetOutlook;
use zoneward_model::health::safety_rating::SafetyRatings;
use zoneward_model::records::State;
use zoneward_ops::health::issues::{
    HealthInputs, HealthIssue, HealthIssueKind, LocalObservations, StatusSummary, Subject, TroubleView, brief,
    device_name,
};
use zoneward_sectors::ids::TargetId;
use zoneward_zone::util::clock::now_ms;

use crate::api::protocol::pagination::{List, PageParams};
use crate::api::protocol::reply;
use crate::api::{Api, HttpResult, NodeReports, Problem};

/// The problems, and the figures that were computed for them.
pub struct FoundIssues {
    pub levels: SafetyRatings,
    pub outlooks: BTreeMap<TargetId, TargetOutlook>,
    pub troubles: Vec<HealthIssue>,
    pub brief: StatusSummary,
}

/// Finds the problems on another thread, because that reads files of the state directory.
pub async fn find(api: web::Data<Api>, state: Arc<State>, reports: NodeReports) -> Result<FoundIssues, Problem> {
    let found = web::block(move || {
        let now_ms = now_ms();
        let levels = crate::api::routes::safety_rating::of_now(&api, &state, &reports);
        let here =
            LocalObservations::of_node(&api.node, zoneward_ops::health::quotas::of_reports(&state, &reports, now_ms));
        let sight = HealthInputs { state: &state, reports: &reports, levels: &levels, here: &here, now_ms };
        let all = zoneward_ops::health::issues::troubles(sight);
        FoundIssues { brief: brief(sight, &all), troubles: all, levels, outlooks: here.outlooks }
    });
    found.await.map_err(|_| Problem::internal("the daemon is shutting down"))
}

/// Removes the path of the state directory from facts.
pub fn outside(api: &Api, mut facts: Value) -> Value {
    for fact in facts.as_object_mut().into_iter().flat_map(|all| all.values_mut()) {
        if let Value::String(text) = fact {
            *text = api.without_state_dir(text);
        }
    }
    facts
}

pub fn subject_id(state: &State, subject: &Subject) -> Option<String> {
    match subject {
        Subject::Zone => None,
        Subject::Device(name) => {
            state.nodes.keys().find(|id| device_name(state, **id) == *name).map(ToString::to_string)
        }
        Subject::Target(name) => state.targets.values().find(|t| t.name == *name).map(|t| t.id.to_string()),
        Subject::Source(_) => {
            state.sources.values().find(|s| Subject::source(state, s) == *subject).map(|s| s.id.to_string())
        }
    }
}

pub fn view(api: &Api, issue: &HealthIssue) -> TroubleView {
    let view = TroubleView::from(issue);
    let state = api.node.cluster.view();
    let subject_id = match issue.kind {
        // An alarm outlives the removal of its source.
        HealthIssueKind::MassChange { .. } | HealthIssueKind::MaybeOlder { .. } => {
            let mut sources = state.alarms().into_iter().filter_map(|alarm| state.source_ever(alarm.source));
            sources.find(|source| Subject::source(&state, source) == issue.subject).map(|source| source.id.to_string())
        }
        _ => subject_id(&state, &issue.subject),
    };
    TroubleView {
        subject_id,
        text: api.without_state_dir(&view.text),
        commands: view.commands.iter().map(|c| api.without_state_dir(c)).collect(),
        facts: outside(api, view.facts),
        ..view
    }
}

/// All problems that this node sees, with the commands that fix them.
#[utoipa::path(tag = "zone", security(("token" = ["status:read"])), params(PageParams), responses((status = 200, body = List<TroubleView>)))]
#[get("/api/v1/troubles")]
pub async fn troubles(api: web::Data<Api>, req: HttpRequest, q: web::Query<PageParams>) -> HttpResult {
    let state = api.view(q.min_revision).await?;
    let reports = api.reports().await?;
    let found = find(api.clone(), state.clone(), reports).await?;
    // Keys hold paths. A cursor is a key's hash, so that it fits into a URL as it is.
    let by_cursor: BTreeMap<_, _> =
        found.troubles.iter().map(|t| (zoneward_sectors::crypto::sha256(&[t.key.as_bytes()]), t)).collect();
    let (page, next) = q.of(|after| by_cursor.into_iter().filter(move |(cursor, _)| Some(*cursor) > after))?;
    let items: Vec<_> = page.into_iter().map(|t| view(&api, t)).collect();
    reply::seen(&req, state.revision, None, &List { items, next })
}
