//! The zone's sources, targets, nodes and schedules, all together or one by one.

use std::sync::Arc;

use actix_web::web::Data;
use serde::Serialize;
use utoipa::ToSchema;
use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::{KnownLocation, PlaceDistance};
use zoneward_model::records::policy::WorkLimit;
use zoneward_model::records::{Node, Source, State, TargetRecord};
use zoneward_model::retention::retention_policy::RetentionPolicy;
use zoneward_ops::Caller;
use zoneward_ops::bucket_store::StoreView;
use zoneward_ops::health::issues::{HealthIssue, nobody_told};
use zoneward_ops::sources::applications::{self, Application};
use zoneward_ops::targets::balance::Balance;
use zoneward_ops::targets::disks::{self, AttachedDisk};
use zoneward_sources::kinds::folder::permitted::is_permitted;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::chain;

use crate::api::actions::jobs::{self, JobView};
use crate::api::changes::{aside, operate};
use crate::api::queries::erasures::ErasureView;
use crate::api::routes::health_issues;
use crate::api::routes::records::id;
use crate::api::routes::schedules::{self, ScheduleView};
use crate::api::views::{NodeView, SourceView, StoredBackups, TargetView};
use crate::api::{Api, NodeReports, Problem};

/// The lists of `/sources`, `/targets`, `/nodes`, `/schedules` and `/troubles` at one revision.
#[derive(Debug, Default)]
pub struct Setup {
    pub sources: Vec<SourceView>,
    pub targets: Vec<TargetView>,
    pub nodes: Vec<NodeView>,
    pub schedules: Vec<ScheduleView>,
    pub limits: Vec<WorkLimit>,
    pub rules: Option<RetentionPolicy>,
    /// Those that are not finished.
    pub erasures: Vec<ErasureView>,
    /// Some source is a database or a machine.
    pub can_drill: bool,
    /// Those of this node, the newest first.
    pub jobs: Vec<JobView>,
    pub store: Option<StoreView>,
    /// The targets that friends give in return for space here.
    pub balances: Vec<Balance>,
    /// The names of the browsers that are signed in to this node, as in `/browsers`.
    pub browsers: Vec<String>,
    /// Other nodes may restore files in place on this one.
    pub others_put_back: bool,
    /// No notification channel can be used.
    pub has_no_recipient: bool,
    /// Each with the id of the source, target or node that it is about.
    pub troubles: Vec<(String, HealthIssue)>,
}

impl Setup {
    pub fn source(&self, id: &str) -> Result<&SourceView, Problem> {
        self.sources.iter().find(|s| s.id == id).ok_or_else(|| Problem::not_found(&t!("no source has this id")))
    }

    pub fn target(&self, id: &str) -> Result<&TargetView, Problem> {
        self.targets.iter().find(|t| t.id == id).ok_or_else(|| Problem::not_found(&t!("no target has this id")))
    }

    pub fn node(&self, id: &str) -> Result<&NodeView, Problem> {
        self.nodes.iter().find(|n| n.id == id).ok_or_else(|| Problem::not_found(&t!("no node has this id")))
    }
}

pub async fn setup(api: &Data<Api>) -> Result<Setup, Problem> {
    let reports = api.reports().await?;
    let state = api.now();
    let found = health_issues::find(api.clone(), state.clone(), reports.clone()).await?;
    let mut nodes: Vec<_> = state.nodes.values().map(|n| NodeView::of(api, n, &reports)).collect();
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    let friends = state.clone();
    let me = api.node.id();
    let outlooks = found.outlooks;
    // This reads the accounts of a target server from its disk.
    let balances = aside(move || {
        let friendly = friends.targets.values().filter(|t| t.terms.in_return.is_some());
        friendly.filter_map(|t| Balance::of(&friends, me, t, outlooks.get(&t.id)?)).collect()
    });
    let home = api.home.clone();
    // A list that cannot be read allows nothing.
    let may = aside(move || zoneward_sources::consent::allowed::others_may_put_back(&home)).await?;
    let home = api.home.clone();
    let known = state.clone();
    let has_no_recipient = aside(move || nobody_told(&home, &known).is_some()).await?;
    let targets = targets(api, &state, &reports);
    let open = state.erasures().iter().filter(|erasure| !erasure.is_finished(&state));
    Ok(Setup {
        erasures: open.map(|erasure| ErasureView::of(&state, erasure, &targets)).collect(),
        has_no_recipient,
        store: crate::api::routes::store::view(api, &state, &reports),
        jobs: jobs::all(api),
        balances: balances.await?,
        others_put_back: may.unwrap_or(false),
        sources: sources(api, &state),
        targets,
        nodes,
        schedules: schedules::all(api, &state, &reports),
        limits: state.policy.limits.clone(),
        rules: state.policy.retention.clone(),
        can_drill: state.sources.values().any(Source::takes_drills),
        browsers: api.console_auth.browsers().all(now_ms()).iter().map(|browser| browser.visitor.label()).collect(),
        troubles: found
            .troubles
            .into_iter()
            .filter_map(|t| Some((health_issues::subject_id(&state, &t.subject)?, t)))
            .collect(),
    })
}

