//! - X6: a device that reaches a voter, and not the leader, gets the log.
//! - X7: no node applies an entry on top of another history. Both sides learn of a fork, and a reunion ends it.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use zoneward_model::commands::Command;
use zoneward_model::membership::fork_merge::ForkMerge;
use zoneward_model::records::State;
use zoneward_model::samples as s;

use super::{Failure, demand};
use crate::raft::{Consensus, Peer};
use crate::sim::net::{Cluster, n, until};
use crate::store::faulty_disk::Trial;

/// The time in which a fork must be noticed.
const NOTICED: Duration = Duration::from_secs(15);
/// The time in which the lead must have moved.
const MOVED: Duration = Duration::from_secs(60);
/// Seconds of quiet before a fault. After the longer ones the leader rests.
const QUIET: [u64; 4] = [0, 1, 20, 90];

async fn within(time: Duration, so: impl Fn() -> bool) -> bool {
    let begun = Instant::now();
    while !so() && begun.elapsed() < time {
        sleep(Duration::from_millis(50)).await;
    }
    so()
}

async fn start(cluster: &mut Cluster, id: u64) -> Consensus {
    let store = cluster.open(id).unwrap();
    cluster.begin(id, store).await.unwrap()
}

/// Starts node 1, which has the only vote.
async fn lead(cluster: &mut Cluster) -> Consensus {
    let first = start(cluster, 1).await;
    until("the only voter leads", || first.leader() == Some(n(1))).await;
    first
}

/// Three nodes, of which the first ones have votes.
async fn found(cluster: &mut Cluster, voters: u64) -> Consensus {
    let mut store = cluster.open(1).unwrap();
    for command in s::owned_story().into_iter().chain([2, 3].map(s::add_node)) {
        store.propose(1000, n(1), command).unwrap();
    }
    drop(store);
    let first = lead(cluster).await;
    for id in 2..=3 {
        start(cluster, id).await;
        first.add_learner(n(id), Peer::default()).await.unwrap();
        if id <= voters {
            first.promote(n(id)).await.unwrap();
        }
    }
    first
}

async fn rename(leader: &Consensus, side: &str, times: u64) {
    for nth in 0..times {
        let name = Command::SetZone { name: Some(format!("{side}{nth}")), sector_min_log2: None, zstd_level: None };
        leader.propose(2000, &name).await.unwrap();
    }
}

async fn be_quiet(cluster: &Cluster) {
    sleep(Duration::from_secs(QUIET[cluster.net.roll(4) as usize])).await;
}

/// The only voter goes back to a copy of its disk. Node 2 has seen more, node 3 has not.
pub(super) async fn put_back(cluster: &mut Cluster) -> Result<(), Failure> {
    let (net, nas) = (cluster.net.clone(), found(cluster, 1).await);
    until("all have the log", || cluster.running().iter().all(|c| c.view().revision == nas.view().revision)).await;
    cluster.crash(3).await;
    cluster.crash(1).await;
    let image = Trial::of(cluster.disks[&n(1)].disk().live.clone());
    let (nas, laptop) = (lead(cluster).await, cluster.node(2));
    rename(&nas, "a", 1 + net.roll(5)).await;
    until("the laptop has the log", || laptop.view().revision == nas.view().revision).await;
    be_quiet(cluster).await;
    let before = s::hash(&laptop.view());
    cluster.crash(1).await;
    cluster.disks.insert(n(1), image);
    net.cut(n(1), n(2));
    net.cut(n(2), n(1));
    let nas = lead(cluster).await;
    rename(&nas, "b", net.roll(10)).await;
    // A machine needs this long to start.
    sleep(Duration::from_secs(10)).await;
    net.heal();
    let desktop = start(cluster, 3).await;
    let is_noticed = within(NOTICED, || laptop.is_forked() && nas.forked_members() == [n(2)].into()).await;
    demand(s::hash(&laptop.view()) == before, "X7", "the laptop applied entries of another history")?;
    demand(is_noticed, "X7", "a side does not notice the fork")?;
    let follows = within(NOTICED, || desktop.view() == nas.view() && !desktop.is_forked()).await;
    demand(follows, "X7", "a node that has only the common history does not follow")?;
    reunite(cluster, &nas).await;
    demand(
        within(NOTICED, || laptop.yields() && desktop.yields()).await,
        "X7",
        "a node keeps its state after a reunion",
    )
}

/// The leader of three voters goes back to a copy of its disk, and wants to write before it meets the others.
pub(super) async fn leader_put_back(cluster: &mut Cluster) -> Result<(), Failure> {
    let net = cluster.net.clone();
    let nas = found(cluster, 3).await;
    rename(&nas, "common", 1).await;
    let image = Trial::of(cluster.disks[&n(1)].disk().live.clone());
    rename(&nas, "a", 1 + net.roll(5)).await;
    let name = nas.view().zone.as_ref().map(|zone| zone.name.clone());
    be_quiet(cluster).await;
    net.isolate(&[n(1)]);
    cluster.crash(1).await;
    cluster.disks.insert(n(1), image);
    let nas = start(cluster, 1).await;
    sleep(Duration::from_millis(10)).await;
    let (writer, moves) = (nas.clone(), net.roll(2) == 0);
    tokio::spawn(async move {
        if moves {
            drop(writer.set_peer(n(1), Peer { address: "elsewhere:1".into(), ..Peer::default() }).await);
        } else {
            drop(writer.propose(2000, &s::add_target(9, None)).await);
        }
    });
    sleep(Duration::from_secs(net.roll(2) * 10)).await;
    net.heal();
    let is_whole = |node: &Consensus| node.view() == nas.view() && node.takes_part() && !node.is_forked();
    let has_all = || nas.view().zone.as_ref().map(|zone| zone.name.clone()) == name;
    let agree = within(NOTICED, || has_all() && cluster.running().iter().all(is_whole)).await;
    demand(agree, "X7", "the leader that was put back does not get the state of the others")
}

/// Gives node 1 a new generation, as `zone reunite` does.
async fn reunite(cluster: &mut Cluster, nas: &Consensus) {
    let (mut state, members) = (State::clone(&nas.view()), nas.known());
    cluster.crash(1).await;
    cluster.disks.remove(&n(1));
    let zone = state.zone.as_mut().unwrap();
    zone.generation += 1;
    zone.reunion = Some(ForkMerge::signed(zone.id, zone.generation, n(1), &s::owner()));
    drop(cluster.open(1).unwrap().seeded(state, n(1), members).unwrap());
    lead(cluster).await;
}

/// Node 3, with or without a vote, loses its link to the leader.
pub(super) async fn stranded(cluster: &mut Cluster) -> Result<(), Failure> {
    let voters = 2 + cluster.net.roll(2);
    let (leader, laptop) = (found(cluster, voters).await, cluster.node(3));
    until("the laptop has the log", || laptop.view().revision == leader.view().revision).await;
    be_quiet(cluster).await;
    cluster.net.cut(n(1), n(3));
    cluster.net.cut(n(3), n(1));
    rename(&leader, "a", 1).await;
    let revision = leader.view().revision;
    demand(within(MOVED, || laptop.view().revision >= revision).await, "X6", "the laptop gets no entries")
}
