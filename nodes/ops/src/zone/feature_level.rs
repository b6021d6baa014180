//! A zone stays at the previous feature level while one of its nodes runs the previous release.
//!
//! The level rises only after every node has reported that it supports the new one. Silence counts as "no", except from
//! this node and from those marked faulty. The level cannot be lowered again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use zoneward_actors::node::NodeReport;
use zoneward_base::message::Text;
use zoneward_model::commands::LEVEL;
use zoneward_model::records::{MemberState, State};
use zoneward_sectors::ids::NodeId;

use crate::errors::{Failure, as_conflict, table};
use crate::{OpContext, OpOutcome};

/// How often a node that has not reported its feature level is asked, and the pause in between.
const ASKS: usize = 5;
const PAUSE: Duration = Duration::from_millis(300);

/// Raises the zone now, if all nodes support that. Otherwise it warns which ones do not. Returns the zone's level.
pub fn raise(cx: &OpContext) -> Result<OpOutcome<u32>, Failure> {
    let state = cx.state();
    if state.feature_level() < LEVEL
        && let Some(advice) = obstacle_to(LEVEL, &state, cx.me(), || cx.reports().map(Arc::unwrap_or_clone))
    {
        let warning = t!("the zone upgrades to feature level {LEVEL} once all nodes run this release: {advice}");
        return Ok(OpOutcome::with_warnings(state.feature_level(), vec![warning]));
    }
    // A zone of one node already shows the new level, which only a write stores.
    if state.feature_level() < LEVEL
        || state.nodes.values().all(|n| n.id == cx.me() || n.standing == MemberState::Faulty)
    {
        cx.propose(state.upgrade(LEVEL))?;
    }
    Ok(OpOutcome::with_warnings(cx.state().feature_level(), Vec::new()))
}

/// Refuses a change that needs a higher feature level than the zone has.
pub(crate) fn require_level(state: &State, level: u32) -> Result<(), Failure> {
    if state.feature_level() >= level {
        return Ok(());
    }
    let failure = Failure::new(table::CHANGE_REFUSED, t!("this needs feature level {level}"));
    Err(as_conflict(failure)
        .help("the zone reaches that level once all nodes run this release. zoneward status lists those that do not"))
}

/// Why the zone cannot rise to a level, as advice. `ask` gets the last report of each node, or `None` without a daemon.
fn obstacle_to(
    needed: u32,
    state: &State,
    me: NodeId,
    ask: impl Fn() -> Option<BTreeMap<NodeId, NodeReport>>,
) -> Option<Text> {
    let mut levels = BTreeMap::new();
    for _ in 0..ASKS {
        let Some(reports) = ask() else {
            if behind(needed, state, me, &levels).is_some() {
                return Some(t!("start the daemon so that it can query them: zoneward up"));
            }
            return None;
        };
        levels.extend(reported_levels(state, &reports));
        let mut awaited = state.nodes.values().filter(|node| node.standing != MemberState::Faulty);
        if awaited.all(|node| levels.contains_key(&node.id)) {
            break;
        }
        std::thread::sleep(PAUSE);
    }
    behind(needed, state, me, &levels)
}

/// The names of the nodes that keep the zone at its level: they run an earlier release, or have not reported.
pub(crate) fn holding_back(state: &State, me: NodeId, reports: &BTreeMap<NodeId, NodeReport>) -> Vec<String> {
    let levels = reported_levels(state, reports);
    let others = state.nodes.values().filter(|node| node.id != me && node.standing != MemberState::Faulty);
    let behind = others.filter(|node| levels.get(&node.id).is_none_or(|level| *level < LEVEL));
    let mut names = Vec::from_iter(behind.map(|node| node.name.clone()));
    names.sort();
    names
}

fn reported_levels(state: &State, reports: &BTreeMap<NodeId, NodeReport>) -> BTreeMap<NodeId, u32> {
    reports.iter().filter_map(|(id, report)| Some((*id, report.current_level(state)?))).collect()
}

/// Advice on the nodes that are not known to support the level. Nobody waits for a faulty one.
fn behind(needed: u32, state: &State, me: NodeId, levels: &BTreeMap<NodeId, u32>) -> Option<Text> {
    let mut advice = Vec::new();
    for node in state.nodes.values().filter(|node| node.standing != MemberState::Faulty) {
        match levels.get(&node.id) {
            Some(level) if *level < needed => advice.push(t!("update zoneward on {}", node.name)),
            None if node.id != me => advice.push(t!("start {} once", node.name)),
            _ => {}
        }
    }
    advice.into_iter().reduce(|all, one| t!("{all}; {one}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_or_unheard_node_holds_the_level_unless_it_is_given_up() {
        let (mut state, n) = (State::default(), |i| NodeId([i; 16]));
        for (i, name) in [(1, "nas"), (2, "laptop"), (3, "desk")] {
            let node =
                serde_json::json!({"id": n(i), "name": name, "public_key": "", "certificate": "", "joined_ms": 0});
            state.nodes.insert(n(i), serde_json::from_value(node).unwrap());
        }
        assert_eq!(behind(2, &state, n(1), &[(n(2), 1)].into()).unwrap(), "update zoneward on laptop; start desk once");
        state.nodes.get_mut(&n(3)).unwrap().standing = MemberState::Faulty;
        assert_eq!(behind(2, &state, n(1), &[(n(2), 2)].into()), None);
        assert_eq!(behind(3, &state, n(1), &[(n(2), 2)].into()).unwrap(), "update zoneward on laptop");

        // The laptop has started again since its report, perhaps with an older release.
        state.nodes.remove(&n(1));
        let report = serde_json::json!({
            "node": n(2), "at_ms": 0, "version": "", "incarnation": 1, "started_ms": 0, "level": 3,
            "role": "follower", "term": 1, "applied": 1, "steps": [], "away": {},
        });
        let ask = || Some([(n(2), serde_json::from_value(report.clone()).unwrap())].into());
        for (incarnation, advice) in [(1, None), (2, Some("start laptop once"))] {
            state.nodes.get_mut(&n(2)).unwrap().incarnation = incarnation;
            assert_eq!(obstacle_to(3, &state, n(1), ask).as_ref().map(Text::english), advice);
        }
    }
}
