//! Whole nodes over real links and real files, on this machine's loopback.

use std::net::UdpSocket;
use std::path::Path;
use std::time::{Duration, Instant};

use zoneward_consensus::raft::RaftRole;
use zoneward_model::commands::Command;
use zoneward_model::records::time::SLACK_MS;
use zoneward_sectors::crypto::{Secret32, SigningKey};
use zoneward_sectors::ids::{Digest, TargetId, ZoneAlias};
use zoneward_transport::{BoxFuture, CallRefusal, RpcHandler, kind};
use zoneward_zone::util::clock::now_ms;

use super::*;

const ZONE: ZoneId = ZoneId([9; 16]);

/// For what must come; a test that waits this long has failed.
const LONG: Duration = Duration::from_secs(120);

fn until(what: &str, mut is: impl FnMut() -> bool) {
    until_some(what, || is().then_some(()));
}

fn until_some<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(begun.elapsed() < LONG, "in vain: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn id(n: u8) -> NodeId {
    NodeId([n; 16])
}

/// A node's disk.
struct Disk {
    dir: tempfile::TempDir,
    identity: Arc<NodeIdentity>,
}

impl Disk {
    fn new(n: u8) -> Self {
        Self::of_zone(n, 1)
    }

    fn of_zone(n: u8, owner: u8) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let owner = SigningKey::from_seed(&Secret32([owner; 32]));
        let identity = Arc::new(NodeIdentity::create(dir.path(), id(n), 1, &owner).unwrap());
        Self { dir, identity }
    }

    fn peer(&self, address: &str) -> Peer {
        Peer { address: address.into(), public_key: STANDARD.encode(self.identity.public_key()) }
    }

    fn store(&self) -> Store {
        let path = self.dir.path().join("zone.redb");
        let open = |p: &Path| if p.exists() { Store::open(p) } else { Store::create(p) };
        // The last run's file is free when its last call has ended.
        let begun = Instant::now();
        loop {
            match open(&path) {
                Err(StoreError::Busy) if begun.elapsed() < LONG => {
                    std::thread::sleep(Duration::from_millis(5));
                }
                opened => return opened.unwrap(),
            }
        }
    }

    fn start(&self, introduced: &[&Cluster]) -> Cluster {
        self.start_at("127.0.0.1:0", introduced)
    }

    fn start_at(&self, listen: &str, introduced: &[&Cluster]) -> Cluster {
        let settings = ClusterSettings {
            zone: ZONE,
            listen: listen.parse().unwrap(),
            address: String::new(),
            discovery: false,
            snapshots: self.dir.path().join("snapshots"),
            home: self.dir.path().to_owned(),
            incarnation: zoneward_zone::home::next_incarnation(self.dir.path()).unwrap(),
            introduced: introduced
                .iter()
                .map(|c| (c.node(), Peer { address: c.address(), public_key: c.parts.key.clone() }))
                .collect(),
        };
        Cluster::start(self.store(), self.identity.clone(), settings).unwrap()
    }
}

fn create_zone() -> Command {
    Command::CreateZone {
        zone: ZONE,
        name: "home".into(),
        owner_fingerprint: Digest([1; 32]),
        owner_public: String::new(),
        owner_sign_public: String::new(),
        sector_min_log2: 20,
        sector_max_log2: 36,
        zstd_level: 2,
        secret_epoch: 1,
    }
}

fn add_target(n: u8) -> Command {
    Command::AddTarget {
        target: TargetId([n; 16]),
        name: format!("target {n}"),
        url: format!("file:///mnt/{n}"),
        alias: ZoneAlias([n; 16]),
        domain: None,
        credentials: None,
    }
}

// On a busy machine another node may lead at any time: a command may then be of unknown outcome, and is looked for.

/// Brings a target into the zone by way of this node.
fn bring(node: &Cluster, target: u8) {
    until("a target is known", || node.propose(&add_target(target)).is_ok() || knows(node, target));
}

fn knows(node: &Cluster, target: u8) -> bool {
    node.linearizable().is_ok_and(|s| s.targets.contains_key(&TargetId([target; 16])))
}

fn state(node: &Cluster) -> Arc<State> {
    until_some("a node is sure of its state", || node.linearizable().ok())
}

