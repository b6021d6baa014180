//! Data may be safe and yet out of reach: the zone has no quorum, no node takes work, or a needed target does not
//! answer.
//!
//! Availability says whether the zone can decide, make backups and restore them now, and whether it would continue if a
//! node failed. Nodes, targets, sources and stored content are checked in turn, and the worst finding gives the level.
//! Silence is measured by the asking node's own clock.

use std::collections::BTreeSet;

use zoneward_base::ids::{NodeId, SectorId, TargetId};

use super::content::ZoneContent;
use super::{
    Level, LevelCause, LevelFinding, Observations, SILENT_MS, TargetAnswer, about, by_weight, first_node_name, is_gone,
    node_name, target_name, worst,
};
use crate::model::{Source, Standing, State};

pub fn level<'a>(state: &'a State, seen: &'a Observations, content: &'a ZoneContent<'a>, now_ms: u64) -> Level {
    let now = Now { state, seen, content, alive: alive(state, seen, now_ms), now_ms };
    let mut found = now.of_nodes();
    found.extend(now.of_targets());
    found.extend(now.of_sources());
    found.extend(now.of_content(&found));
    if let Some(cause) = content.missing(state) {
        found.push(LevelFinding { number: 2, cause });
    }
    if found.iter().all(|finding| finding.number < 3)
        && let Some(finding) = now.only_way()
    {
        found.push(finding);
    }
    worst(found, LevelCause::AllWorks)
}

/// Nodes that are heard and not marked as broken. Without a daemon, only this node.
fn alive(state: &State, seen: &Observations, now_ms: u64) -> BTreeSet<NodeId> {
    let heard = seen.cluster.as_ref().into_iter().flat_map(|c| &c.heard_ms);
    let fresh = heard.filter(|(_, at)| now_ms.saturating_sub(**at) < SILENT_MS).map(|(n, _)| *n);
    let broken = |n: &NodeId| state.nodes.get(n).is_some_and(|n| n.standing == Standing::Faulty);
    fresh.chain([seen.me]).filter(|n| !broken(n)).collect()
}

/// The zone as the asking node sees it now.
struct Now<'a> {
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
    /// Voters that are silent or broken.
    down: Vec<NodeId>,
}

impl Votes {
    fn majority(&self) -> usize {
        self.voters / 2 + 1
    }
}

