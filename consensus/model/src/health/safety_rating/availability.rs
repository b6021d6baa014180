//! Data may be safe and yet unreachable: the zone has no quorum, no node takes work, or a needed target does not
//! respond.
//!
//! Availability says whether the zone can decide, make backups and restore them now, and whether it would continue if a
//! node failed. Nodes, targets, sources and stored content are checked in turn, and the worst finding gives the rating.
//! Timeouts are measured by the asking node's own clock.

use std::collections::BTreeSet;

use zoneward_base::ids::{NodeId, SectorId, TargetId};

use super::content::ZoneContent;
use super::{
    Level, Observations, RatingCause, RatingFinding, SILENT_MS, TargetAnswer, about, by_weight, first_node_name,
    is_gone, node_name, target_name, worst,
};
use crate::records::{MemberState, Source, State};

pub fn level<'a>(state: &'a State, seen: &'a Observations, content: &'a ZoneContent<'a>, now_ms: u64) -> Level {
    let now = AvailabilityView { state, seen, content, alive: alive(state, seen, now_ms), now_ms };
    let mut found = now.of_nodes();
    found.extend(now.of_targets());
    found.extend(now.of_sources());
    found.extend(now.of_content(&found));
    if let Some(cause) = content.missing(state) {
        found.push(RatingFinding { number: 2, cause });
    }
    if found.iter().all(|finding| finding.number < 3)
        && let Some(finding) = now.only_way()
    {
        found.push(finding);
    }
    worst(found, RatingCause::AllWorks)
}

/// Nodes that respond and are not marked as broken. Without a daemon, only this node.
fn alive(state: &State, seen: &Observations, now_ms: u64) -> BTreeSet<NodeId> {
    let heard = seen.cluster.as_ref().into_iter().flat_map(|c| &c.heard_ms);
    let fresh = heard.filter(|(_, at)| now_ms.saturating_sub(**at) < SILENT_MS).map(|(n, _)| *n);
    let broken = |n: &NodeId| state.nodes.get(n).is_some_and(|n| n.standing == MemberState::Faulty);
    fresh.chain([seen.me]).filter(|n| !broken(n)).collect()
}

/// The zone as the asking node sees it now.
struct AvailabilityView<'a> {
    state: &'a State,
    seen: &'a Observations,
    content: &'a ZoneContent<'a>,
    alive: BTreeSet<NodeId>,
    now_ms: u64,
}

/// The state of the quorum.
struct Votes {
    voters: usize,
    heard: usize,
    /// Voters that are offline or broken.
    down: Vec<NodeId>,
}

impl Votes {
    fn majority(&self) -> usize {
        self.voters / 2 + 1
    }
}

