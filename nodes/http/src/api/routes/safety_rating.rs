//! How safe the zone's data is and what can be done now: `/zone/levels`. Same numbers and words as `zoneward status`.

mod cache;

use actix_web::{HttpRequest, get, web};
use serde::Serialize;
use utoipa::ToSchema;
use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::{Level, RatingCause, SafetyRatings};
use zoneward_model::records::State;
use zoneward_ops::health::issues::HealthIssueKind;
use zoneward_ops::health::issues::safety_rating as level_text;
use zoneward_ops::i18n::{self, RatingKind};
use zoneward_zone::util::clock::now_ms;

pub use self::cache::Kept;
use crate::api::protocol::pagination::ReadParams;
use crate::api::protocol::reply;
use crate::api::{Api, HttpResult, NodeReports};

/// Both ratings of the zone.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Levels)]
pub struct LevelsView {
    pub reliability: LevelView,
    pub availability: LevelView,
}

impl LevelsView {
    pub fn of(api: &Api, both: &SafetyRatings) -> Self {
        Self {
            reliability: view(api, RatingKind::Reliability, &both.reliability),
            availability: view(api, RatingKind::Availability, &both.availability),
        }
    }
}

/// A rating, why it is not better, and what to do.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Level)]
pub struct LevelView {
    /// 1 (best) … 7
    pub number: u8,
    #[schema(value_type = String)]
    pub name: Text,
    /// What it means for the data.
    #[schema(value_type = String)]
    pub consequence: Text,
    #[schema(value_type = String)]
    pub reason: Text,
    /// The reason as a kind of docs/dev/troubles.md; `all-survives` or `all-works` at rating 1.
    pub kind: &'static str,
    #[schema(value_type = Object)]
    pub facts: serde_json::Value,
    #[schema(value_type = String)]
    pub next_action: Text,
    /// The commands that fix it.
    #[schema(value_type = Vec<String>)]
    pub commands: Vec<Text>,
    /// What else was found, the worst first.
    pub also: Vec<FindingView>,
    /// For sentences in other languages.
    #[serde(skip)]
    pub cause: RatingCause,
}

/// Something else that was found.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Finding)]
pub struct FindingView {
    /// The rating that it alone would lead to.
    pub number: u8,
    #[schema(value_type = String)]
    pub reason: Text,
    /// The reason as a kind of docs/dev/troubles.md.
    pub kind: &'static str,
    #[schema(value_type = Object)]
    pub facts: serde_json::Value,
    #[schema(value_type = String)]
    pub next_action: Text,
    #[schema(value_type = Vec<String>)]
    pub commands: Vec<Text>,
}

/// The ratings as this node computes them now.
pub fn of_now(api: &Api, state: &State, reports: &NodeReports) -> SafetyRatings {
    let now = now_ms();
    api.levels.of(state, zoneward_ops::health::observations::of_node(&api.node, state, reports, now), now)
}

fn view(api: &Api, ladder: RatingKind, level: &Level) -> LevelView {
    let rung = i18n::rung(ladder, level.number);
    let of = |number, cause: &RatingCause| FindingView {
        number,
        reason: api.outside(&level_text::cause(cause)),
        kind: HealthIssueKind::Level(cause.clone()).name(),
        facts: crate::api::routes::health_issues::outside(api, HealthIssueKind::Level(cause.clone()).facts()),
        next_action: i18n::next(&cause.next()),
        commands: i18n::next_commands::commands(&cause.next()).iter().map(|c| api.outside(c)).collect(),
    };
    let FindingView { number, reason, kind, facts, next_action, commands } = of(level.number, &level.reason);
    LevelView {
        number,
        name: rung.name,
        consequence: rung.consequence,
        reason,
        kind,
        facts,
        next_action,
        commands,
        cause: level.reason.clone(),
        also: level.also.iter().map(|f| of(f.number, &f.cause)).collect(),
    }
}

/// Reliability and availability, why they are as they are, and what to do.
#[utoipa::path(tag = "zone", security(("token" = ["status:read"])), params(ReadParams), responses((status = 200, body = LevelsView)))]
#[get("/api/v1/zone/levels")]
pub async fn levels(api: web::Data<Api>, req: HttpRequest, q: web::Query<ReadParams>) -> HttpResult {
    let state = api.view(q.min_revision).await?;
    let reports = api.reports().await?;
    let view = LevelsView::of(&api, &of_now(&api, &state, &reports));
    reply::seen(&req, state.revision, None, &view)
}