/// Lets one more node in, with a vote.
fn welcome(nodes: &mut Vec<Cluster>, disk: &Disk) {
    let new = disk.start(&[&nodes[0]]);
    let id = new.node();
    let known = |n: &Cluster| n.parts.consensus.known().contains_key(&id);
    until("it is known", || nodes.iter().any(|n| n.add(id, disk.peer(&new.address())).is_ok() || known(n)));
    let votes = |n: &Cluster| matches!(n.electorate(), (voters, true) if voters.contains(&id));
    until("it has a vote", || nodes.iter().any(|n| n.promote(id).is_ok() || votes(n)));
    nodes.push(new);
}

/// A zone of this many nodes, all voters.
fn zone(n: u8) -> (Vec<Disk>, Vec<Cluster>) {
    let disks: Vec<Disk> = (1..=n).map(Disk::new).collect();
    disks[0].store().propose(1, id(1), create_zone()).unwrap();
    let mut nodes = vec![disks[0].start(&[])];
    until("one node leads itself", || nodes[0].metrics().role == RaftRole::Leader);
    until("its address is known", || nodes[0].parts.consensus.known()[&id(1)].address == nodes[0].address());
    disks[1..].iter().for_each(|disk| welcome(&mut nodes, disk));
    (disks, nodes)
}

fn leader(nodes: &[Cluster]) -> Option<usize> {
    nodes.iter().position(|n| n.metrics().role == RaftRole::Leader)
}

#[ignore = "slow"]
#[test]
fn commands_come_through_on_every_node_and_survive_the_leader() {
    let (disks, mut nodes) = zone(3);
    for (i, node) in nodes.iter().enumerate() {
        bring(node, i as u8 + 1);
    }
    // The same name again: a refusal travels back from the leader.
    let again = Command::AddTarget {
        target: TargetId([77; 16]),
        name: "target 1".into(),
        url: "file:///mnt/77".into(),
        alias: ZoneAlias([77; 16]),
        domain: None,
        credentials: None,
    };
    let answer = until_some("an answer", || match nodes[2].propose(&again) {
        Err(CommandError::Unknown | CommandError::NoLeader) => None,
        answer => Some(answer),
    });
    assert!(matches!(answer, Err(CommandError::Refused { .. })), "{answer:?}");
    for node in &nodes {
        assert_eq!(state(node).targets.len(), 3);
    }
    let gone = until_some("a leader", || leader(&nodes));
    drop(nodes.remove(gone));
    let begun = Instant::now();
    bring(&nodes[0], 4);
    println!("leader gone to next commit: {:?}", begun.elapsed());
    // It comes back at another address, which it tells the leader.
    let back = disks[gone].start(&[]);
    until("it catches up", || back.view().targets.len() == 4);
    until("its address is known", || nodes[0].parts.consensus.known()[&back.node()].address == back.address());
    assert_eq!(state(&back).targets.len(), 4);
}

/// Answers with the report of an idle node.
struct TellsTime(NodeId);

