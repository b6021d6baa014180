//! The nodes of a run, and everything that can happen to them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::Instant;
use zoneward_base::ids::NodeId;
use zoneward_model::commands::{LEVEL, PREVIOUS_LEVEL};
use zoneward_model::records::State;

use super::device::{Device, START_MS};
use super::net::{Cluster, FAIR, Net, n, until};
use super::operator::Change;
use super::promises::Promised;
use super::report::Report;
use super::voice::Reporter;
use super::{Calm, Plan, Seen, Story, client, eyes, leaders, order, states, worker, zone};
use crate::raft::{Consensus, LogId, Peer, RaftRole, Vote};
use crate::store::faulty_disk::Trial;

/// A node's process, besides its consensus.
#[derive(Default)]
struct Process {
    life: u64,
    tasks: Vec<JoinHandle<()>>,
}

/// The last observation of a node. Only a different one has to be checked.
type Glance = (RaftRole, Option<LogId>, Option<LogId>, Option<LogId>, Option<LogId>, Option<Vote>, u64);

pub struct World {
    pub cluster: Cluster,
    pub plan: Plan,
    pub calm: Calm,
    /// Nodes with a disk, running or not.
    pub nodes: BTreeSet<u64>,
    pub next_node: u64,
    pub change: Change,
    pub begun: Instant,
    pub faults: BTreeMap<&'static str, u64>,
    processes: BTreeMap<u64, Process>,
    promised: BTreeMap<u64, Promised>,
    /// Nodes with a failing disk. They may stop.
    pub failing: BTreeSet<u64>,
    leaders: leaders::Leaders,
    order: order::Order,
    glances: BTreeMap<NodeId, Glance>,
    trace: u64,
    terms: u64,
    pub snapshots: u64,
}

impl World {
    pub async fn new(plan: Plan) -> Self {
        let mut cluster = Cluster::new(plan.seed, FAIR);
        eyes::open();
        let size =
            plan.nodes.unwrap_or(if plan.seed.is_multiple_of(2) { 3 } else { 3 + plan.seed / 2 % 5 }).clamp(3, 7);
        (cluster.snapshot_every, cluster.log_kept) = (60, 15);
        // A planted mistake would take too long to show in a quiet zone.
        let calm = match Calm::of(plan.seed) {
            Calm::Quiet if plan.bug.is_some() && plan.story == Story::Faults => Calm::Steady,
            calm => calm,
        };
        let mut store = cluster.open(1).unwrap();
        store.propose(START_MS, n(1), zone::create()).unwrap();
        drop(store);
        let mut world = Self {
            cluster,
            plan: Plan { nodes: Some(size), ..plan },
            calm,
            nodes: BTreeSet::new(),
            next_node: size + 1,
            change: Change::default(),
            begun: Instant::now(),
            faults: BTreeMap::new(),
            processes: BTreeMap::new(),
            promised: BTreeMap::new(),
            failing: BTreeSet::new(),
            leaders: leaders::Leaders::default(),
            order: order::Order::default(),
            glances: BTreeMap::new(),
            trace: 0,
            terms: 0,
            snapshots: 0,
        };
        if plan.is_mixed() {
            eyes::with(|e| e.levels.old = [1, 2 + world.net().roll(size - 1)].into());
        }
        world.found(size).await;
        world
    }

    /// Creates the zone and its first nodes.
    async fn found(&mut self, size: u64) {
        self.start(1).await;
        let first = self.cluster.node(1);
        until("one node leads itself", || first.leader() == Some(n(1))).await;
        for command in zone::furnish(self.calm.idle()) {
            first.propose(1000, &command).await.unwrap();
        }
        first.propose(1000, &zone::add_node(1)).await.unwrap();
        // The other zones with old nodes stay at the level at which a log begins, as those of release 0.5.0 do.
        if self.old_nodes().is_empty() {
            first.propose(1000, &first.view().upgrade(LEVEL)).await.unwrap();
        } else if self.plan.story == Story::Releases {
            first.propose(1000, &first.view().upgrade(PREVIOUS_LEVEL)).await.unwrap();
        }
        for id in 2..=size {
            self.start(id).await;
            first.propose(1000, &zone::add_node(id)).await.unwrap();
            first.add_learner(n(id), Peer::default()).await.unwrap();
        }
        let household = self.plan.story == Story::Household;
        // A third of the zones have only shared sources, and so go on with one checkpoint at a time.
        let owners = if household { size } else { [2, 0, 3][(self.plan.seed % 3) as usize] };
        for command in zone::own_sources(owners, household) {
            assert_eq!(first.propose(1000, &command).await.unwrap().refused, None);
        }
        let votes = if size.is_multiple_of(2) { size - 1 } else { size };
        until("the first leader has given out the votes", || first.metrics().voters.len() as u64 == votes).await;
    }