impl AvailabilityView<'_> {
    fn votes(&self) -> Votes {
        let alone: BTreeSet<NodeId> = [self.seen.me].into();
        let voters = match &self.seen.cluster {
            Some(cluster) => &cluster.voters,
            None => &alone,
        };
        let down: Vec<NodeId> = voters.iter().filter(|v| !self.alive.contains(v)).copied().collect();
        Votes { voters: voters.len(), heard: voters.len() - down.len(), down }
    }

    fn standing(&self, node: NodeId) -> MemberState {
        self.state.nodes.get(&node).map_or(MemberState::Member, |n| n.standing)
    }

    fn down(&self, node: NodeId) -> RatingCause {
        RatingCause::NodeDown { node: node_name(self.state, node), standing: self.standing(node) }
    }

    /// True if there are other nodes, and no daemon runs here that could reach them.
    fn lacks_daemon(&self) -> bool {
        self.seen.cluster.is_none() && self.state.nodes.len() > 1
    }

    /// Whether the zone can decide, and how many nodes it can lose.
    fn of_nodes(&self) -> Vec<RatingFinding> {
        if self.state.awaits_upgrade() {
            let cause = RatingCause::UpgradeNeeded { node: node_name(self.state, self.seen.me) };
            return vec![RatingFinding { number: 5, cause }];
        }
        if self.lacks_daemon() {
            return vec![RatingFinding { number: 5, cause: RatingCause::NoDaemon }];
        }
        let mut found = Vec::new();
        let votes = self.votes();
        let is_electing = self.seen.cluster.as_ref().is_some_and(|cluster| cluster.leader.is_none());
        if votes.heard < votes.majority() {
            let first = votes.down.first().copied().unwrap_or(self.seen.me);
            let node = node_name(self.state, first);
            let cause = RatingCause::NoMajority {
                heard: votes.heard,
                voters: votes.voters,
                node,
                standing: self.standing(first),
            };
            found.push(RatingFinding { number: 5, cause });
        } else if is_electing {
            found.push(RatingFinding { number: 4, cause: RatingCause::Electing });
        }
        let working = self.alive.iter().filter(|node| self.state.takes_work(**node)).count();
        if working == 0 {
            found.push(RatingFinding { number: 5, cause: self.why_nobody_works() });
        }
        let can_spare_a_node = votes.heard > votes.majority() && working > 1;
        let mut down: Vec<NodeId> = self.state.nodes.keys().filter(|n| !self.alive.contains(n)).copied().collect();
        // Voters come first.
        down.sort_by_key(|node| !votes.down.contains(node));
        for node in down {
            let is_needed_for_work = self.state.takes_work(node) && working < 2;
            let is_missed = votes.down.contains(&node) || is_needed_for_work;
            let number = if is_missed && !can_spare_a_node { 3 } else { 1 };
            found.push(RatingFinding { number, cause: self.down(node) });
        }
        if !can_spare_a_node && votes.down.is_empty() && working > 0 {
            let cause = match self.state.nodes.len() {
                0 | 1 => RatingCause::OneNode,
                _ => RatingCause::FewNodes { voters: votes.voters, working },
            };
            found.push(RatingFinding { number: 3, cause });
        }
        found
    }

    /// The node that all other nodes need to reach any target, if there is one.
    fn only_way(&self) -> Option<RatingFinding> {
        let mut openers = BTreeSet::new();
        for target in self.state.usable_targets().filter(|target| self.answers(target.id)) {
            if target.reached_by.is_disjoint(&self.alive) {
                // The node that opens it has not reported that yet.
                return None;
            }
            openers.extend(target.reached_by.intersection(&self.alive).copied());
        }
        if openers.len() != 1 {
            return None;
        }
        let node = openers.first()?;
        Some(RatingFinding { number: 3, cause: RatingCause::OneWay { node: node_name(self.state, *node) } })
    }

    /// The cause to name when no node takes work.
    fn why_nobody_works(&self) -> RatingCause {
        let first_with = |standing: MemberState| self.state.nodes.values().find(move |node| node.standing == standing);
        let resting = first_with(MemberState::Draining).or_else(|| first_with(MemberState::Standby));
        if let Some(node) = resting
            && self.alive.contains(&node.id)
        {
            return RatingCause::NobodyWorks { node: node.name.clone() };
        }
        match first_with(MemberState::Member) {
            Some(member) => self.down(member.id),
            None => RatingCause::NobodyWorks { node: node_name(self.state, self.seen.me) },
        }
    }

    fn answers(&self, target: TargetId) -> bool {
        self.seen.targets.get(&target) == Some(&TargetAnswer::Yes)
    }

    /// True for a swapped disk that is away as planned.
    fn is_excused(&self, id: TargetId) -> bool {
        let Some(target) = self.state.targets.get(&id) else { return false };
        let is_away = matches!(self.seen.targets.get(&id), None | Some(TargetAnswer::Away));
        is_away && self.state.is_excused(target, self.now_ms)
    }

    /// Whether backups have a target.
    fn of_targets(&self) -> Vec<RatingFinding> {
        let Some(first) = self.state.targets.values().next() else {
            return vec![RatingFinding { number: 5, cause: RatingCause::NoTargets }];
        };
        let mut found = Vec::new();
        if self.state.usable_targets().next().is_none() {
            found.push(RatingFinding { number: 5, cause: RatingCause::AllPaused { target: first.name.clone() } });
        }
        let none_answers = !self.state.usable_targets().any(|target| self.answers(target.id));
        // Only the first target that is not paused sets the rating. The others are information.
        let mut number = if none_answers { 5 } else { 1 };
        for target in self.state.targets.values().filter(|target| !self.answers(target.id)) {
            if !none_answers && self.is_excused(target.id) {
                continue;
            }
            let name = target.name.clone();
            if target.paused {
                found.push(RatingFinding { number: 1, cause: RatingCause::TargetAway { target: name, all: false } });
                continue;
            }
            let cause = match self.seen.targets.get(&target.id) {
                Some(TargetAnswer::Wrong) => RatingCause::WrongTarget { target: name },
                _ => RatingCause::TargetAway { target: name, all: none_answers },
            };
            found.push(RatingFinding { number, cause });
            number = 1;
        }
        found
    }

    /// Sources that no node can back up now.
    fn of_sources(&self) -> Vec<RatingFinding> {
        let mut found = Vec::new();
        if self.lacks_daemon() {
            return found;
        }
        let can_work = |node: &NodeId| self.alive.contains(node) && self.state.takes_work(*node);
        for source in by_weight(self.state) {
            if source.nodes.is_empty() || source.nodes.iter().any(can_work) {
                continue;
            }
            // Names the node that could be brought back soonest.
            let known = source.nodes.iter().filter_map(|id| self.state.nodes.get(id));
            let best = known.min_by_key(|node| match node.standing {
                MemberState::Member => 0,
                MemberState::Draining | MemberState::Standby => 1,
                MemberState::Witness | MemberState::Faulty => 2,
            });
            let node = match best {
                Some(node) => node.name.clone(),
                None => first_node_name(self.state, source),
            };
            let standing = best.map(|node| node.standing);
            found.push(RatingFinding {
                number: 3,
                cause: RatingCause::SourceWaits { source: about(self.state, source), node, standing },
            });
        }
        found
    }

    /// Whether stored content could be restored now.
    fn of_content(&self, before: &[RatingFinding]) -> Vec<RatingFinding> {
        let mut stored = by_weight(self.state);
        stored.retain(|source| self.content.of_source(source.id).newest.is_some());
        let mut found = Vec::new();
        for source in &stored {
            if let Some(cause) = self.unreadable(source) {
                found.push(RatingFinding { number: 6, cause });
            }
        }
        let is_all_unreadable = !stored.is_empty() && found.len() == stored.len();
        if !is_all_unreadable {
            return found;
        }
        for finding in before {
            if let RatingCause::NoMajority { node, standing, .. } = &finding.cause {
                found.push(RatingFinding {
                    number: 7,
                    cause: RatingCause::NothingWorks { node: node.clone(), standing: *standing },
                });
                break;
            }
        }
        found
    }

    /// Set if a source's newest content cannot be read in full now.
    fn unreadable(&self, source: &Source) -> Option<RatingCause> {
        let backups = self.content.of_source(source.id);
        let needed = backups.needs(backups.newest.as_ref()?);
        let is_on_answering_target =
            |sector: SectorId| self.content.targets_of(sector).any(|target| self.answers(target));
        let out_of_reach: Vec<SectorId> =
            needed.into_iter().filter(|sector| !is_on_answering_target(*sector) && !self.is_staged(*sector)).collect();
        let first = *out_of_reach.first()?;
        // Between a swap and the next backup, the disk that is here restores its own last one.
        let is_swapped_out =
            out_of_reach.iter().all(|sector| self.content.targets_of(*sector).any(|target| self.is_excused(target)));
        if is_swapped_out && backups.newest_of(is_on_answering_target, |_| true).is_some() {
            return None;
        }
        // A sector that no target holds is the worse problem: then no target would help.
        let has_lost_sector = out_of_reach.iter().any(|sector| self.content.targets_of(*sector).next().is_none());
        let helpful = if has_lost_sector { None } else { self.content.targets_of(first).next() };
        Some(RatingCause::Unreadable {
            source: about(self.state, source),
            target: helpful.map(|target| target_name(self.state, target)),
            gone: is_gone(self.state, source),
        })
    }

    /// True if a node that is alive has the sector in its spool.
    fn is_staged(&self, id: SectorId) -> bool {
        let Some(sector) = self.state.sectors.get(&id) else { return false };
        sector.staged.keys().any(|node| self.alive.contains(node))
    }
}
