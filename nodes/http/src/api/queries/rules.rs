//! The rules for old backups, and the backups that they would let go.

use actix_web::web::Data;
use zoneward_backup::retention::{due, unkept};
use zoneward_consensus::edit_check::of_retention;
use zoneward_consensus::model::State;
use zoneward_consensus::retention_rules::Rules;
use zoneward_ops::activity_log::devices_of;
use zoneward_ops::retention::records;
use zoneward_ops::words::holds::hold_text;

use crate::api::changes::aside;
use crate::api::{Api, Problem};

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Choice {
    /// `None` keeps every backup.
    pub rules: Option<Rules>,
    pub auto_prune: bool,
}

#[derive(Debug, Default)]
pub struct RulesView {
    pub set: Choice,
    /// The choice that the rest is about.
    pub tried: Choice,
    pub grace_s: u32,
    pub staying: u64,
    /// The newest first.
    pub going: Vec<Going>,
    /// How many of them wait for the owner, and why.
    pub waiting: Option<(u64, String)>,
    pub seen: String,
}

#[derive(Debug)]
pub struct Going {
    pub id: String,
    pub started_ms: u64,
    pub devices: Vec<String>,
}

/// The effect of a choice, or of the zone's own. It changes nothing.
pub async fn rules(api: &Data<Api>, tried: Option<Choice>) -> Result<RulesView, Problem> {
    let state = api.now();
    aside(move || {
        let set = Choice { rules: state.policy.retention.clone(), auto_prune: state.policy.auto_prune };
        let (tried, mut then) = (tried.unwrap_or_else(|| set.clone()), State::clone(&state));
        (then.policy.retention, then.policy.auto_prune) = (tried.rules.clone(), tried.auto_prune);
        let ids = due(&then);
        let going = records(&then, &ids).map(|c| Going {
            id: c.id.to_string(),
            started_ms: c.date_ms(),
            devices: devices_of(&then, c.reads().filter_map(|id| then.source_ever(id))),
        });
        let kept = then.complete().iter().filter(|c| c.forgotten.is_none()).count();
        RulesView {
            staying: kept.saturating_sub(ids.len()) as u64,
            going: going.collect(),
            waiting: unkept(&then).waits.map(|(count, hold)| (count as u64, hold_text(&then, &hold))),
            grace_s: state.policy.grace_s,
            seen: of_retention(&state.policy).to_string(),
            set,
            tried,
        }
    })
    .await
}