    pub fn net(&self) -> Arc<Net> {
        Arc::clone(&self.cluster.net)
    }

    pub fn count(&mut self, fault: &'static str) {
        *self.faults.entry(fault).or_default() += 1;
    }

    /// Starts three clients that ask any node.
    pub fn clients(&self) -> Vec<JoinHandle<()>> {
        let voice = || {
            let (net, calm) = (self.net(), self.calm.idle());
            move || {
                let node = net.any()?;
                Some(Reporter { device: net.device(node.node())?, node, net: Arc::clone(&net), life: 0, calm })
            }
        };
        vec![
            tokio::spawn(client::writer(voice(), 4000 * self.calm.idle())),
            tokio::spawn(client::writer(voice(), 8000 * self.calm.idle())),
            tokio::spawn(client::reader(voice(), 4000 * self.calm.idle())),
        ]
    }

    pub fn voice(&self, id: u64) -> Option<Reporter> {
        let (node, process) = (self.net().get(n(id))?, self.processes.get(&id)?);
        Some(Reporter {
            node,
            net: self.net(),
            life: process.life,
            device: self.net().device(n(id))?,
            calm: self.calm.idle(),
        })
    }

    /// Starts a node, on a new disk if it has none.
    pub async fn start(&mut self, id: u64) {
        let store = match self.cluster.open(id) {
            Ok(store) => store,
            Err(e) => return eyes::broke("C6", format!("node {id} cannot start on what its disk kept: {e}")),
        };
        if let Some(promised) = self.promised.remove(&id) {
            promised.check(&store);
        }
        let ahead_ms = self.net().device(n(id)).map_or(0, |device| device.ahead_ms.load(Ordering::Relaxed)).into();
        let old = self.old_nodes().contains(&id);
        let life = self.processes.get(&id).map_or(0, |p| p.life) + 1;
        self.net().set_device(n(id), Device { begun: self.begun, ahead_ms, old, life, clock: Default::default() });
        let node = match self.cluster.begin(id, store).await {
            Ok(node) => node,
            Err(e) => return eyes::broke("C6", format!("node {id} cannot start: {e}")),
        };
        self.nodes.insert(id);
        self.failing.remove(&id);
        eyes::with(|e| e.states.whole(n(id), &node.view(), &mut e.found));
        self.processes.entry(id).or_default().life = life;
        let Some(voice) = self.voice(id) else { return };
        let tasks = worker::begin(&voice);
        self.processes.entry(id).or_default().tasks = tasks;
    }

    /// Starts all nodes that are down.
    pub async fn start_all(&mut self) {
        for id in self.split().1 {
            self.start(id).await;
        }
    }

    /// Observes the zone until `so` holds, for this time at most. Returns whether it held.
    pub async fn watch(&mut self, time: Duration, mut so: impl FnMut(&Self) -> bool) -> bool {
        let begun = Instant::now();
        while begun.elapsed() < time && eyes::broken().is_none() {
            self.bury().await;
            self.look();
            if so(self) {
                return true;
            }
            tokio::time::sleep(Duration::from_millis(super::LOOK_MS)).await;
        }
        false
    }

    /// Cuts a node's power, which ends everything that runs on it.
    pub async fn crash(&mut self, id: u64) {
        let node = self.cluster.node(id);
        let promised = Promised::of(&node.0.storage.ledger());
        if promised.stopped {
            self.count("power lost in the middle of a write");
        }
        self.promised.insert(id, promised);
        drop(node);
        if let Some(process) = self.processes.get_mut(&id) {
            process.tasks.drain(..).for_each(|t| t.abort());
        }
        self.cluster.crash(id).await;
        // Entries that were applied but not synced are applied again.
        self.glances.remove(&n(id));
    }

    pub async fn crash_all(&mut self) {
        for id in self.split().0 {
            self.crash(id).await;
        }
    }