/// The disks that are plugged in to this node, or why they cannot be listed.
pub async fn disks() -> Result<Result<Vec<AttachedDisk>, Text>, Problem> {
    aside(disks::all).await
}

/// The applications that run on this node, and are not sources.
pub async fn applications(api: &Data<Api>, by: Caller) -> Result<Vec<Application>, Problem> {
    operate(api, by, |cx| cx.require_setup().map(|()| applications::find(&cx.state(), cx.me()))).await
}

/// All sources, by name.
pub fn sources(api: &Api, state: &State) -> Vec<SourceView> {
    let stored = StoredBackups::of(state);
    let mut all: Vec<_> = state.sources.values().map(|s| SourceView::of(api, state, s, &stored)).collect();
    all.sort_by(|a, b| a.name.cmp(&b.name));
    all
}

/// All targets, by name.
pub fn targets(api: &Api, state: &State, reports: &NodeReports) -> Vec<TargetView> {
    let mut all: Vec<_> = state.targets.values().map(|t| TargetView::of(api, state, t, reports)).collect();
    all.sort_by(|a, b| a.name.cmp(&b.name));
    all
}

/// The names of the targets that count as off-site only by their domain: they were found on site.
pub fn on_trust(api: &Api, state: &State) -> Vec<String> {
    let all = api.node.places.all();
    let is_said = |t: &&TargetRecord| KnownLocation::of_target(state, &all, t).distance == PlaceDistance::Elsewhere;
    let is_near = |t: &&TargetRecord| KnownLocation::found(state, &all, t).distance <= PlaceDistance::Site;
    state.targets.values().filter(is_said).filter(is_near).map(|t| t.name.clone()).collect()
}

/// The consent of the answering node to a source.
#[derive(Clone, Copy, Debug, Serialize, ToSchema)]
pub struct Allowed {
    /// `null` if the node is not one of those that read the source.
    pub allowed: Option<bool>,
}

pub async fn allowed(api: &Data<Api>, source: &str) -> Result<Allowed, Problem> {
    let state = api.now();
    let node = Arc::clone(&api.node);
    let source = known_source(&state, source)?.clone();
    let look = move || {
        node.parts.as_ref().map_or(Ok(None), |parts| is_permitted(parts.consent(&state), &source, &Default::default()))
    };
    Ok(Allowed { allowed: aside(look).await?.map_err(|e| Problem::internal(api.outside(&chain(&e))))? })
}

pub fn known_source<'a>(state: &'a State, text: &str) -> Result<&'a Source, Problem> {
    state.sources.get(&id(text)?).ok_or_else(|| Problem::not_found(&t!("no source has this id")))
}

pub fn known_target<'a>(state: &'a State, text: &str) -> Result<&'a TargetRecord, Problem> {
    state.targets.get(&id(text)?).ok_or_else(|| Problem::not_found(&t!("no target has this id")))
}

pub fn known_node<'a>(state: &'a State, text: &str) -> Result<&'a Node, Problem> {
    state.nodes.get(&id(text)?).ok_or_else(|| Problem::not_found(&t!("no node has this id")))
}
