//! The retention policy of the zone or of one source, and the checkpoints and versions that it would delete.

use std::time::Duration;

use actix_web::web::Data;
use zoneward_backup::retention::{Selection, expired, unkept};
use zoneward_base::message::Text;
use zoneward_model::commands::edit_conflicts::of_retention;
use zoneward_model::records::State;
use zoneward_model::retention::previous_policy::{WAIT_MS, is_shorter};
use zoneward_model::retention::retention_policy::{RetentionPolicy, SourceRetention};
use zoneward_ops::health::activity_log::devices_of;
use zoneward_ops::i18n::retention_holds::hold_text;
use zoneward_ops::retention::freed::freed_by;
use zoneward_ops::retention::history::source_name;
use zoneward_ops::retention::previous_policy::{left_s, rules_command, source_command};
use zoneward_ops::retention::records;
use zoneward_ops::text::units::show_path;
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::ids::{CheckpointId, Digest, SourceId};

use crate::api::changes::aside;
use crate::api::file_jobs::{FileJobLane, run_job};
use crate::api::queries::alarms::ransomware::shared_source;
use crate::api::queries::history::LossView;
use crate::api::share::SourceShare;
use crate::api::{Api, Problem};

#[derive(Clone, Debug, Default, PartialEq)]
pub struct RulesChoice {
    /// `None` keeps every backup.
    pub rules: Option<RetentionPolicy>,
    /// A source uses the zone's policy. It has no `rules` then.
    pub inherits: bool,
    pub auto_prune: bool,
}

impl RulesChoice {
    pub fn of_source(&self) -> SourceRetention {
        match &self.rules {
            Some(rules) => SourceRetention::Rules(rules.clone()),
            None if self.inherits => SourceRetention::Inherit,
            None => SourceRetention::KeepAll,
        }
    }
}

/// The version of a source's retention policy that a change is based on.
pub fn source_digest(state: &State, source: SourceId) -> Digest {
    sha256(&[serde_json::json!([source, state.policy.retention_of(source)]).to_string().as_bytes()])
}

#[derive(Debug, Default)]
pub struct RetentionOverview {
    /// The id and name of the source whose policy this is. `None` for the zone's.
    pub source: Option<(String, String)>,
    /// The ids and names of the sources that have their own policy.
    pub exempt: Vec<(String, String)>,
    pub set: RulesChoice,
    /// The choice that the rest is about.
    pub tried: RulesChoice,
    pub grace_s: u32,
    /// How long the former policy still applies, unless the owner confirms this one.
    pub former_s: u64,
    /// The command that sets the tried policy.
    pub command: Text,
    pub staying: u64,
    pub selection: Selection,
    pub loses: Vec<LossView>,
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

/// The effect of a choice, or of the present policy, for the zone or for one source. It changes nothing.
pub async fn rules(
    api: &Data<Api>,
    source: Option<&str>,
    tried: Option<RulesChoice>,
) -> Result<RetentionOverview, Problem> {
    let state = api.now();
    let source = source.map(|id| shared_source(&state, &SourceShare::All, id)).transpose()?.map(|source| source.id);
    aside(move || {
        let policy = &state.policy;
        let (rules, inherits) = match source.map(|source| policy.retention_of(source)) {
            None => (policy.retention.clone(), false),
            Some(SourceRetention::Inherit) => (None, true),
            Some(own) => (policy.rules_with(own).cloned(), false),
        };
        let set = RulesChoice { rules, inherits, auto_prune: policy.auto_prune };
        let tried = tried.unwrap_or_else(|| set.clone());
        let mut then = State::clone(&state);
        let (former_s, command) = match source {
            Some(source) => try_for_source(&mut then, source, tried.of_source()),
            None => try_for_zone(&mut then, &tried),
        };
        let selection = expired(&then);
        let going = records(&then, &selection.checkpoints).map(|c| ExpiringCheckpoint {
            id: c.id,
            sources: c.reads().filter_map(|id| then.source_ever(id)).map(|s| show_path(&s.path)).collect(),
            started_ms: c.date_ms(),
            devices: devices_of(&then, c.reads().filter_map(|id| then.source_ever(id))),
        });
        let kept = then.complete().iter().filter(|c| c.forgotten.is_none()).count();
        let named = |id: &SourceId| (id.to_string(), source_name(&state, *id));
        RetentionOverview {
            source: source.as_ref().map(named),
            exempt: policy.source_retention.keys().map(named).collect(),
            staying: kept.saturating_sub(selection.checkpoints.len()) as u64,
            former_s,
            command,
            going: going.collect(),
            loses: LossView::all(&then, &selection),
            waiting: unkept(&then).waits.map(|(count, hold)| (count as u64, hold_text(&then, &hold))),
            grace_s: policy.grace_s,
            seen: source.map_or_else(|| of_retention(policy), |source| source_digest(&state, source)).to_string(),
            freed: None,
            selection,
            set,
            tried,
        }
    })
    .await
}

/// Applies a choice as if the owner had signed it. Returns how long it would wait without that, and its command.
fn try_for_zone(state: &mut State, tried: &RulesChoice) -> (u64, Text) {
    let rules = tried.rules.as_ref();
    let mut former = std::mem::take(&mut state.policy.former.rules);
    former.retain(|former| is_shorter(rules, former.value.as_ref()));
    let former_s = match is_shorter(rules, state.policy.retention.as_ref()) {
        true => WAIT_MS / 1000,
        false => former.last().map_or(0, |last| left_s(state, last.until_ms)),
    };
    state.policy.retention = tried.rules.clone();
    state.policy.auto_prune = tried.auto_prune;
    (former_s, rules_command(rules))
}

/// Like [`try_for_zone`], for one source.
fn try_for_source(state: &mut State, source: SourceId, tried: SourceRetention) -> (u64, Text) {
    let mut former = state.policy.former.sources.remove(&source).unwrap_or_default();
    former.retain(|former| state.policy.keeps_less(&tried, &former.value));
    let former_s = match state.policy.keeps_less(&tried, state.policy.retention_of(source)) {
        true => WAIT_MS / 1000,
        false => former.last().map_or(0, |last| left_s(state, last.until_ms)),
    };
    let command = source_command(state, source, &tried);
    state.policy.source_retention.insert(source, tried);
    (former_s, command)
}

/// Adds the space that a choice frees. A witness has no catalogs to compute that.
pub async fn with_freed(
    api: &Data<Api>,
    view: RetentionOverview,
    timeout: Duration,
) -> Result<RetentionOverview, Problem> {
    if view.selection.is_empty() {
        return Ok(view);
    }
    if api.node.parts.is_none() {
        return Ok(RetentionOverview { freed: Some(FreedSpace { bytes: 0, may_be_more: true }), ..view });
    }
    let lane = (FileJobLane::Size, timeout);
    let found = run_job((api, &SourceShare::All), lane, Vec::new(), view.selection.clone(), |zone, _, selection| {
        let (space, unknown) = freed_by(zone, &selection);
        Ok(FreedSpace { bytes: space.freed, may_be_more: unknown.is_some() })
    });
    Ok(RetentionOverview { freed: found.await?.ok(), ..view })
}
