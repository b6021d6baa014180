//! The reasons why a backup is waiting. They follow from the state and the nodes' reports, so a restart loses none.

use std::sync::Arc;

use serde::Serialize;
use utoipa::ToSchema;
use zoneward_actors::roles::scheduler::backup_queue::fit_of;
use zoneward_base::message::Text;
use zoneward_model::planning::backup_queue::{OFF_MS, WaitReason, hindrance};
use zoneward_model::planning::gate::HoldReason;
use zoneward_model::planning::plan::Work;
use zoneward_model::records::{Checkpoint, CheckpointState, Source, State, TargetRecord, TaskState};
use zoneward_ops::text::units::utc_time;
use zoneward_sectors::ids::{NodeId, SourceId};

use super::views::is_up;
use super::{Api, NodeReports, Problem};

/// One reason why a backup is waiting.
#[derive(Clone, Debug, Default, PartialEq, Serialize, ToSchema)]
#[schema(as = Wait)]
pub struct WaitView {
    /// `target`, `device`, `majority`, `retry` after a failure, its `turn`, or `held` by a pause, a metered connection
    /// or a battery.
    pub reason: &'static str,
    /// The id of the target or node.
    pub id: Option<String>,
    /// The reason in words.
    #[schema(value_type = String)]
    pub why: Text,
    /// The name of a target that does not answer.
    pub target_name: Option<String>,
    /// Since when that target has not answered, as far as the node has seen since its start.
    #[schema(format = DateTime)]
    pub since: Option<String>,
    /// When that target, or the work that failed, is tried again.
    #[schema(format = DateTime)]
    pub next_try: Option<String>,
    /// The targets before it in the list explain it.
    #[serde(skip)]
    pub is_explained: bool,
}

/// The reasons of one checkpoint. Other nodes are asked only if something of it is left to do.
pub async fn of(api: &Arc<Api>, state: &State, c: &Checkpoint) -> Result<Vec<WaitView>, Problem> {
    let unread = unread(state, c);
    if unread.is_empty() && !matches!(c.state, CheckpointState::Running | CheckpointState::Stored) {
        return Ok(Vec::new());
    }
    let mut waits = Waits { api, state, reports: api.reports().await?, found: Vec::new() };
    if !api.node.cluster.takes_part() {
        waits.add("majority", None, &t!("this node cannot reach a quorum (a majority of the voting nodes)"));
    }
    waits.held(c);
    for source in unread {
        waits.source(c, source);
    }
    if c.state == CheckpointState::Stored {
        for t in state.usable_targets().filter(|t| t.reached_by.is_empty()) {
            waits.target(t, api.node.id());
        }
        waits.retry("publisher");
    }
    Ok(waits.found)
}

/// The sources that a checkpoint has yet to read, and those that it deferred and no later one has taken over.
fn unread<'s>(state: &'s State, c: &Checkpoint) -> Vec<&'s Source> {
    let names = |later: &Checkpoint, id: SourceId| {
        later.refused.iter().any(|r| r.source == id)
            || later.tasks.iter().any(|t| t.source == id && t.state != TaskState::Carried)
    };
    let is_open = |id: &SourceId| !state.checkpoints.values().any(|later| later.seq > c.seq && names(later, *id));
    let put_off = c.refused.iter().filter(|r| r.was_away()).map(|r| r.source).filter(is_open);
    let reads = c.state == CheckpointState::Running && c.rewrite.is_none();
    let running = c.tasks.iter().filter(|t| reads && t.state == TaskState::Running).map(|t| t.source);
    running.chain(put_off).filter_map(|id| state.sources.get(&id)).collect()
}

struct Waits<'a> {
    api: &'a Api,
    state: &'a State,
    reports: NodeReports,
    found: Vec<WaitView>,
}

