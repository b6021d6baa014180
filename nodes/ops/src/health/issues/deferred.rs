//! Work that waits for the end of a pause, for an unmetered connection, or for mains power.

use std::collections::BTreeMap;

use zoneward_actors::node::NodeReport;
use zoneward_model::health::safety_rating::{DAY_MS, SILENT_MS};
use zoneward_model::planning::gate::HoldReason;
use zoneward_model::records::State;
use zoneward_sectors::ids::NodeId;

use super::{HealthIssue, HealthIssueKind, Severity, Subject, device_name};

impl HealthIssue {
    /// Such a problem is shown also while nobody has to act.
    pub fn is_hold(&self) -> bool {
        matches!(self.kind, HealthIssueKind::TransfersPaused { .. } | HealthIssueKind::WorkHeld { .. })
    }
}

pub fn holds(state: &State, reports: &BTreeMap<NodeId, NodeReport>, me: NodeId, now_ms: u64) -> Vec<HealthIssue> {
    let mut all = Vec::from_iter(of_pause(state, reports.get(&me), now_ms));
    for report in reports.values().filter(|r| now_ms.saturating_sub(r.at_ms) < SILENT_MS) {
        let Some(held) = report.held.as_ref().filter(|held| held.why != HoldReason::Pause) else { continue };
        let kind = HealthIssueKind::WorkHeld {
            metered: held.why == HoldReason::Metered,
            checkpoints: held.checkpoints.iter().filter_map(|id| Some(state.checkpoints.get(id)?.seq)).collect(),
            targets: held.targets.iter().filter_map(|id| Some(state.targets.get(id)?.name.clone())).collect(),
        };
        all.push(HealthIssue::new(kind, Subject::Device(device_name(state, report.node))).on(None));
    }
    all
}

/// Consecutive pauses that last over a day are a warning, and so trigger a notification.
fn of_pause(state: &State, own: Option<&NodeReport>, now_ms: u64) -> Option<HealthIssue> {
    let pause = state.policy.pause?;
    // The daemon knows more clocks than this one.
    let holds = match own {
        Some(own) if own.applied >= pause.revision => own.machine_load.is_paused,
        _ => crate::zone::pause::until_ms(state, now_ms).is_some(),
    };
    if !holds {
        return None;
    }
    let issue = HealthIssue::new(HealthIssueKind::TransfersPaused { until_ms: pause.until_ms() }, Subject::Zone);
    let is_long = pause.until_ms().saturating_sub(pause.since_ms) > DAY_MS;
    Some(issue.since(pause.since_ms).rated_if(is_long, Severity::Warning))
}

#[cfg(test)]
mod tests {
    use zoneward_model::planning::pause::ZonePause;

    use super::super::fixtures::House;
    use super::*;

    #[test]
    fn a_pause_is_named_until_its_end_and_warns_if_it_is_renewed_beyond_a_day() {
        for (since_ms, now_ms, severity) in
            [(DAY_MS, DAY_MS, Some(Severity::Info)), (0, DAY_MS, Some(Severity::Warning)), (0, 2 * DAY_MS, None)]
        {
            let mut house = House::new();
            house.state.policy.pause =
                Some(ZonePause { revision: u64::MAX, from_ms: DAY_MS, seconds: 86_400, since_ms });
            assert_eq!(house.at(now_ms).into_iter().find(HealthIssue::is_hold).map(|t| t.severity), severity);
        }
    }
}
