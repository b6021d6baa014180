//! Records problems in the state, and tracks each from detection to resolution. Pure.

use std::collections::BTreeSet;

use zoneward_model::health::safety_rating::RatingCause;
use zoneward_model::records::State;
use zoneward_sectors::ids::NodeId;

use super::clock::{AlertClock, HOUR_MS, MINUTE_MS};
use super::{changes, sentences};
use crate::health::issues::{HealthIssue, HealthIssueKind, Severity, device_name};
use crate::notifications::channels::delivery_state::{
    AlertOccurrence, CaseRepeat, CaseStage, CaseSummary, CaseText, DeliveryState,
};

/// The key of the only problem that a node without a quorum reports.
pub const NO_MAJORITY: &str = "no-majority";
/// A warning waits this long for others.
const GATHER_MS: u64 = 10 * MINUTE_MS;
/// A problem is resolved once it has stayed away for so long.
const WELL_MS: u64 = HOUR_MS;
/// Cases that are tracked at once; the list has the worst first. The state remembers more closed ones than this, so all
/// can end together and none is forgotten before the other nodes know.
const OPEN_MAX: usize = 100;

/// The zone as one node sees it in one round.
pub struct RoundView<'a> {
    pub state: &'a State,
    pub troubles: &'a [HealthIssue],
    pub me: NodeId,
    pub heard: &'a [NodeId],
    /// The nodes that can send now, this one included.
    pub ready: Vec<NodeId>,
}

impl RoundView<'_> {
    /// Without a quorum this node may be the one that is offline, and then all else that it sees is wrong.
    pub fn is_cut_off(&self) -> bool {
        self.troubles.iter().any(|t| t.key == NO_MAJORITY)
    }

    /// The nodes that can send, the oldest first.
    pub fn in_order(&self) -> Vec<NodeId> {
        let mut all = self.ready.clone();
        all.sort_by_key(|id| (self.state.nodes.get(id).map(|n| n.joined_ms), *id));
        all
    }

    /// Whether this node decides about a case. Nodes see the zone a little differently, so only one does.
    fn judges(&self, key: &str, owner: Option<NodeId>) -> bool {
        let is_first = self.in_order().first() == Some(&self.me);
        match owner.filter(|id| zoneward_model::membership::secrets::keepers(self.state).contains(id) || *id == self.me)
        {
            _ if self.is_cut_off() => is_first && key == NO_MAJORITY,
            Some(id) => id == self.me,
            None => is_first,
        }
    }

    /// Whether a problem is only the consequence of another.
    fn follows(&self, t: &HealthIssue) -> bool {
        let is_away =
            |t: &HealthIssue| matches!(t.kind, HealthIssueKind::Level(RatingCause::TargetAway { all: true, .. }));
        let stalls = matches!(t.kind, HealthIssueKind::ActorWaits { .. } | HealthIssueKind::ChoreFails { .. });
        t.because.is_some() || (stalls && self.troubles.iter().any(is_away))
    }

    /// Whether a problem is left out only because another one explains it.
    fn explains(&self, key: &str) -> bool {
        self.troubles.iter().any(|t| t.key == key && self.follows(t))
    }

    /// Whether a problem may be missing from the list only because its node is off.
    fn cannot_see(&self, case: &AlertOccurrence) -> bool {
        let is_off = |name: &str| self.state.nodes.values().any(|n| n.name == name && !self.heard.contains(&n.id));
        matches!(case.line.kind.as_str(), "backup-late" | "backlog" | "moments-stopped" | "moments-unsent")
            && case.line.device.as_deref().is_some_and(is_off)
    }
}

