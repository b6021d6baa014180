//! A device is off while the owner replaces all others, again and again.
//!
//! X9: devices with a seat meet, and removals that a device knows of hold.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use zoneward_base::ids::NodeId;
use zoneward_model::commands::Command;
use zoneward_model::membership::roster;
use zoneward_model::samples as s;

use crate::raft::{BootstrapPeer, BootstrapRequest, BootstrapResponse, Consensus, Peer};
use crate::sim::net::{Cluster, FAIR, n, until};
use crate::sim::{Broken, Plan, Report};

/// The device that is off. It has no vote.
const LAPTOP: u8 = 2;
const ROUNDS_A_MINUTE: u64 = 2;
/// The time in which the laptop must have caught up.
const BACK: Duration = Duration::from_secs(30);

fn id(number: u8) -> NodeId {
    n(number.into())
}

fn peer(number: u8) -> Peer {
    Peer { address: format!("host{number}:1"), public_key: s::public_key(number) }
}

struct Zone {
    cluster: Cluster,
    /// The device with the only vote.
    nas: u8,
    /// The devices that were removed, each with the last question that it could ask.
    removed: Vec<(u8, BootstrapRequest)>,
    report: Report,
}

pub(crate) async fn run(plan: Plan) -> Report {
    let (mut zone, begun) = (Zone::found(plan.seed).await, Instant::now());
    for _ in 0..(plan.minutes * ROUNDS_A_MINUTE).min(50) {
        if let Err(what) = zone.round().await {
            zone.report.broken = Some(Broken { invariant: "X9", what, at_ms: begun.elapsed().as_millis() as u64 });
            break;
        }
    }
    let (state, messages) = (zone.nas().view(), zone.cluster.net.messages());
    zone.cluster.net.release_nodes();
    let (virtual_ms, revision) = (begun.elapsed().as_millis() as u64, state.revision);
    Report { state: Some(s::hash(&state)), revision, virtual_ms, messages, trace: messages, ..zone.report }
}

impl Zone {
    async fn found(seed: u64) -> Self {
        let mut cluster = Cluster::new(seed, FAIR);
        // The laptop catches up by entries in some rounds, and by a snapshot in others.
        (cluster.snapshot_every, cluster.log_kept) = (30, 10);
        let mut store = cluster.open(1).unwrap();
        for command in s::owned_story() {
            store.propose(1000, id(1), command).unwrap();
        }
        cluster.begin(1, store).await.unwrap();
        let report = Report { seed, nodes: 2, ..Report::default() };
        let mut zone = Self { cluster, nas: 1, removed: Vec::new(), report };
        zone.join(LAPTOP).await;
        zone
    }

    fn nas(&self) -> Consensus {
        self.cluster.node(self.nas.into())
    }

    async fn start(&mut self, number: u8) -> Consensus {
        let store = self.cluster.open(number.into()).unwrap();
        self.cluster.begin(number.into(), store).await.unwrap()
    }

    async fn say(&self, by: u8, command: Command) {
        let nas = self.nas();
        until("the NAS leads", || nas.leader() == Some(nas.node())).await;
        let entry = zoneward_model::commands::CommandEntry::new(5000, id(by), &command).unwrap();
        assert_eq!(nas.propose_entry(entry).await.unwrap().refused, None, "{command:?}");
    }

    async fn sign(&self, command: Command) {
        let signed = roster::by_owner(&self.nas().view(), &s::owner(), id(self.nas), Some(command));
        self.say(self.nas, signed.unwrap()).await;
    }

    async fn join(&mut self, number: u8) {
        self.cluster.introduced = self.nas().known();
        let new = self.start(number).await;
        self.cluster.introduced.clear();
        self.sign(s::add_node(number)).await;
        self.nas().add_learner(id(number), peer(number)).await.unwrap();
        self.say(number, Command::StartNode { incarnation: 1, version: "1".into() }).await;
        until("the new device has the log", || new.view().revision == self.nas().view().revision).await;
    }

    /// Replaces the NAS. In half of the cases, the owner does not sign its removal.
    async fn replace(&mut self) {
        let (old, new) = (self.nas, self.nas.max(LAPTOP) + 1);
        self.join(new).await;
        self.nas().promote(id(new)).await.unwrap();
        self.removed.push((old, self.nas().introduction().unwrap()));
        self.nas().remove(id(old)).await.unwrap();
        self.cluster.crash(old.into()).await;
        self.nas = new;
        let remove = Command::RemoveNode { node: id(old) };
        if self.cluster.net.roll(2) == 0 {
            self.say(new, remove).await;
        } else {
            self.sign(remove).await;
        }
    }

    async fn round(&mut self) -> Result<(), String> {
        self.cluster.crash(LAPTOP.into()).await;
        for _ in 0..=self.cluster.net.roll(3) {
            self.replace().await;
        }
        *self.report.faults.entry("all known devices replaced").or_default() += 1;
        let (laptop, nas) = (self.start(LAPTOP).await, self.nas());
        let meets = async |number, bootstrap_request| {
            let answer = laptop
                .answer_bootstrap(BootstrapPeer { peer: peer(number), member: None }, bootstrap_request, 5000)
                .await;
            matches!(answer, BootstrapResponse::Welcome)
        };
        let shown = nas.introduction().unwrap();
        if meets(u8::MAX, shown.clone()).await {
            return Err("a stranger came in with the roster of another device".into());
        }
        let begun = Instant::now();
        while laptop.view().revision < nas.view().revision {
            if !laptop.known().contains_key(&nas.node()) {
                meets(self.nas, shown.clone()).await;
            }
            if begun.elapsed() > BACK {
                return Err(format!("the laptop does not hear device {}", self.nas));
            }
            sleep(Duration::from_millis(200)).await;
        }
        for (number, bootstrap_request) in &self.removed {
            if meets(*number, bootstrap_request.clone()).await || laptop.known().contains_key(&id(*number)) {
                return Err(format!("device {number} came in, and the laptop knows of its removal"));
            }
        }
        Ok(())
    }
}
