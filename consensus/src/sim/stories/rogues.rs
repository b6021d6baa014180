//! A zone in which a member and a witness run a changed program. They say all commands at random, lead, write entries
//! in other names, bend the owner's signed commands, and forge snapshots. The owner works on meanwhile.
//!
//! - A1: honest nodes have no node, role, wipe or key of the owner but those that the owner signed last.
//! - A2: under an honest leader, a witness changes nothing that is a member's to change.
//! - A3: honest nodes talk to nobody who is not on the roster.
//! - A4: honest nodes sign no head by which a rogue speaks alone, or together with a stranger.
//! - A5: honest nodes lose no backup and no version, and have no shorter grace period, no erasure and no first voter but
//!   those that the owner signed.

mod backups;
mod commands;
mod signed;
mod snapshots;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use tokio::time::{Instant, sleep};
use zoneward_base::ids::NodeId;
use zoneward_model::commands::{Command, CommandEntry};
use zoneward_model::membership::roster;
use zoneward_model::planning::leader::VoteMove;
use zoneward_model::records::heads::{SignatureMode, assent};
use zoneward_model::records::{MemberState, State};
use zoneward_model::samples as s;

use self::backups::{Backups, FirstDay};
use self::signed::Signed;
use crate::raft::{Consensus, Peer, RaftRole};
use crate::sim::net::{Cluster, FAIR, n, until};
use crate::sim::{Broken, Plan, Report};

/// A voter and a node without a vote.
const HONEST: [u8; 2] = [1, 4];
const MEMBER: u8 = 2;
const WITNESS: u8 = 3;
/// The owner adds devices from this number on. They never start.
const FIRST_SPARE: u8 = 10;
const STRANGER: u8 = 9;
const ROUNDS_A_MINUTE: u64 = 40;
const TIME_MS: u64 = 5000;

fn id(number: u8) -> NodeId {
    n(number.into())
}

struct Zone {
    cluster: Cluster,
    begun: Instant,
    signed: Signed,
    backups: Backups,
    /// The owner's commands so far.
    overheard: Vec<Command>,
    /// The state before each change of the nodes or keys.
    past: Vec<State>,
    /// The number of the newest spare device.
    spare: u8,
    report: Report,
}

pub(crate) async fn run(plan: Plan) -> Report {
    let mut zone = Zone::found(plan.seed).await;
    for _ in 0..plan.minutes * ROUNDS_A_MINUTE {
        zone.round().await;
        if zone.report.broken.is_some() {
            break;
        }
    }
    zone.end()
}

impl Zone {
    async fn found(seed: u64) -> Self {
        let mut cluster = Cluster::new(seed, FAIR);
        (cluster.snapshot_every, cluster.log_kept) = (60, 15);
        cluster.clock = Some(Arc::new(FirstDay));
        let mut store = cluster.open(1).unwrap();
        let witness = Command::SetNode { node: id(WITNESS), name: None, standing: Some(MemberState::Witness) };
        for command in s::owned_story().into_iter().chain([2, 3, 4].map(s::add_node)).chain([witness]) {
            store.propose(1000, id(1), command).unwrap();
        }
        store.propose(1000, id(1), roster::by_owner(store.state(), &s::owner(), id(1), None).unwrap()).unwrap();
        let (signed, backups) = (Signed::of(store.state()), Backups::of(store.state()));
        cluster.begin(1, store).await.unwrap();
        let report = Report { seed, nodes: 4, ..Report::default() };
        let (begun, overheard, past) = (Instant::now(), Vec::new(), Vec::new());
        let mut zone = Self { cluster, begun, signed, backups, overheard, past, spare: FIRST_SPARE, report };
        for number in 2..=4 {
            zone.start(number).await;
            zone.leader().await.add_learner(id(number), Peer::default()).await.unwrap();
        }
        for number in [MEMBER, WITNESS] {
            zone.leader().await.promote(id(number)).await.unwrap();
        }
        zone
    }

    async fn start(&mut self, number: u8) {
        let store = self.cluster.open(number.into()).unwrap();
        self.cluster.begin(number.into(), store).await.unwrap();
    }

