//! Repairs under way, the things that a recovery after a loss needs, and rollbacks.

use actix_web::web::Data;
use serde::Serialize;
use utoipa::ToSchema;
use zoneward_base::message::Text;
use zoneward_model::health::safety_rating::RatingCause;
use zoneward_model::records::{State, TargetRecord};
use zoneward_ops::errors::typed;
use zoneward_ops::health::issues::{HealthIssueKind, TroubleView, device_name};
use zoneward_ops::health::status::{all_read, head_code};
use zoneward_ops::text::units::utc_time;

use crate::api::routes::health_issues;
use crate::api::steps::{self, StepView};
use crate::api::{Api, Problem};

/// The zone's readiness for a loss. It has no secret.
#[derive(Debug, Default, Serialize, ToSchema)]
#[schema(as = Recovery)]
pub struct RecoveryView {
    /// The names of the zone and of the answering node.
    pub zone: String,
    pub device: String,
    /// Copies that are damaged or still to be made, and data without an intact copy.
    pub damage: Vec<TroubleView>,
    /// The steps that make copies now.
    pub repairs: Vec<StepView>,
    /// `on_device`, `unproved` or `outdated`; `null` if this node knows of no problem with the recovery kit.
    pub kit: Option<&'static str>,
    /// The targets that hold a head, the newest head first. A recovery can begin at each of them.
    pub targets: Vec<StartView>,
    /// The newest head, for `recover --head`.
    pub head_code: Option<String>,
    /// When every stored byte was last read and found intact; `null` if some never were.
    #[schema(format = DateTime)]
    pub all_read: Option<String>,
    /// The number of the newest checkpoint.
    pub last_checkpoint: Option<u64>,
    /// This node's rollback, and the nodes whose backups wait for one.
    pub rollbacks: Vec<TroubleView>,
}

/// A target at which a recovery can begin.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = RecoveryStart)]
pub struct StartView {
    pub id: String,
    pub name: String,
    /// With the fingerprint or the region that a recovery needs. No URL has a secret.
    pub url: String,
    pub head: u64,
    /// It shows the zone's newest head.
    pub newest: bool,
    pub needs_credentials: bool,
    /// The first command of a recovery from it.
    #[schema(value_type = String)]
    pub command: Text,
}

impl StartView {
    fn of(state: &State, t: &TargetRecord) -> Option<Self> {
        let head = t.pointer?.n;
        let url = t.url.clone();
        let credentials = if t.credentials.is_some() { " --credentials-file FILE" } else { "" };
        Some(Self {
            id: t.id.to_string(),
            name: t.name.clone(),
            command: t!("zoneward recover --target {}{credentials} --state-only", typed(&url)),
            url,
            head,
            newest: state.head.as_ref().is_some_and(|newest| newest.n == head),
            needs_credentials: t.credentials.is_some(),
        })
    }
}

fn is_damage(kind: &HealthIssueKind) -> bool {
    use RatingCause::{AllLost, CopiesDamaged, CopiesMissing, Lost, OlderDamaged, StoredInPart};
    matches!(
        kind,
        HealthIssueKind::Level(
            CopiesDamaged { .. }
                | CopiesMissing { .. }
                | OlderDamaged { .. }
                | StoredInPart { .. }
                | Lost { .. }
                | AllLost
        )
    )
}

fn is_rollback(kind: &HealthIssueKind) -> bool {
    matches!(
        kind,
        HealthIssueKind::Rollback { .. }
            | HealthIssueKind::RollbackUnreadable { .. }
            | HealthIssueKind::RollbackUnreported {}
            | HealthIssueKind::Maintenance { .. }
    )
}

fn kit(kind: &HealthIssueKind) -> Option<&'static str> {
    match kind {
        HealthIssueKind::KitInHome { .. } => Some("on_device"),
        HealthIssueKind::KitUnproved {} => Some("unproved"),
        HealthIssueKind::KitOutdated {} => Some("outdated"),
        _ => None,
    }
}

pub async fn recovery(api: &Data<Api>) -> Result<RecoveryView, Problem> {
    let reports = api.reports().await?;
    let state = api.now();
    let all = health_issues::find(api.clone(), state.clone(), reports.clone()).await?.troubles;
    let such = |is: fn(&HealthIssueKind) -> bool| {
        all.iter().filter(|t| is(&t.kind)).map(|t| health_issues::view(api, t)).collect()
    };
    let makes_a_copy = |step: &StepView| ["rebuild", "upload", "stage"].contains(&step.kind.as_str());
    let mut targets: Vec<_> = state.targets.values().filter_map(|t| StartView::of(&state, t)).collect();
    targets.sort_by(|a, b| b.head.cmp(&a.head).then_with(|| a.name.cmp(&b.name)));
    Ok(RecoveryView {
        zone: state.zone.as_ref().map(|zone| zone.name.clone()).unwrap_or_default(),
        device: device_name(&state, api.node.id()),
        damage: such(is_damage),
        repairs: steps::of(api, &state, &reports).into_iter().filter(makes_a_copy).collect(),
        kit: all.iter().find_map(|t| kit(&t.kind)),
        targets,
        head_code: head_code(&state).map(|code| code.to_string()),
        all_read: all_read(&state).map(utc_time),
        last_checkpoint: state.complete().last().map(|c| c.seq),
        rollbacks: such(is_rollback),
    })
}