impl RpcHandler for TellsTime {
    fn handle(&self, _: NodeId, _: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, CallRefusal>> {
        let report = serde_json::json!({
            "node": self.0, "version": "", "incarnation": 1, "started_ms": 0, "at_ms": now_ms(),
            "role": "", "term": 0, "applied": 0, "steps": [], "away": {},
        });
        Box::pin(async move { Ok(report.to_string().into_bytes()) })
    }
}

#[test]
fn the_first_command_after_a_long_pause_gets_the_date_of_today() {
    for is_forwarded in [false, true] {
        let (_disks, nodes) = zone(2);
        for node in &nodes {
            node.services().serve(kind::REPORT, Arc::new(TellsTime(node.node())));
        }
        let leading = until_some("a leader", || leader(&nodes));
        let sender = &nodes[if is_forwarded { 1 - leading } else { leading }];
        let begun_ms = now_ms();
        assert!(state(sender).last_time_ms < begun_ms - 2 * SLACK_MS);
        bring(sender, 1);
        let added_ms = state(sender).targets[&TargetId([1; 16])].added_ms;
        assert!(added_ms > begun_ms - SLACK_MS, "forwarded: {is_forwarded}, dated {added_ms}");
    }
}

#[test]
fn the_only_voter_dates_its_first_command_today_while_the_other_device_is_off() {
    let (disks, mut nodes) = zone(1);
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    nodes[0].add(id(2), Disk::new(2).peer(&silent.local_addr().unwrap().to_string())).unwrap();
    nodes.clear();
    let voter = disks[0].start(&[]);
    let begun_ms = now_ms();

    // The zone has no record of this node, and refuses its start. The entry is dated all the same.
    let started = voter.propose(&Command::StartNode { incarnation: 2, version: String::new() });
    assert!(matches!(started, Err(CommandError::Refused { .. })), "{started:?}");
    assert!(state(&voter).last_time_ms < begun_ms - 2 * SLACK_MS, "a start moved the time by an unchecked clock");

    bring(&voter, 1);
    let added_ms = state(&voter).targets[&TargetId([1; 16])].added_ms;
    assert!(added_ms > begun_ms - SLACK_MS, "dated {added_ms}");
}

#[ignore = "slow"]
#[test]
fn a_zone_that_lost_its_majority_finds_devices_that_come_back_elsewhere() {
    let (disks, mut nodes) = zone(3);
    nodes.truncate(1);
    // Its log is the longest after this write: only it can lead from now on.
    assert!(nodes[0].propose(&add_target(1)).is_err());
    let back = disks[1].start(&[]);
    until("both agree again", || back.linearizable().is_ok() && nodes[0].linearizable().is_ok());
    until("its address is known", || nodes[0].parts.consensus.known()[&back.node()].address == back.address());
}

#[ignore = "slow"]
#[test]
fn a_removed_node_is_cut_off_at_once_and_a_stranger_never_gets_in() {
    let (disks, mut nodes) = zone(3);
    let removed = nodes.remove(2);
    let gone = |n: &Cluster| !n.parts.consensus.known().contains_key(&removed.node());
    until("it is removed", || nodes.iter().chain([&removed]).any(|n| n.remove(removed.node()).is_ok() || gone(n)));
    until("all know", || nodes.iter().all(gone));
    let before = nodes[0].view().revision;
    assert!(matches!(removed.propose(&add_target(1)), Err(CommandError::Unknown | CommandError::NoLeader)));
    // With its disk and its old key it asks the others whom it knows: none of them listens.
    drop(removed);
    let back = disks[2].start(&[]);
    assert!(back.linearizable().is_err());
    assert!(nodes[0].view().targets.is_empty());
    // A node of another zone that knows all addresses, and one that was never added.
    for stranger in [Disk::of_zone(2, 2), Disk::new(4)] {
        let node = stranger.start(&[&nodes[0], &nodes[1]]);
        let call = node.parts.endpoint.call(id(1), kind::ANNOUNCE, b"127.0.0.1:9", Duration::from_secs(2));
        assert!(node.block(call).is_err());
    }
    bring(&nodes[1], 2);
    assert!(state(&nodes[0]).revision > before);
}

#[ignore = "slow"]
#[test]
fn a_node_that_was_away_while_the_members_changed_finds_back() {
    let (disks, mut nodes) = zone(3);
    // Node 3 is away while 4 and 5 join and 2 leaves; 1 then stops leading, so that only 4 or 5 can.
    drop(nodes.remove(2));
    let mut more: Vec<Disk> = [4, 5].into_iter().map(Disk::new).collect();
    more.iter().for_each(|disk| welcome(&mut nodes, disk));
    bring(&nodes[0], 1);
    let first_at = nodes[0].address();
    drop(nodes.remove(0));
    // Nobody else gets its address meanwhile.
    let kept = until_some("its address is free", || UdpSocket::bind(&first_at).ok());
    // 2, 4 and 5 of five are left.
    until("another one leads", || leader(&nodes).is_some());
    // 3 knows 1 and 2 alone.
    let back = disks[2].start(&[]);
    until("it hears the leader", || {
        let leads = leader(&nodes).map(|i| nodes[i].node());
        back.view().targets.len() == 1 && leads.is_some() && back.metrics().leader == leads
    });
    drop(kept);
    let first = disks[0].start_at(&first_at, &[]);
    until("the first is back too", || first.metrics().leader.is_some());
    more.clear();
}