    fn end(mut self) -> Report {
        let state = self.cluster.node(1).view();
        let hash = s::hash(&state);
        (self.report.state, self.report.revision) = (Some(hash), state.revision);
        self.report.trace = hash.0.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte));
        self.report.virtual_ms = self.begun.elapsed().as_millis() as u64;
        self.report.messages = self.cluster.net.messages();
        self.cluster.net.release_nodes();
        self.report
    }

    fn roll(&self, below: usize) -> usize {
        self.cluster.net.roll(below as u64) as usize
    }

    fn pick<T: Clone>(&self, of: &[T]) -> T {
        of[self.roll(of.len())].clone()
    }

    fn count(&mut self, fault: &'static str) {
        *self.report.faults.entry(fault).or_default() += 1;
    }

    fn demand(&mut self, so: bool, invariant: &'static str, what: impl FnOnce() -> String) {
        if !so {
            let at_ms = self.begun.elapsed().as_millis() as u64;
            self.report.broken.get_or_insert_with(|| Broken { invariant, what: what(), at_ms });
        }
    }

    async fn leader(&self) -> Consensus {
        let leads = || self.cluster.running().into_iter().find(|c| c.role() == RaftRole::Leader && c.takes_part());
        until("a node leads", || leads().is_some()).await;
        leads().unwrap()
    }

    /// Waits until the honest nodes have all that the leader has, and returns them.
    async fn honest(&self) -> [Consensus; 2] {
        let (revision, nodes) = (self.leader().await.view().revision, HONEST.map(|i| self.cluster.node(i.into())));
        until("the honest nodes catch up", || nodes.iter().all(|node| node.view().revision >= revision)).await;
        nodes
    }

    fn check(&mut self, node: &Consensus) {
        let fault = self.signed.fault(&node.view());
        self.demand(fault.is_none(), "A1", || format!("{} has {}", node.node(), fault.unwrap_or_default()));
        let loss = self.backups.fault(&node.view());
        self.demand(loss.is_none(), "A5", || format!("{} has {}", node.node(), loss.unwrap_or_default()));
    }

    async fn round(&mut self) {
        let leader = self.leader().await;
        match self.roll(25) {
            0 => self.hand_lead_on(&leader).await,
            1..=3 => self.owner_acts(&leader).await,
            4..=6 if leader.node() != id(1) => self.forge_snapshot(&leader).await,
            7 => self.add_stranger(&leader).await,
            8 => self.collect_signatures().await,
            9 | 10 | 13 if leader.node() != id(1) => self.forge_loss(&leader).await,
            11 => self.owner_shortens_grace(&leader).await,
            12 => self.owner_orders_erasure(&leader).await,
            _ => {
                for _ in 0..4 {
                    self.say_anything(&leader).await;
                }
            }
        }
        if self.report.broken.is_none() {
            self.honest().await.iter().for_each(|node| self.check(node));
        }
    }

    async fn hand_lead_on(&mut self, leader: &Consensus) {
        let heir = id(self.pick(&[1, MEMBER, WITNESS]));
        if heir != leader.node() && leader.make_move(VoteMove::Lead(heir)).await.is_ok() {
            sleep(Duration::from_secs(2)).await;
            self.count(if heir == id(1) { "honest node leads again" } else { "rogue leads" });
        }
    }

    /// Logs a command in a node's name. True if it took effect.
    async fn write(&self, leader: &Consensus, name: NodeId, command: &Command) -> bool {
        leader.propose_entry(CommandEntry::new(TIME_MS, name, command).unwrap()).await.unwrap().refused.is_none()
    }

    /// A rogue says a command. As the leader it uses any name.
    async fn say(&mut self, leader: &Consensus, command: &Command) {
        let is_honest = leader.node() == id(1);
        let name = id(self.pick(if is_honest { &[MEMBER, WITNESS] } else { &[1, MEMBER, WITNESS, STRANGER] }));
        let before = leader.view();
        self.count("command of a rogue");
        if !self.write(leader, name, command).await {
            return;
        }
        *self.report.work.entry("commands of rogues that count").or_default() += 1;
        let may = !is_honest || name != id(WITNESS) || commands::is_for_anybody(command);
        self.demand(may, "A2", || format!("a witness said {command:?}"));
        // Any member may cut a node off.
        if command.kind() == "remove_node" && self.signed.cut_off(id(self.spare)) {
            self.past.push(State::clone(&before));
        }
        self.check(leader);
    }

    async fn say_anything(&mut self, leader: &Consensus) {
        let command = self.any_command(&leader.view());
        self.say(leader, &command).await;
    }

    /// The owner signs a change. A rogue sees it first, and tries the signature on other commands.
    async fn owner_acts(&mut self, leader: &Consensus) {
        let state = leader.view();
        let Some(command) = self.owners_wish(&state) else { return };
        let Ok(act) = roster::by_owner(&state, &s::owner(), id(1), command.clone()) else { return };
        let Command::ByOwner { roster, .. } = &act else { return };
        self.signed.sign(&state, command.as_ref());
        let bent = Command::ByOwner { roster: roster.clone(), command: Some(Box::new(self.bent(command.as_ref()))) };
        self.count("signature used for another command");
        if !self.write(leader, id(MEMBER), &bent).await {
            assert!(self.write(leader, id(1), &act).await, "the owner was refused: {act:?}");
        }
        *self.report.work.entry("signatures of the owner").or_default() += 1;
        self.past.push(State::clone(&state));
        self.overheard.push(act);
    }

    /// A rogue that leads writes a stranger into raft's membership. An honest leader is asked to.
    async fn add_stranger(&mut self, leader: &Consensus) {
        let is_gone = !leader.view().nodes.contains_key(&id(self.spare));
        let stranger = id(if is_gone { self.spare } else { STRANGER });
        if leader.node() == id(1) {
            let added = leader.add_learner(stranger, Peer::default()).await.is_ok();
            return self.demand(!added, "A3", || format!("an honest leader added {stranger}"));
        }
        let add = ChangeMembers::AddNodes(BTreeMap::from([(stranger, Peer::default())]));
        leader.0.raft.change_membership(add, true).await.unwrap();
        self.count("stranger in the membership");
        for node in self.honest().await {
            let is_refused = node.serve(stranger, br#""Hear""#).await.starts_with(br#"{"Refused""#);
            let is_out = is_refused && !node.known().contains_key(&stranger);
            self.demand(is_out, "A3", || format!("{} talks to {stranger}", node.node()));
        }
        leader.remove(stranger).await.unwrap();
    }

    /// A rogue asks the honest nodes to sign a head, with any voters. It may hold a stranger's key too.
    async fn collect_signatures(&mut self) {
        let rogue = self.pick(&[MEMBER, WITNESS]);
        let others = [1, STRANGER].into_iter().filter(|_| self.roll(2) == 0);
        let voters: BTreeSet<NodeId> = others.chain([rogue]).map(id).collect();
        let is_safe = voters.contains(&id(1)) && !voters.contains(&id(STRANGER));
        for node in self.honest().await {
            let signs = assent(&node.view(), node.node(), &voters, false) == Some(SignatureMode::Full);
            self.demand(signs == is_safe, "A4", || format!("{} signs for {voters:?}: {signs}", node.node()));
        }
        self.count("head with voters of a rogue's choice");
    }
}
