//! The faults that a run causes, chosen by the seed.

use std::time::Duration;

use tokio::time::Instant;
use zoneward_base::ids::NodeId;

use super::clocks::DAY_MS;
use super::eyes;
use super::net::{FAIR, Weather, n};
use super::world::World;
use crate::raft::{Consensus, RaftRole};

/// Reads that a leader gets right after it was started again.
const READS_AT_ONCE: u64 = 3;

impl World {
    /// Causes one fault, or ends one.
    pub async fn trouble(&mut self) {
        let net = self.net();
        let (up, down) = self.split();
        let any = |list: &[u64]| list.get(net.roll(list.len() as u64) as usize).copied();
        match net.roll(24) {
            0..3 => self.maybe_crash(any(&up), "crash").await,
            3 => {
                let leader = self.leader(&up);
                self.maybe_crash(leader, "crash of the leader").await;
                if let Some(id) = leader.filter(|_| net.roll(2) == 0) {
                    self.start(id).await;
                    self.read_at_once(id);
                    self.count("leader started again at once");
                }
            }
            4..10 => {
                for id in down {
                    self.start(id).await;
                    if net.roll(3) == 0 {
                        break;
                    }
                }
            }
            10 | 11 => {
                let some: Vec<NodeId> = up.iter().filter(|_| net.roll(2) == 0).map(|id| n(*id)).collect();
                net.isolate(&some);
                self.count("partition");
            }
            12 => {
                if let (Some(a), Some(b)) = (any(&up), any(&up)) {
                    net.cut(n(a), n(b));
                    self.count("one-way cut");
                }
            }
            13..18 => net.heal(),
            18 => self.fail_disk(any(&up)),
            19 => {
                if let Some(id) = any(&up) {
                    let until = Instant::now() + Duration::from_millis(500 + net.roll(10_000));
                    net.freeze(n(id), until);
                    self.count("node stands still");
                }
            }
            20 => self.jump(any(&up)),
            21 if net.roll(4) == 0 => {
                self.crash_all().await;
                self.count("crash of all nodes");
            }
            _ => self.weather(),
        }
    }

    pub fn leader(&self, up: &[u64]) -> Option<u64> {
        let leads = |id: &&u64| self.net().get(n(**id)).is_some_and(|c| c.role() == RaftRole::Leader);
        up.iter().find(leads).copied()
    }

    /// Lets clients read from a node that was just started, before it can have committed anything.
    fn read_at_once(&self, id: u64) {
        for _ in 0..READS_AT_ONCE {
            if let Some(voice) = self.voice(id) {
                tokio::spawn(super::client::read(voice));
            }
        }
    }

    async fn maybe_crash(&mut self, id: Option<u64>, kind: &'static str) {
        if let Some(id) = id {
            self.crash(id).await;
            self.count(kind);
        }
    }

    fn weather(&mut self) {
        let net = self.net();
        let weather = match net.roll(3) {
            0 => FAIR,
            _ => Weather {
                delay_us: (100, 1000 << net.roll(9)),
                lost: net.roll(100),
                doubled: net.roll(100),
                rate: [0, 8, 1250][net.roll(3) as usize],
            },
        };
        net.calm(weather);
        self.count("change of loss and delay");
    }

    /// Makes a disk fail soon, in the middle of a call of the store.
    fn fail_disk(&mut self, id: Option<u64>) {
        let Some(id) = id else { return };
        let soon = self.net().roll(60);
        if let Some(disk) = self.cluster.disks.get(&n(id)) {
            let mut disk = disk.disk();
            disk.fail_at = Some(disk.calls + 1 + soon);
        }
        self.failing.insert(id);
        self.count("disk failure");
    }

    /// Sets a wall clock right, off by up to a day, or off by years.
    fn jump(&mut self, id: Option<u64>) {
        let Some(id) = id else { return };
        match self.net().roll(4) {
            0 => self.spoil_clock(id),
            1 => self.set_clock(id, 0),
            _ => self.set_clock(id, self.net().roll(2 * DAY_MS as u64) as i64 - DAY_MS),
        }
        self.count("clock jump");
    }

    /// Cuts the power of a node that stopped because its disk failed. No other node may stop.
    pub async fn bury(&mut self) {
        for node in self.cluster.running() {
            if node.role() != RaftRole::Stopped {
                continue;
            }
            let Some(id) = self.nodes.iter().copied().find(|id| n(*id) == node.node()) else { continue };
            if !self.failing.contains(&id) {
                let why = node.metrics().stopped.unwrap_or_default();
                eyes::broke("C6", format!("node {id} stopped by itself: {why}"));
                return;
            }
            drop(node);
            self.crash(id).await;
        }
    }

    /// Ends all faults.
    pub async fn heal(&mut self) {
        self.net().end_issue();
        self.net().heal();
        self.net().calm(FAIR);
        self.net().report(Default::default());
        self.set_disks(|| 0);
        for disk in self.cluster.disks.values() {
            disk.disk().fail_at = None;
        }
        self.bury().await;
        self.start_all().await;
        for node in self.cluster.running() {
            let id = self.nodes.iter().copied().find(|id| n(*id) == Consensus::node(&node));
            if let Some(voice) = id.and_then(|id| self.voice(id)) {
                tokio::spawn(async move {
                    while super::worker::reach(&voice).await.is_err() {
                        voice.pause(300, 900).await;
                    }
                });
            }
        }
    }
}
