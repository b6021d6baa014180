//! Some steps need a view of the whole zone, so the leader takes them. This module says which ones are due.
//!
//! It ends the leases of silent nodes, closes finished checkpoints, abandons tasks that no node can read, has keys of
//! write-only sectors deleted, and changes the voters. It is a pure function of the state and of the leader's
//! observations. Those may be stale, so it only proposes: `apply` checks each command again.

mod votes;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use zoneward_base::ids::{CheckpointId, NodeId};

pub use self::votes::{UptimeClasses, VoteMove};
use crate::commands::Command;
use crate::limits::{LEASE_MS, SOLE_LEASE_MS};
use crate::planning::backup_queue;
use crate::planning::plan::{Work, is_staged, plan};
use crate::records::{Checkpoint, MemberState, RawSector, SectorState, State, TaskState};
use crate::retention::redundancy;

/// Entries that a learner may lack and still get a vote.
const LAG_MAX: u64 = 100;
const LEASE: Duration = Duration::from_millis(LEASE_MS);

#[derive(Clone, Debug)]
pub struct LeaderFacts {
    pub me: NodeId,
    /// How long this node has led.
    pub leading: Duration,
    /// How long each member has not answered; `None` if it never did.
    pub silence: BTreeMap<NodeId, Option<Duration>>,
    /// The leader before this one, and how long it has been silent.
    pub deposed: Option<(NodeId, Duration)>,
    pub voters: BTreeSet<NodeId>,
    /// Entries that each other node lacks; `None` if it never answered.
    pub lag: BTreeMap<NodeId, Option<u64>>,
    /// False during a change of the voters, when two sets are in force.
    pub settled: bool,
    pub uptime_classes: UptimeClasses,
    /// The longest sector that each node would stage. Older releases do not say, and try any.
    pub spool_space: BTreeMap<NodeId, u64>,
}

#[derive(Clone, Debug, PartialEq)]
#[allow(clippy::large_enum_variant)] // A few at a time, each used at once.
pub enum LeaderAction {
    Propose(Command),
    /// Gives this node a vote.
    Promote(NodeId),
    Move(VoteMove),
}

impl LeaderFacts {
    /// The time since a node last answered; `None` if it never did.
    fn silence_of(&self, node: NodeId) -> Option<Duration> {
        self.silence.get(&node).copied().flatten()
    }

    /// True if a node has never answered, or not for longer than a lease lasts.
    fn is_overdue(&self, node: NodeId) -> bool {
        self.silence_of(node).is_none_or(|silence| silence > LEASE)
    }

    /// True if a node answers and has nearly the whole log.
    fn keeps_up(&self, node: NodeId) -> bool {
        if node == self.me {
            return true;
        }
        let Some(silence) = self.silence_of(node) else { return false };
        let Some(lag) = self.lag.get(&node).copied().flatten() else { return false };
        silence < LEASE && lag <= LAG_MAX
    }

    /// True if a node has no vote and could get one now.
    fn is_ready(&self, state: &State, node: NodeId) -> bool {
        let Some(record) = state.nodes.get(&node) else { return false };
        let may_vote = matches!(record.standing, MemberState::Member | MemberState::Witness);
        may_vote && !self.voters.contains(&node) && self.keeps_up(node)
    }

    /// True if a node has been silent for longer than a lease lasts. A new leader first allows every node a full
    /// period. The previous leader gets none: its silence was the reason for the election.
    fn is_silent(&self, node: NodeId) -> bool {
        if node == self.me {
            return false;
        }
        let is_fallen_leader = match self.deposed {
            Some((deposed, silence)) => deposed == node && silence > LEASE,
            None => false,
        };
        let has_had_its_time = self.leading > LEASE || is_fallen_leader;
        // The previous leader may have come back and answer by now.
        has_had_its_time && self.is_overdue(node)
    }

    /// How long a node has been silent while this one leads.
    pub fn silent_for(&self, node: NodeId) -> Duration {
        if node == self.me {
            return Duration::ZERO;
        }
        self.silence_of(node).unwrap_or(self.leading).min(self.leading)
    }

    fn can_stage(&self, node: NodeId, len: u64) -> bool {
        let space = self.spool_space.get(&node).copied().unwrap_or(u64::MAX);
        !self.is_silent(node) && len <= space
    }

    /// True if no other node answers.
    fn is_alone(&self) -> bool {
        self.silence.keys().all(|node| *node == self.me || self.is_overdue(*node))
    }
}

