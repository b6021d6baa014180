//! The retention policy, and the checkpoints that it would delete.

use std::time::Duration;

use actix_web::web::Data;
use zoneward_backup::retention::{due, unkept};
use zoneward_base::message::Text;
use zoneward_model::commands::edit_conflicts::of_retention;
use zoneward_model::records::State;
use zoneward_model::retention::previous_policy::{WAIT_MS, is_shorter};
use zoneward_model::retention::retention_policy::RetentionPolicy;
use zoneward_ops::health::activity_log::devices_of;
use zoneward_ops::i18n::retention_holds::hold_text;
use zoneward_ops::retention::freed::freed_by;
use zoneward_ops::retention::previous_policy::left_s;
use zoneward_ops::retention::records;
use zoneward_ops::text::units::show_path;
use zoneward_sectors::ids::CheckpointId;

use crate::api::changes::aside;
use crate::api::file_jobs::{FileJobLane, run_job};
use crate::api::share::SourceShare;
use crate::api::{Api, Problem};

#[derive(Clone, Debug, Default, PartialEq)]
pub struct RulesChoice {
    /// `None` keeps every backup.
    pub rules: Option<RetentionPolicy>,
    pub auto_prune: bool,
}

#[derive(Debug, Default)]
pub struct RetentionOverview {
    pub set: RulesChoice,
    /// The choice that the rest is about.
    pub tried: RulesChoice,
    pub grace_s: u32,
    /// How long the former policy still applies, unless the owner confirms this one.
    pub former_s: u64,
    pub staying: u64,
    /// The newest first.
    pub going: Vec<ExpiringCheckpoint>,
    /// How many of them wait for the owner, and why.
    pub waiting: Option<(u64, Text)>,
    /// `None` if nothing goes, and while the catalogs are read.
    pub freed: Option<FreedSpace>,
    pub seen: String,
}

#[derive(Debug)]
pub struct ExpiringCheckpoint {
    pub id: CheckpointId,
    pub started_ms: u64,
    pub devices: Vec<String>,
    /// The sources that it has read.
    pub sources: Vec<String>,
}

/// The space that a prune frees on all targets together.
#[derive(Clone, Copy, Debug)]
pub struct FreedSpace {
    pub bytes: u64,
    pub may_be_more: bool,
}

/// The effect of a choice, or of the zone's own. It changes nothing.
pub async fn rules(api: &Data<Api>, tried: Option<RulesChoice>) -> Result<RetentionOverview, Problem> {
    let state = api.now();
    aside(move || {
        let set = RulesChoice { rules: state.policy.retention.clone(), auto_prune: state.policy.auto_prune };
        let tried = tried.unwrap_or_else(|| set.clone());
        let mut then = State::clone(&state);
        then.policy.retention = tried.rules.clone();
        then.policy.auto_prune = tried.auto_prune;
        let mut former = std::mem::take(&mut then.policy.former.rules);
        former.retain(|former| is_shorter(tried.rules.as_ref(), former.value.as_ref()));
        let former_s = match is_shorter(tried.rules.as_ref(), set.rules.as_ref()) {
            true => WAIT_MS / 1000,
            false => former.last().map_or(0, |last| left_s(&state, last.until_ms)),
        };
        let ids = due(&then);
        let going = records(&then, &ids).map(|c| ExpiringCheckpoint {
            id: c.id,
            sources: c.reads().filter_map(|id| then.source_ever(id)).map(|s| show_path(&s.path)).collect(),
            started_ms: c.date_ms(),
            devices: devices_of(&then, c.reads().filter_map(|id| then.source_ever(id))),
        });
        let kept = then.complete().iter().filter(|c| c.forgotten.is_none()).count();
        RetentionOverview {
            staying: kept.saturating_sub(ids.len()) as u64,
            former_s,
            going: going.collect(),
            waiting: unkept(&then).waits.map(|(count, hold)| (count as u64, hold_text(&then, &hold))),
            grace_s: state.policy.grace_s,
            seen: of_retention(&state.policy).to_string(),
            freed: None,
            set,
            tried,
        }
    })
    .await
}

/// Adds the space that a choice frees. A witness has no catalogs to compute that.
pub async fn with_freed(
    api: &Data<Api>,
    view: RetentionOverview,
    timeout: Duration,
) -> Result<RetentionOverview, Problem> {
    let ids = Vec::from_iter(view.going.iter().map(|going| going.id));
    if ids.is_empty() || api.node.parts.is_none() {
        return Ok(RetentionOverview {
            freed: (!ids.is_empty()).then_some(FreedSpace { bytes: 0, may_be_more: true }),
            ..view
        });
    }
    let found = run_job((api, &SourceShare::All), (FileJobLane::Size, timeout), Vec::new(), ids, |zone, _, ids| {
        let (space, unknown) =
            freed_by(zone, &zoneward_ops::retention::Selection { checkpoints: ids, versions: Vec::new() });
        Ok(FreedSpace { bytes: space.freed, may_be_more: unknown.is_some() })
    });
    Ok(RetentionOverview { freed: found.await?.ok(), ..view })
}
