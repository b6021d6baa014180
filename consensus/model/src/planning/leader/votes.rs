//! Raft needs a quorum of the voters, and laptops sleep. If most voters sleep, the zone stops.
//!
//! So the leader moves the votes: it takes the largest odd set of voters in which a majority stays on. It moves votes
//! only while majorities of both the present and the wanted set answer, and never takes away its own vote. A change
//! needs a handover in the head, and their number is limited, so votes move only for a clear gain.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use zoneward_base::ids::NodeId;

use super::{LeaderAction, LeaderFacts, promotion};
use crate::limits::HANDOVERS_MAX;
use crate::membership::uptime::UptimeClass;
use crate::planted::{Bug, planted};
use crate::records::heads::{is_majority, speakers};
use crate::records::{MemberState, State};

/// Uptime moves votes only up to this number of handovers. The rest is for nodes that people add and remove.
const HANDOVERS_FOR_UPTIME_CLASSES: usize = HANDOVERS_MAX * 3 / 4;

#[derive(Clone, Debug, Default)]
pub struct UptimeClasses {
    /// The last report of each node that has reported. `None`: its release has no uptime classes.
    pub said: BTreeMap<NodeId, Option<UptimeClass>>,
    pub day: Duration,
}

/// A step that moves the votes to nodes that stay on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VoteMove {
    /// Replaces the voters in one change. The leader is among both.
    Votes { from: BTreeSet<NodeId>, to: BTreeSet<NodeId> },
    /// Asks this voter to lead.
    Lead(NodeId),
}

/// The next change of the voters, if any.
pub(super) fn next(state: &State, facts: &LeaderFacts) -> Option<LeaderAction> {
    if planted(Bug::SleepersPromoted)
        && let Some(id) = promotion(state, facts)
    {
        return Some(LeaderAction::Promote(id));
    }
    let voting = Voting { state, facts };
    if voting.goes_by_uptime_classes() {
        let step = voting.next_move();
        // An even number of votes is worse than one more, whoever gets it.
        if step.is_some() || !facts.voters.len().is_multiple_of(2) {
            return step.map(LeaderAction::Move);
        }
    }
    promotion(state, facts).map(LeaderAction::Promote)
}

/// The zone, as far as the choice of its voters goes.
struct Voting<'a> {
    state: &'a State,
    facts: &'a LeaderFacts,
}

