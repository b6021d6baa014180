//! A source with two mirrors, and a program that writes numbers on its live device. Devices are cut off, stand still,
//! crash and get wrong clocks, while switches and takeovers without a person go on.
//!
//! M1: once the program has written on a new device, it writes on no earlier one. M2: after a switch, the new device
//! has all that the old one wrote.
//!
//! The rules of the state, `ProgramPermit` and `ChallengeWait` are the product's. Folders, backups and the daemon's
//! loops are simulated.

mod device;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use zoneward_base::ids::{LayerId, NodeId};
use zoneward_model::commands::Command;
use zoneward_model::records::Source;
use zoneward_model::samples as s;

use crate::raft::Peer;
use crate::sim::clocks::DAY_MS;
use crate::sim::device::{Device, START_MS};
use crate::sim::net::{Cluster, FAIR, Weather, n, until};
use crate::sim::voice::Reporter;
use crate::sim::{Broken, Plan, Report, zone};

const AUTO_S: u32 = 10;

/// All that is outside the log.
#[derive(Default)]
struct House {
    /// The numbers in each device's folder, and in each backup.
    folders: BTreeMap<NodeId, Vec<u64>>,
    backups: BTreeMap<LayerId, Vec<u64>>,
    /// The last number that was written in each reign. A reign begins with a move, and has the turn after it as its
    /// name.
    written: BTreeMap<u64, u64>,
    numbers: u64,
    ids: u8,
    /// Until when a device stands still, and until when it answers no challenge.
    paused: BTreeMap<NodeId, Instant>,
    mute: BTreeMap<NodeId, Instant>,
    moves: BTreeSet<(u64, &'static str)>,
    broken: Option<(&'static str, String)>,
}

struct Run {
    cluster: Cluster,
    house: Arc<Mutex<House>>,
    tasks: BTreeMap<u64, Vec<JoinHandle<()>>>,
    begun: Instant,
}

pub(crate) async fn run(plan: Plan) -> Report {
    let cluster = Cluster::new(plan.seed, FAIR);
    let mut run = Run { cluster, house: Arc::default(), tasks: BTreeMap::new(), begun: Instant::now() };
    run.found().await;
    let mut report = Report { seed: plan.seed, nodes: 3, ..Report::default() };
    while run.begun.elapsed().as_secs() < plan.minutes * 60 && run.house.lock().broken.is_none() {
        *report.faults.entry(run.fault().await).or_default() += 1;
    }
    run.tasks.values().flatten().for_each(JoinHandle::abort);
    for node in run.cluster.running() {
        drop(node.shutdown().await);
    }
    run.cluster.net.release_nodes();
    let (house, at_ms) = (run.house.lock(), run.begun.elapsed().as_millis() as u64);
    house.moves.iter().for_each(|(_, how)| *report.work.entry(how).or_default() += 1);
    let broken = house.broken.clone().map(|(invariant, what)| Broken { invariant, what, at_ms });
    let messages = run.cluster.net.messages();
    Report { broken, virtual_ms: at_ms, messages, trace: messages ^ house.numbers, ..report }
}

impl Run {
    async fn found(&mut self) {
        self.cluster.open(1).unwrap().propose(START_MS, n(1), zone::create()).unwrap();
        for id in 1..=3 {
            self.start(id).await;
        }
        let first = self.cluster.node(1);
        until("one node leads itself", || first.leader() == Some(n(1))).await;
        let source = Source::new(s::source(1), b"/srv/cloud".to_vec(), vec![n(1)]);
        for command in (1..=3).map(zone::add_node).chain([s::add_target(1, None), Command::PutSource { source }]) {
            assert_eq!(first.propose(START_MS, &command).await.unwrap().refused, None);
        }
        for id in 2..=3 {
            first.add_learner(n(id), Peer::default()).await.unwrap();
            while first.promote(n(id)).await.is_err() {
                sleep(Duration::from_millis(100)).await;
            }
        }
    }

    async fn start(&mut self, id: u64) {
        let (net, store) = (Arc::clone(&self.cluster.net), self.cluster.open(id).unwrap());
        net.set_device(
            n(id),
            Device { begun: self.begun, ahead_ms: 0.into(), old: false, life: 0, clock: Default::default() },
        );
        let node = self.cluster.begin(id, store).await.unwrap();
        let voice = Reporter { node, device: net.device(n(id)).unwrap(), net, life: 0, calm: 1 };
        self.tasks.insert(id, device::begin(voice, Arc::clone(&self.house)));
    }

    /// Causes one fault, mostly on the live device, and ends it after some time.
    async fn fault(&mut self) -> &'static str {
        let net = Arc::clone(&self.cluster.net);
        let newest = self.cluster.running().iter().map(|node| node.view()).max_by_key(|state| state.revision).unwrap();
        let live = (1..=3).find(|id| newest.sources.values().any(|source| source.is_live_on(n(*id))));
        let id = live.filter(|_| net.roll(4) > 0).unwrap_or_else(|| 1 + net.roll(3));
        let time = Duration::from_millis(500 + net.roll(u64::from(AUTO_S) * 3000));
        let fault = match net.roll(8) {
            0 | 1 => {
                net.isolate(&[n(id)]);
                "live device cut off"
            }
            2 => {
                net.cut(n(id), n(1 + net.roll(3)));
                "one-way cut"
            }
            3 => {
                net.freeze(n(id), Instant::now() + time);
                self.house.lock().paused.insert(n(id), Instant::now() + time);
                "node stands still"
            }
            4 => {
                self.tasks.remove(&id).into_iter().flatten().for_each(|task| task.abort());
                self.cluster.crash(id).await;
                "crash"
            }
            5 => {
                let ahead_ms = net.roll(730 * DAY_MS as u64) as i64 - 365 * DAY_MS;
                net.device(n(id)).unwrap().ahead_ms.store(ahead_ms, Ordering::Relaxed);
                "clock jump"
            }
            6 => {
                let (auto, end) = (Duration::from_secs(AUTO_S.into()), Instant::now() + time);
                self.house.lock().mute.insert(n(id), end + auto);
                let is_challenged = || self.cluster.node(id).view().sources.values().any(|s| s.mirrors.is_challenged);
                while !is_challenged() && Instant::now() < end {
                    sleep(Duration::from_millis(100)).await;
                }
                // Just before the takeover, so that only its permit stops the program.
                sleep(auto - Duration::from_millis(net.roll(3000))).await;
                net.isolate(&[n(id)]);
                "challenge unanswered"
            }
            _ => {
                net.calm(Weather { delay_us: (100, 1000 << net.roll(9)), lost: net.roll(100), doubled: 50, rate: 0 });
                "change of loss and delay"
            }
        };
        sleep(time).await;
        net.heal();
        net.calm(FAIR);
        if !self.tasks.contains_key(&id) {
            self.start(id).await;
        }
        sleep(Duration::from_millis(net.roll(10_000))).await;
        fault
    }
}