pub fn judge(book: &mut DeliveryState, view: &RoundView<'_>, clock: &AlertClock) {
    let me = device_name(view.state, view.me);
    let now_ms = clock.now_ms;
    let mut present = BTreeSet::new();
    for t in view.troubles.iter().filter(|t| !view.follows(t)) {
        let owner = t.kind.is_local().then_some(view.me);
        let sleeps = |name: &str| {
            view.state.nodes.values().any(|n| n.name == name && book.sleepers.get(&n.id.to_string()) == Some(&true))
        };
        let Some((wait_ms, repeat)) = t.pace(&me, sleeps) else { continue };
        if !view.judges(&t.key, owner) {
            continue;
        }
        if present.len() < OPEN_MAX && present.insert(t.key.as_str()) {
            let case = seen(book.cases.get(&t.key), t, owner, (wait_ms, repeat), clock);
            book.cases.put(&t.key, case, now_ms);
        }
    }
    if view.in_order().first() == Some(&view.me) {
        changes::enter_claims(book, view.state, view.me, now_ms);
    }
    changes::close(book, view.me, now_ms);
    let of_issues = book.cases.iter().filter(|(key, _)| !changes::is_change(key));
    let absent = of_issues.filter(|(key, case)| !present.contains(key) && view.judges(key, case.owner));
    let ended = |(key, case): (&str, &AlertOccurrence)| {
        let stage = match case.stage {
            CaseStage::Waiting | CaseStage::Gathering(_) | CaseStage::Open if view.explains(key) => case.stage,
            CaseStage::Waiting => CaseStage::Over(now_ms),
            CaseStage::Gathering(_) | CaseStage::Open if view.cannot_see(case) => case.stage,
            CaseStage::Gathering(_) | CaseStage::Open if clock.passed(now_ms, WELL_MS) => CaseStage::Over(now_ms),
            CaseStage::Gathering(_) | CaseStage::Open => CaseStage::Well(now_ms),
            CaseStage::Well(ms) if clock.passed(ms, WELL_MS) => CaseStage::Over(ms),
            stays => stays,
        };
        (key.to_owned(), AlertOccurrence { stage, ..case.clone() })
    };
    for (key, case) in absent.map(ended).collect::<Vec<_>>() {
        book.cases.put(&key, case, now_ms);
    }
}

/// The case of a problem that is there now.
fn seen(
    old: Option<&AlertOccurrence>,
    t: &HealthIssue,
    owner: Option<NodeId>,
    pace: (u64, CaseRepeat),
    clock: &AlertClock,
) -> AlertOccurrence {
    let (wait_ms, repeat) = pace;
    let now_ms = clock.now_ms;
    let old = old.filter(|case| !matches!(case.stage, CaseStage::Over(_)));
    let opened_ms = old.map_or(now_ms, |case| case.opened_ms.min(now_ms));
    let since_ms = old.map_or(t.since_ms.unwrap_or(now_ms), |case| case.since_ms).min(now_ms);
    // A node is silent since its last report, even if nobody checked meanwhile.
    let from_ms =
        if matches!(t.kind, HealthIssueKind::Level(RatingCause::NodeDown { .. })) { since_ms } else { opened_ms };
    let gather_ms = if t.severity == Severity::Error { 0 } else { GATHER_MS };
    let gathering = |ms| if clock.passed(ms, gather_ms) { CaseStage::Open } else { CaseStage::Gathering(ms) };
    let stage = match old.map(|case| case.stage) {
        Some(CaseStage::Open | CaseStage::Well(_)) => CaseStage::Open,
        Some(CaseStage::Gathering(ms)) => gathering(ms),
        _ if clock.passed(from_ms, wait_ms) => gathering(now_ms),
        _ => CaseStage::Waiting,
    };
    let line = line(t);
    match old {
        // Ages in a sentence change all the time. That is not worth a write in each round.
        Some(old)
            if (old.stage, &old.line.severity) == (stage, &line.severity) && !clock.passed(old.worded_ms, HOUR_MS) =>
        {
            old.clone()
        }
        _ => AlertOccurrence { opened_ms, since_ms, owner, stage, repeat, line, worded_ms: now_ms },
    }
}

pub(super) fn line(t: &HealthIssue) -> CaseSummary {
    let (what, advice) = crate::health::issues::sentences::parts(&t.without_details(sentences::DETAILS));
    let commands = match t.kind {
        // Their commands would reveal the path of the kit or a socket.
        HealthIssueKind::KitInHome { .. }
        | HealthIssueKind::DatabaseInFolder { .. }
        | HealthIssueKind::MountUnsaved { .. } => vec![t!("zoneward status")],
        // The flood may still go on, so its command would name too few backups.
        HealthIssueKind::BackupsPushedOut { .. } => vec![t!("zoneward status")],
        _ => t.commands(),
    };
    let text = CaseText { what, advice, commands };
    CaseSummary::new(t.kind.name(), t.severity.name(), serde_json::json!(t.subject), t.device.clone(), text)
}