pub fn decide(state: &State, facts: &LeaderFacts) -> Vec<LeaderAction> {
    let mut commands = end_silent_leases(state, facts);
    commands.extend(close_checkpoints(state, facts));
    for checkpoint in state.running_all() {
        commands.extend(backup_queue::forsaken(state, checkpoint));
        if redundancy::waits_in_vain(state, checkpoint, state.last_time_ms) {
            commands.push(Command::AbandonCheckpoint { checkpoint: checkpoint.id });
        }
    }
    let sectors = crate::sources::write_only::due(state);
    if !sectors.is_empty() {
        commands.push(Command::ForgetKeys { sectors });
    }
    let mut acts: Vec<LeaderAction> = commands.into_iter().map(LeaderAction::Propose).collect();
    if let Some(act) = votes::next(state, facts) {
        acts.push(act);
    }
    acts
}

fn end_silent_leases(state: &State, facts: &LeaderFacts) -> Vec<Command> {
    let mut commands = Vec::new();
    for lease in state.leases.values().filter(|lease| facts.is_silent(lease.node)) {
        // `turns::let_go` ends such a lease earlier if somebody waits for its checkpoint.
        let is_spared = backup_queue::outlasts_silence(state, lease)
            && facts.silent_for(lease.node) <= Duration::from_millis(SOLE_LEASE_MS);
        if !is_spared {
            commands.push(Command::EndLease { epoch: lease.epoch });
        }
    }
    commands
}

/// The commands that store and finish the checkpoints whose tasks are all done.
fn close_checkpoints(state: &State, facts: &LeaderFacts) -> Vec<Command> {
    let mut commands = Vec::new();
    let is_packing = |checkpoint: &Checkpoint| {
        checkpoint.is_running() && checkpoint.tasks.iter().any(|task| task.state == TaskState::Running)
    };
    // Planning is costly, and usually there is nothing to close.
    if state.checkpoints.unsettled().all(is_packing) {
        return commands;
    }
    for work in plan(state) {
        match work {
            // A process that worked in this state directory alone was interrupted and left them open. Nobody continues
            // them.
            Work::StoreCheckpoint { checkpoint } if left_open(state, checkpoint).next().is_some() => {
                commands
                    .extend(left_open(state, checkpoint).map(|sector| Command::AbandonSector { sector: sector.id }));
            }
            // The checkpoint's sectors are where another node can continue with them, or there is no other node.
            Work::StoreCheckpoint { checkpoint }
                if facts.is_alone() || is_staged(state, checkpoint, |id, len| facts.can_stage(id, len)) =>
            {
                commands.push(Command::StoreCheckpoint { checkpoint });
            }
            Work::FinishCheckpoint { checkpoint } => commands.push(Command::FinishCheckpoint { checkpoint }),
            _ => {}
        }
    }
    commands
}

/// Sectors of a checkpoint that are open without a lease.
fn left_open(state: &State, checkpoint: CheckpointId) -> impl Iterator<Item = &RawSector> {
    let open = move |s: &&RawSector| s.checkpoint == checkpoint && s.state == SectorState::Open && s.lease.is_none();
    state.sectors.unsettled().filter(open)
}