    pub async fn restart_leader(&mut self) {
        if let Some(id) = self.leader(&self.split().0) {
            self.crash(id).await;
            self.watch(Duration::from_millis(self.net().roll(3_000)), |_| false).await;
            self.start(id).await;
        }
    }

    pub fn any_node(&self) -> u64 {
        *self.nodes.iter().nth(self.net().roll(self.nodes.len() as u64) as usize).unwrap()
    }

    /// The newest state of any running node.
    pub fn newest(&self) -> Arc<State> {
        self.cluster.running().iter().map(Consensus::view).max_by_key(|s| s.revision).unwrap_or_default()
    }

    /// Loses a node together with its disk.
    pub async fn lose(&mut self, id: u64) {
        if self.net().get(n(id)).is_some() {
            self.crash(id).await;
        }
        self.nodes.remove(&id);
        self.promised.remove(&id);
        self.cluster.disks.remove(&n(id));
    }

    /// Gives a stopped node the disk that it has refetched, on which its starts have come to this number.
    pub fn replace_disk(&mut self, id: u64, disk: Trial, starts: u64) {
        self.cluster.disks.insert(n(id), disk);
        self.promised.remove(&id);
        self.order.forget(n(id));
        self.processes.entry(id).or_default().life = starts;
    }

    /// Ids of running nodes, and of the others.
    pub fn split(&self) -> (Vec<u64>, Vec<u64>) {
        let running: BTreeSet<NodeId> = self.cluster.running().iter().map(Consensus::node).collect();
        self.nodes.iter().copied().partition(|id| running.contains(&n(*id)))
    }

    /// Observes all nodes.
    pub fn look(&mut self) {
        for node in self.cluster.running() {
            let Some(seen) = self.seen(&node) else { continue };
            self.snapshots = self.snapshots.max(seen.head.snapshots);
            let term = seen.head.vote.map_or(0, |v| v.leader_id().term);
            self.terms = self.terms.max(term);
            for fact in [term, seen.role as u64, seen.head.revision(), self.cluster.net.messages()] {
                self.trace = (self.trace ^ fact).wrapping_mul(0x0000_0100_0000_01b3);
            }
            eyes::with(|e| {
                self.leaders.look(&seen, &mut e.found);
                self.order.look(&seen, &mut e.found);
                e.states.look(&seen, &mut e.found);
            });
        }
    }

    /// A node, if anything about it has changed.
    fn seen(&mut self, node: &Consensus) -> Option<Seen> {
        let (id, role) = (node.node(), node.role());
        let ledger = node.0.storage.ledger();
        let h = &ledger.head;
        let glance = (role, h.applied, h.committed, h.last, h.purged, h.vote, h.snapshots);
        if self.glances.insert(id, glance) == Some(glance) {
            return None;
        }
        let number = u64::from_be_bytes(*id.0.last_chunk()?);
        let life = self.processes.get(&number).map_or(0, |p| p.life);
        Some(Seen { node: id, life, role, head: h.clone() })
    }

    /// The result of the run.
    pub fn report(self) -> Report {
        let (lost, doubled) = self.cluster.net.lost_and_doubled();
        let (messages, virtual_ms) = (self.cluster.net.messages(), self.begun.elapsed().as_millis() as u64);
        let newest = self.cluster.running().iter().map(Consensus::view).max_by_key(|s| s.revision);
        let mut faults = self.faults;
        faults.extend([("messages lost", lost), ("messages doubled", doubled)]);
        let mut report = Report {
            seed: self.plan.seed,
            nodes: self.plan.nodes.unwrap_or_default(),
            trace: self.trace,
            state: newest.as_ref().map(|s| states::hash(s)),
            revision: newest.map_or(0, |s| s.revision),
            virtual_ms,
            messages,
            faults,
            ..Report::default()
        };
        eyes::with(|e| {
            let (acknowledged, unknown) = e.acknowledged.counts();
            report.work = std::mem::take(&mut e.done);
            report.work.extend([
                ("acknowledged to clients", acknowledged),
                ("unknown to clients", unknown),
                ("linearizable reads", e.acknowledged.reads),
                ("backups confirmed on a target", e.redundancy.confirmed),
                ("segments written", e.segments.written()),
                ("terms", self.terms),
                ("leaders", self.leaders.count()),
                ("snapshots", self.snapshots),
            ]);
            report.broken = eyes::broken_of(e);
        });
        report
    }
}