impl Voting<'_> {
    fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.state.nodes.keys().copied()
    }

    fn votes(&self, id: NodeId) -> bool {
        self.facts.voters.contains(&id)
    }

    fn is(&self, id: NodeId, standing: MemberState) -> bool {
        self.state.nodes.get(&id).is_some_and(|n| n.standing == standing)
    }

    /// An offline node cannot report that it sleeps, so a long silence counts as that.
    fn habit(&self, id: NodeId) -> Option<UptimeClass> {
        let UptimeClasses { said, day } = &self.facts.uptime_classes;
        let said = said.get(&id).copied().flatten();
        let silence_max = if said == Some(UptimeClass::Steady) { *day } else { *day / 6 };
        if self.facts.silent_for(id) > silence_max { Some(UptimeClass::Sleeps) } else { said }
    }

    /// True if the quorum may rely on this node. A new witness was added for just that.
    fn stays_on(&self, id: NodeId) -> bool {
        if self.is(id, MemberState::Faulty) {
            return false;
        }
        match self.habit(id) {
            Some(UptimeClass::Steady) => true,
            Some(UptimeClass::Between) => self.votes(id),
            Some(UptimeClass::New) => self.is(id, MemberState::Witness),
            Some(UptimeClass::Sleeps) | None => false,
        }
    }

    /// The nodes that have a vote or could get one now.
    fn eligible(&self) -> impl Iterator<Item = NodeId> {
        self.nodes().filter(|id| self.votes(*id) || self.facts.is_ready(self.state, *id))
    }

    /// True if a working node stays on and another node may not.
    fn goes_by_uptime_classes(&self) -> bool {
        let said = &self.facts.uptime_classes.said;
        // A leader of the first release would give all votes back.
        let all_know_uptime_classes = !said.is_empty() && said.values().all(Option::is_some);
        if !all_know_uptime_classes {
            return false;
        }
        if let Some(head) = &self.state.head
            && head.handovers.len() >= HANDOVERS_FOR_UPTIME_CLASSES
        {
            return false;
        }
        // A leader that sleeps waits for the reports of the other voters.
        let leader_sleeps = self.habit(self.facts.me) == Some(UptimeClass::Sleeps);
        let is_awaited = |id: NodeId| leader_sleeps && self.votes(id) && self.habit(id).is_none();
        let is_steady_member = |id: NodeId| self.is(id, MemberState::Member) && (self.stays_on(id) || is_awaited(id));
        let may_sleep = |id: NodeId| !matches!(self.habit(id), Some(UptimeClass::Steady | UptimeClass::New));
        self.eligible().any(is_steady_member) && self.nodes().any(may_sleep)
    }

    /// The largest odd set of voters in which most stay on. Present voters go first.
    fn wanted(&self) -> BTreeSet<NodeId> {
        let mut all: Vec<NodeId> = self.eligible().collect();
        let staying_on = all.iter().filter(|id| self.stays_on(**id)).count();
        let majority = staying_on.min(all.len().div_ceil(2));
        all.sort_by_key(|id| (!self.stays_on(*id), !self.votes(*id), *id != self.facts.me));
        let mut rest = all.split_off(majority);
        rest.sort_by_key(|id| (*id != self.facts.me, self.is(*id, MemberState::Faulty), !self.votes(*id)));
        all.into_iter().chain(rest.into_iter().take(majority.saturating_sub(1))).collect()
    }

    fn next_move(&self) -> Option<VoteMove> {
        let from = self.facts.voters.clone();
        let to = self.wanted();
        let answering: BTreeSet<NodeId> = self.nodes().filter(|id| self.facts.keeps_up(*id)).collect();
        if !self.votes(self.facts.me) || !is_majority(&from, &answering) {
            return None;
        }
        if !self.facts.settled {
            // This only finishes the change that was interrupted.
            return Some(VoteMove::Votes { to: from.clone(), from });
        }
        if !self.is_gain(&from, &to) || !is_majority(&to, &answering) || !self.can_hand_over(&answering) {
            return None;
        }
        if to.contains(&self.facts.me) {
            return Some(VoteMove::Votes { from, to });
        }
        // A leader never takes its own vote. If it fell asleep halfway, it would have the newest log and no right to
        // stand, and nobody could be elected.
        let successor = *to.first()?;
        if self.votes(successor) && from.len() <= 3 {
            return Some(VoteMove::Lead(successor));
        }
        // Followers give no vote while they reach a leader. Among three, the successor needs only the leader's.
        let others = from.iter().copied().filter(|id| *id != successor && *id != self.facts.me);
        let third = others.max_by_key(|id| (self.habit(*id) == Some(UptimeClass::Sleeps), answering.contains(id)));
        Some(VoteMove::Votes { to: [self.facts.me, successor].into_iter().chain(third).collect(), from })
    }

    /// True if the new voters are more, or if they include a steady member while half of the old ones sleep.
    fn is_gain(&self, from: &BTreeSet<NodeId>, to: &BTreeSet<NodeId>) -> bool {
        if to.len() > from.len() {
            return true;
        }
        let sleepers = from.iter().filter(|id| self.habit(**id) == Some(UptimeClass::Sleeps)).count();
        let has_steady =
            to.iter().any(|id| self.is(*id, MemberState::Member) && self.habit(*id) == Some(UptimeClass::Steady));
        sleepers * 2 >= from.len() && has_steady
    }

    /// True if the head of new voters can be signed and published now, or if waiting would not help.
    fn can_hand_over(&self, answering: &BTreeSet<NodeId>) -> bool {
        if self.state.head.is_none() {
            return true;
        }
        let Some(signers) = speakers(self.state) else { return true };
        let unbroken: BTreeSet<NodeId> = self.nodes().filter(|id| !self.is(*id, MemberState::Faulty)).collect();
        if !is_majority(&signers, &unbroken) {
            return true;
        }
        let can_publish = |id: &NodeId| self.is(*id, MemberState::Member) && !self.state.reaches_none(*id);
        is_majority(&signers, answering) && answering.iter().any(can_publish)
    }
}

#[cfg(test)]
mod tests;