/// The node that should get a vote next, if any. Two votes are worse than one: the loss of either node would stop both.
/// So the number of votes goes from one to three, and from there on up in pairs. With an even number of nodes, one has
/// no vote.
fn promotion(state: &State, facts: &LeaderFacts) -> Option<NodeId> {
    let ready: Vec<NodeId> = facts.lag.keys().copied().filter(|id| facts.is_ready(state, *id)).collect();
    let able = facts.voters.len() + ready.len();
    let wanted = if able.is_multiple_of(2) { able - 1 } else { able };
    // An even number of votes is only a step on the way to the next odd one.
    if facts.voters.len() < wanted { ready.first().copied() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub fn n(i: u8) -> NodeId {
        NodeId([i; 16])
    }

    pub fn state(nodes: u8) -> State {
        let mut state = State::default();
        for i in 1..=nodes {
            let node = crate::records::Node {
                id: n(i),
                name: format!("n{i}"),
                public_key: String::new(),
                certificate: String::new(),
                joined_ms: 0,
                incarnation: 1,
                standing: MemberState::Member,
                version: String::new(),
                credit_ms: 0,
                is_excused: false,
                wipe: None,
                domain: None,
            };
            state.nodes.insert(n(i), node);
        }
        state
    }

    pub fn facts(voters: u8, nodes: u8) -> LeaderFacts {
        let ms = Duration::from_millis;
        LeaderFacts {
            me: n(1),
            leading: ms(60_000),
            silence: (2..=nodes).map(|i| (n(i), Some(ms(10)))).collect(),
            deposed: None,
            settled: true,
            uptime_classes: UptimeClasses::default(),
            spool_space: BTreeMap::new(),
            voters: (1..=voters).map(n).collect(),
            lag: (2..=nodes).map(|i| (n(i), Some(0))).collect(),
        }
    }

    #[test]
    fn a_backup_waits_for_staging_only_by_a_node_that_can_use_and_hold_the_sector() {
        use crate::samples as s;
        let mut commands = s::begin();
        commands.extend(s::backup(1, crate::records::CheckpointKind::Full, 1, true));
        let store = Command::StoreCheckpoint { checkpoint: s::checkpoint(1) };
        commands.retain(|command| *command != store);
        let mut zone = s::state_after(&commands);
        zone.nodes = state(3).nodes;
        let closes =
            |zone: &State, facts: LeaderFacts| decide(zone, &facts).contains(&LeaderAction::Propose(store.clone()));
        for target in zone.targets.values_mut() {
            target.reached_by = [n(1)].into();
        }
        assert!(!plan(&zone).contains(&Work::Stage { sector: s::sector(1) }));
        assert!(closes(&zone, facts(3, 3)));

        zone.targets.get_mut(&s::target(2)).unwrap().reached_by.insert(n(2));
        assert_eq!(crate::planning::plan::stagers(&zone, s::sector(1)), [n(2)].into());
        assert!(!closes(&zone, facts(3, 3)));
        assert!(closes(&zone, LeaderFacts { spool_space: [(n(2), 0)].into(), ..facts(3, 3) }));
        let mut asleep = facts(3, 3);
        asleep.silence.insert(n(2), None);
        assert!(closes(&zone, asleep));
    }

    #[test]
    fn a_backup_does_not_wait_for_a_spool_that_the_backlog_of_an_earlier_one_needs() {
        use crate::samples as s;
        let mut commands = s::begin();
        commands.extend(s::backup(1, crate::records::CheckpointKind::Full, 1, true));
        commands.extend(s::backup(2, crate::records::CheckpointKind::Full, 2, true));
        let store = s::store(2);
        commands.retain(|command| *command != store);
        let mut zone = s::state_after(&commands);
        zone.nodes = state(2).nodes;
        for target in zone.targets.values_mut() {
            target.reached_by = [n(1)].into();
        }
        zone.targets.get_mut(&s::target(2)).unwrap().reached_by.insert(n(2));
        let closes = |zone: &State| decide(zone, &facts(1, 2)).contains(&LeaderAction::Propose(store.clone()));
        for number in [1, 2] {
            assert!(plan(&zone).contains(&Work::Stage { sector: s::sector(number) }));
        }
        assert!(closes(&zone), "the earlier sector is to be staged");

        zone.sectors.get_mut(&s::sector(1)).unwrap().staged.insert(n(2), s::copy(1));
        assert!(!plan(&zone).contains(&Work::Stage { sector: s::sector(1) }));
        assert!(closes(&zone), "the earlier sector is staged");
    }

    #[test]
    fn the_number_of_votes_grows_from_one_to_three_to_five() {
        for (nodes, voters, next) in [
            (1, 1, None),
            (2, 1, None),
            (3, 1, Some(2)),
            (3, 2, Some(3)),
            (3, 3, None),
            (4, 3, None),
            (5, 3, Some(4)),
            (5, 4, Some(5)),
            (5, 5, None),
            (7, 6, Some(7)),
        ] {
            assert_eq!(promotion(&state(nodes), &facts(voters, nodes)), next.map(n), "{nodes} nodes, {voters} voters");
        }
    }

    #[test]
    fn a_node_that_is_behind_silent_or_no_member_gets_no_vote() {
        let mut f = facts(1, 3);
        f.lag.insert(n(3), Some(LAG_MAX + 1));
        assert_eq!(promotion(&state(3), &f), None);
        let mut f = facts(1, 3);
        f.silence.insert(n(3), Some(Duration::from_secs(5)));
        assert_eq!(promotion(&state(3), &f), None);
        let mut s = state(3);
        s.nodes.get_mut(&n(2)).unwrap().standing = MemberState::Faulty;
        assert_eq!(promotion(&s, &facts(1, 3)), None);
    }

    #[test]
    fn sectors_that_a_cut_process_left_open_are_given_up_before_the_checkpoint_is_closed() {
        use crate::samples as s;
        let mut v = s::begin();
        v.push(s::open_checkpoint(1, crate::records::CheckpointKind::Full, &[1]));
        v.extend([s::open_sector(1, 1, false, 1), s::finish_task(1, 1)]);
        let mut state = s::state_after(&v);
        let f = facts(1, 1);
        let acts = decide(&state, &f);
        assert_eq!(acts, [LeaderAction::Propose(Command::AbandonSector { sector: s::sector(1) })]);
        for (i, act) in acts.into_iter().enumerate() {
            let LeaderAction::Propose(command) = act else { panic!("{act:?}") };
            let index = state.revision + 1 + i as u64;
            let (outcome, _) = crate::commands::apply::apply(&mut state, index, 5000, s::node(), &command);
            assert_eq!(outcome, crate::commands::apply::CommandOutcome::Done);
        }
        let close = Command::StoreCheckpoint { checkpoint: s::checkpoint(1) };
        assert_eq!(decide(&state, &f), [LeaderAction::Propose(close)]);
    }

    #[test]
    fn a_silent_node_keeps_a_lease_that_only_it_can_use() {
        use crate::samples as s;
        let say = |zone: &mut State, command: Command| {
            let index = zone.revision + 1;
            assert_eq!(
                crate::commands::apply::apply(zone, index, 5000, n(2), &command).0,
                crate::CommandOutcome::Done,
                "{command:?}"
            );
        };
        let mut zone = s::state_after(&s::begin());
        zone.nodes = state(3).nodes;
        zone.sources.get_mut(&s::source(1)).unwrap().nodes = vec![n(2)];
        say(&mut zone, s::open_checkpoint(1, crate::records::CheckpointKind::Full, &[1]));
        let work = vec![Work::Pack { checkpoint: s::checkpoint(1), source: s::source(1) }];
        say(&mut zone, Command::Claim { incarnation: 1, work });
        let epoch = zone.revision;
        let ends = |zone: &State, silent_ms| {
            let mut f = LeaderFacts { leading: Duration::from_secs(3600), ..facts(3, 3) };
            f.silence.insert(n(2), Some(Duration::from_millis(silent_ms)));
            decide(zone, &f).contains(&LeaderAction::Propose(Command::EndLease { epoch }))
        };
        assert!(ends(&zone, 2_000), "it has nothing to lose");
        say(&mut zone, Command::Under { epoch, command: Box::new(s::open_sector(1, 1, false, 1)) });
        assert!(!ends(&zone, SOLE_LEASE_MS) && ends(&zone, SOLE_LEASE_MS + 1));
        let (mut shared, mut leaving) = (zone.clone(), zone.clone());
        shared.sources.get_mut(&s::source(1)).unwrap().nodes.push(n(3));
        leaving.nodes.get_mut(&n(2)).unwrap().standing = MemberState::Draining;
        assert!(ends(&shared, 2_000) && ends(&leaving, 2_000));

        let running = zone.running().unwrap().clone();
        assert!(backup_queue::timeout_ms(&zone, &running) < backup_queue::OFF_AT_WORK_MS);
        assert!(!backup_queue::is_stalled(&zone, &running, &|_| backup_queue::NodeReadiness::NoTarget), "it is heard");
        assert!(backup_queue::is_stalled(&zone, &running, &|_| backup_queue::NodeReadiness::Off));
        assert_eq!(
            backup_queue::let_go(&zone, &running, &|_| backup_queue::NodeReadiness::Off),
            [],
            "it holds up nobody"
        );
    }

    #[test]
    fn a_silent_nodes_lease_ends_only_after_the_leader_has_led_for_a_while() {
        let mut s = state(3);
        let lease = |epoch, node| crate::records::Lease { epoch, node, incarnation: 1, work: Vec::new(), since_ms: 0 };
        s.leases.insert(5, lease(5, n(2)));
        s.leases.insert(6, lease(6, n(3)));
        s.leases.insert(7, lease(7, n(1)));
        let mut f = facts(3, 3);
        f.silence.insert(n(2), Some(Duration::from_millis(LEASE_MS + 1)));
        assert_eq!(decide(&s, &f), [LeaderAction::Propose(Command::EndLease { epoch: 5 })]);
        f.silence.insert(n(3), None);
        assert_eq!(decide(&s, &f).len(), 2, "a node that never answered is silent");
        f.leading = Duration::from_millis(LEASE_MS);
        assert_eq!(decide(&s, &f), []);
        // The leader before was last heard when it fell. Its work is free once that is long enough ago.
        f.deposed = Some((n(2), Duration::from_millis(LEASE_MS)));
        assert_eq!(decide(&s, &f), []);
        f.deposed = Some((n(2), Duration::from_millis(LEASE_MS + 1)));
        assert_eq!(decide(&s, &f), [LeaderAction::Propose(Command::EndLease { epoch: 5 })]);
        f.silence.insert(n(2), Some(Duration::from_millis(3)));
        assert_eq!(decide(&s, &f), [], "it is back");
    }
}