impl Now<'_> {
    fn votes(&self) -> Votes {
        let alone: BTreeSet<NodeId> = [self.seen.me].into();
        let voters = match &self.seen.cluster {
            Some(cluster) => &cluster.voters,
            None => &alone,
        };
        let down: Vec<NodeId> = voters.iter().filter(|v| !self.alive.contains(v)).copied().collect();
        Votes { voters: voters.len(), heard: voters.len() - down.len(), down }
    }

    fn standing(&self, node: NodeId) -> Standing {
        self.state.nodes.get(&node).map_or(Standing::Member, |n| n.standing)
    }

    fn down(&self, node: NodeId) -> LevelCause {
        LevelCause::NodeDown { node: node_name(self.state, node), standing: self.standing(node) }
    }

    /// True if there are other nodes, and no daemon runs here that could reach them.
    fn lacks_daemon(&self) -> bool {
        self.seen.cluster.is_none() && self.state.nodes.len() > 1
    }

    /// Whether the zone can decide, and how many nodes it can lose.
    fn of_nodes(&self) -> Vec<LevelFinding> {
        if self.state.awaits_upgrade() {
            let cause = LevelCause::UpgradeNeeded { node: node_name(self.state, self.seen.me) };
            return vec![LevelFinding { number: 5, cause }];
        }
        if self.lacks_daemon() {
            return vec![LevelFinding { number: 5, cause: LevelCause::NoDaemon }];
        }
        let mut found = Vec::new();
        let votes = self.votes();
        let is_electing = self.seen.cluster.as_ref().is_some_and(|cluster| cluster.leader.is_none());
        if votes.heard < votes.majority() {
            let first = votes.down.first().copied().unwrap_or(self.seen.me);
            let node = node_name(self.state, first);
            let cause = LevelCause::NoMajority {
                heard: votes.heard,
                voters: votes.voters,
                node,
                standing: self.standing(first),
            };
            found.push(LevelFinding { number: 5, cause });
        } else if is_electing {
            found.push(LevelFinding { number: 4, cause: LevelCause::Electing });
        }
        let working = self.alive.iter().filter(|node| self.state.takes_work(**node)).count();
        if working == 0 {
            found.push(LevelFinding { number: 5, cause: self.why_nobody_works() });
        }
        let can_spare_a_node = votes.heard > votes.majority() && working > 1;
        let mut down: Vec<NodeId> = self.state.nodes.keys().filter(|n| !self.alive.contains(n)).copied().collect();
        // Voters come first.
        down.sort_by_key(|node| !votes.down.contains(node));
        for node in down {
            let is_needed_for_work = self.state.takes_work(node) && working < 2;
            let is_missed = votes.down.contains(&node) || is_needed_for_work;
            let number = if is_missed && !can_spare_a_node { 3 } else { 1 };
            found.push(LevelFinding { number, cause: self.down(node) });
        }
        if !can_spare_a_node && votes.down.is_empty() && working > 0 {
            let cause = match self.state.nodes.len() {
                0 | 1 => LevelCause::OneNode,
                _ => LevelCause::FewNodes { voters: votes.voters, working },
            };
            found.push(LevelFinding { number: 3, cause });
        }
        found
    }

    /// The node that all other nodes need to reach any target, if there is one.
    fn only_way(&self) -> Option<LevelFinding> {
        let mut openers = BTreeSet::new();
        for target in self.state.usable_targets().filter(|target| self.answers(target.id)) {
            if target.reached_by.is_disjoint(&self.alive) {
                // The node that opens it has not said so yet.
                return None;
            }
            openers.extend(target.reached_by.intersection(&self.alive).copied());
        }
        if openers.len() != 1 {
            return None;
        }
        let node = openers.first()?;
        Some(LevelFinding { number: 3, cause: LevelCause::OneWay { node: node_name(self.state, *node) } })
    }

    /// The cause to name when no node takes work.
    fn why_nobody_works(&self) -> LevelCause {
        let first_with = |standing: Standing| self.state.nodes.values().find(move |node| node.standing == standing);
        let resting = first_with(Standing::Draining).or_else(|| first_with(Standing::Standby));
        if let Some(node) = resting
            && self.alive.contains(&node.id)
        {
            return LevelCause::NobodyWorks { node: node.name.clone() };
        }
        match first_with(Standing::Member) {
            Some(member) => self.down(member.id),
            None => LevelCause::NobodyWorks { node: node_name(self.state, self.seen.me) },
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
    fn of_targets(&self) -> Vec<LevelFinding> {
        let Some(first) = self.state.targets.values().next() else {
            return vec![LevelFinding { number: 5, cause: LevelCause::NoTargets }];
        };
        let mut found = Vec::new();
        if self.state.usable_targets().next().is_none() {
            found.push(LevelFinding { number: 5, cause: LevelCause::AllPaused { target: first.name.clone() } });
        }
        let none_answers = !self.state.usable_targets().any(|target| self.answers(target.id));
        // Only the first target that is not paused carries the level. The others are information.
        let mut number = if none_answers { 5 } else { 1 };
        for target in self.state.targets.values().filter(|target| !self.answers(target.id)) {
            if !none_answers && self.is_excused(target.id) {
                continue;
            }
            let name = target.name.clone();
            if target.paused {
                found.push(LevelFinding { number: 1, cause: LevelCause::TargetAway { target: name, all: false } });
                continue;
            }
            let cause = match self.seen.targets.get(&target.id) {
                Some(TargetAnswer::Wrong) => LevelCause::WrongTarget { target: name },
                _ => LevelCause::TargetAway { target: name, all: none_answers },
            };
            found.push(LevelFinding { number, cause });
            number = 1;
        }
        found
    }

    /// Sources that no node can back up now.
    fn of_sources(&self) -> Vec<LevelFinding> {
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
                Standing::Member => 0,
                Standing::Draining | Standing::Standby => 1,
                Standing::Witness | Standing::Faulty => 2,
            });
            let node = match best {
                Some(node) => node.name.clone(),
                None => first_node_name(self.state, source),
            };
            let standing = best.map(|node| node.standing);
            found.push(LevelFinding {
                number: 3,
                cause: LevelCause::SourceWaits { source: about(self.state, source), node, standing },
            });
        }
        found
    }

    /// Whether stored content could be restored now.
    fn of_content(&self, before: &[LevelFinding]) -> Vec<LevelFinding> {
        let mut stored = by_weight(self.state);
        stored.retain(|source| self.content.of_source(source.id).newest.is_some());
        let mut found = Vec::new();
        for source in &stored {
            if let Some(cause) = self.unreadable(source) {
                found.push(LevelFinding { number: 6, cause });
            }
        }
        let is_all_unreadable = !stored.is_empty() && found.len() == stored.len();
        if !is_all_unreadable {
            return found;
        }
        for finding in before {
            if let LevelCause::NoMajority { node, standing, .. } = &finding.cause {
                found.push(LevelFinding {
                    number: 7,
                    cause: LevelCause::NothingWorks { node: node.clone(), standing: *standing },
                });
                break;
            }
        }
        found
    }

    /// Set if a source's newest content cannot be read in full now.
    fn unreadable(&self, source: &Source) -> Option<LevelCause> {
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
        // A sector that no target holds is the worse trouble: then no target would help.
        let has_lost_sector = out_of_reach.iter().any(|sector| self.content.targets_of(*sector).next().is_none());
        let helpful = if has_lost_sector { None } else { self.content.targets_of(first).next() };
        Some(LevelCause::Unreadable {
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