impl Waits<'_> {
    fn add(&mut self, reason: &'static str, id: Option<String>, why: &Text) {
        self.add_to(WaitView::default(), reason, id, why);
    }

    /// `details` are those of the first node that gives this reason.
    fn add_to(&mut self, details: WaitView, reason: &'static str, id: Option<String>, why: &Text) {
        let wait = WaitView { reason, id, why: self.api.outside(why), ..details };
        if !self.found.iter().any(|w| (w.reason, &w.id, &w.why) == (wait.reason, &wait.id, &wait.why)) {
            self.found.push(wait);
        }
    }

    fn held(&mut self, c: &Checkpoint) {
        let reports = self.reports.clone();
        for report in reports.values().filter(|r| is_up(&reports, r.node)) {
            if let Some(held) = report.held.as_ref().filter(|held| held.checkpoints.contains(&c.id)) {
                let why = zoneward_ops::zone::pause::hold_text(held.why, &self.state.label(report.node));
                let device = (held.why != HoldReason::Pause).then(|| report.node.to_string());
                self.add("held", device, &why);
            }
        }
    }

    fn source(&mut self, c: &Checkpoint, source: &Source) {
        let state = self.state;
        let pack = Work::Pack { checkpoint: c.id, source: source.id };
        let hindered = hindrance(state, source, &|id| fit_of(state, &self.reports, id, OFF_MS));
        if let Some((node, how)) = hindered {
            if how == WaitReason::NoTarget
                && let Some(node) = node
            {
                for t in state.targets.values() {
                    self.target(t, node);
                }
            }
            let name = node.and_then(|id| state.device_name(id)).unwrap_or_default();
            let details = WaitView {
                is_explained: how == WaitReason::NoTarget && !state.targets.is_empty(),
                ..WaitView::default()
            };
            return self.add_to(details, "device", node.map(|id| id.to_string()), &how.text(name));
        }
        if state.leases.values().any(|l| l.work.contains(&pack) && is_up(&self.reports, l.node)) {
            return;
        }
        if let Some(task) = c.tasks.iter().find(|t| t.source == source.id && !t.passed.is_empty()) {
            for node in state.readers(source).filter(|n| !task.passed.contains_key(n)) {
                let why = t!("another node cannot read a source, so {} must read it", state.label(node));
                self.add("device", Some(node.to_string()), &why);
            }
        } else if !(source.is_on(self.api.node.id()) && self.retry("packer")) {
            self.add("turn", None, &t!("a node has not started reading its sources yet"));
        }
    }

    /// Adds a target that `node` cannot use.
    fn target(&mut self, target: &TargetRecord, node: NodeId) {
        let name = &target.name;
        let report = self.reports.get(&node);
        let why = match report.and_then(|r| r.away.get(&target.id)) {
            _ if target.paused => t!("target {name} is paused"),
            _ if target.leaving => t!("target {name} is being evacuated"),
            Some(why) => t!("target {name} cannot be reached: {why}"),
            None => t!("target {name} cannot be reached"),
        };
        let tried = if target.paused || target.leaving { None } else { report };
        let details = tried.and_then(|r| Some((r.at_ms, r.tries.get(&target.id)?))).map(|(at_ms, tries)| WaitView {
            target_name: Some(name.clone()),
            since: Some(utc_time(at_ms.saturating_sub(tries.away_for_ms))),
            next_try: Some(utc_time(at_ms.saturating_add(tries.next_in_ms))),
            ..WaitView::default()
        });
        self.add_to(details.unwrap_or_default(), "target", Some(target.id.to_string()), &why);
    }

    /// Adds the failure after which an actor of this node backs off. `false`: it does not.
    fn retry(&mut self, actor: &str) -> bool {
        let health = self.api.node.actors.all().remove(actor).filter(|h| h.state == "waiting");
        let Some((why, next_try_ms)) = health.and_then(|h| Some((h.last_error?, h.next_try_ms))) else { return false };
        let details = WaitView { next_try: next_try_ms.map(utc_time), ..WaitView::default() };
        self.add_to(details, "retry", Some(self.api.node.id().to_string()), &why);
        true
    }
}
