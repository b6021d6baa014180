//! A grace period must not end early because one clock is wrong. So it runs on [trusted
//! time](crate::retention::trusted_time), which this module advances.
//!
//! Each node reports the time that its steady clock saw, and the zone takes the highest figure that a majority has
//! reached. The zone's figure never falls. From feature level 5 a node is at most a day ahead of the zone, so that a
//! long wait for an absent node cannot be spent at once.

use crate::commands::apply::authority::{check_owner_approval, use_owner_approval};
use crate::commands::apply::retention::previous_policy;
use crate::commands::apply::{ApplyResult, Refusal, StateChange, StateRow};
use crate::commands::owner_approval::{OwnerAction, OwnerApproval};
use crate::records::NodeId;
use crate::retention::trusted_time::LEAD_MS_MAX;

/// Records how much time the sender saw pass in all, and advances the zone to the figure of the majority.
pub fn report(change: &mut StateChange<'_>, credit_ms: u64) -> ApplyResult {
    let known = change.state.nodes.get(&change.node).ok_or(Refusal::Unknown("the node"))?;
    if credit_ms <= known.credit_ms {
        return Err(Refusal::Range("the elapsed time"));
    }
    // Leads from before the zone's upgrade must not count either.
    limit_leads(change, LEAD_MS_MAX);
    if let Some(node) = change.state.nodes.get_mut(&change.node) {
        node.credit_ms = credit_ms;
        node.is_excused = false;
        change.rows.insert(StateRow::Node(change.node));
    }
    let mut reported_ms: Vec<u64> =
        change.state.nodes.values().filter(|n| n.counts_time()).map(|n| n.credit_ms).collect();
    reported_ms.sort_unstable_by(|a, b| b.cmp(a));
    let majority_ms = reported_ms.get(reported_ms.len() / 2).copied().unwrap_or(0);
    if let Some(zone) = &mut change.state.zone
        && zone.credit_ms < majority_ms
    {
        zone.credit_ms = majority_ms;
        change.rows.insert(StateRow::Zone);
        previous_policy::expire(change, majority_ms);
    }
    limit_leads(change, LEAD_MS_MAX);
    Ok(())
}

/// Caps each node's figure at `lead_ms` beyond the zone's.
fn limit_leads(change: &mut StateChange<'_>, lead_ms: u64) {
    let most_ms = change.state.credit_ms().saturating_add(lead_ms);
    for node in change.state.nodes.values_mut().filter(|node| node.credit_ms > most_ms) {
        node.credit_ms = most_ms;
        change.rows.insert(StateRow::Node(node.id));
    }
}

/// Stops waiting for a node until its next report. Time goes on from where it stood, so no grace period gets shorter.
pub fn excuse(change: &mut StateChange<'_>, node: NodeId, owner: &OwnerApproval) -> ApplyResult {
    let known = change.state.nodes.get(&node).ok_or(Refusal::Unknown("the node"))?;
    if !known.counts_time() {
        return Err(Refusal::State("the record"));
    }
    check_owner_approval(change, OwnerAction::Excuse { node }, owner)?;
    if let Some(record) = change.state.nodes.get_mut(&node) {
        record.is_excused = true;
        change.rows.insert(StateRow::Node(node));
    }
    limit_leads(change, 0);
    use_owner_approval(change, OwnerAction::Excuse { node }, Some(owner));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Command;
    use crate::commands::apply::{CommandOutcome, apply};
    use crate::health::safety_rating::DAY_MS;
    use crate::records::{CheckpointKind, Node, State};
    use crate::samples as s;

    const LAPTOP: NodeId = NodeId([72; 16]);
    const DESKTOP: NodeId = NodeId([73; 16]);

    fn zone(others: &[NodeId]) -> State {
        let mut state = s::state_after(&s::owned_story()[..s::begin().len()]);
        for &id in others {
            state.nodes.insert(id, Node { id, ..state.nodes[&s::node()].clone() });
        }
        state
    }

    fn say(state: &mut State, node: NodeId, command: &Command) -> CommandOutcome {
        apply(state, state.revision + 1, 1, node, command).0
    }

    /// Each of these nodes reports that so many days passed. Returns the zone's days.
    fn pass(state: &mut State, nodes: &[NodeId], days: u64) -> u64 {
        for node in nodes {
            let credit_ms = state.next_credit_ms(&state.nodes[node], days * DAY_MS);
            assert_eq!(say(state, *node, &Command::Credit { credit_ms }), CommandOutcome::Done);
        }
        state.credit_ms() / DAY_MS
    }

    #[test]
    fn only_the_owner_excuses_a_device_and_only_until_it_is_back() {
        let mut state = zone(&[LAPTOP]);
        s::all_done(&mut state, &s::backup(1, CheckpointKind::Full, 1, true));
        assert_eq!(state.credit_stop(), None);
        assert_eq!(pass(&mut state, &[s::node()], 90), 0);
        assert_eq!(state.credit_stop().unwrap().absent, [LAPTOP]);
        let [by_member, for_another, right] =
            [(s::key(2), LAPTOP), (s::owner(), DESKTOP), (s::owner(), LAPTOP)].map(|(key, node)| Command::Excuse {
                node: LAPTOP,
                owner: s::word(&state, &key, OwnerAction::Excuse { node }),
            });
        for wrong in [by_member, for_another] {
            assert_eq!(say(&mut state, s::node(), &wrong), CommandOutcome::Refused(Refusal::Signature));
        }
        assert_eq!(say(&mut state, s::node(), &right), CommandOutcome::Done);
        assert_eq!(state.credit_stop(), None);
        assert_eq!(pass(&mut state, &[s::node()], 5), 5, "the days of waiting end no grace");
        assert_eq!(pass(&mut state, &[LAPTOP, s::node()], 1), 5, "it counts again");
        assert_eq!(pass(&mut state, &[LAPTOP], 1), 6, "and has no lag");
        assert_eq!(say(&mut state, s::node(), &right), CommandOutcome::Refused(Refusal::Signature));
    }

    #[test]
    fn a_long_wait_cannot_be_spent_at_once() {
        let mut state = zone(&[LAPTOP]);
        pass(&mut state, &[s::node()], 90);
        assert_eq!(pass(&mut state, &[LAPTOP], 1000), 1);
    }

    #[test]
    fn catching_up_counts_no_day_twice_beside_a_wrong_clock() {
        let mut state = zone(&[LAPTOP, DESKTOP]);
        for day in 1..10 {
            pass(&mut state, &[DESKTOP], 1000);
            pass(&mut state, &[s::node()], 1);
            pass(&mut state, &[DESKTOP], 1000);
            assert_eq!(pass(&mut state, &[LAPTOP], 1), day);
        }
    }
}
