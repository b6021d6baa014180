//! A leader goes back to a copy of its disk, and knows nothing of the entries that it wrote since.

use openraft::raft::AppendEntriesRequest;
use zoneward_model::planted::Planted;

use super::*;
use crate::store::faulty_disk::Trial;

fn elsewhere() -> Peer {
    Peer { address: "elsewhere:1".into(), ..Peer::default() }
}

/// Node 1 leads, and all apply what it writes. Then it is off, cut off, and has its disk from before that.
async fn put_back(cluster: &mut Cluster, write: impl AsyncFnOnce(&Consensus)) {
    // After this, the disk has the last change of members as committed, and allows another one.
    cluster.node(1).propose(2000, &s::put_source(1, b"/home/ann", 1)).await.unwrap();
    alike(&cluster.running()).await;
    let image = Trial::of(cluster.disks[&n(1)].disk().live.clone());
    write(&cluster.node(1)).await;
    alike(&cluster.running()).await;
    cluster.net.isolate(&[n(1)]);
    cluster.crash(1).await;
    cluster.disks.insert(n(1), image);
}

async fn add_target(leader: &Consensus) {
    leader.propose(2000, &s::add_target(1, None)).await.unwrap();
}

/// Starts node 1 in its old term, as the first two releases do.
async fn resume(cluster: &mut Cluster) -> Consensus {
    let _released = Planted::new(Some(Bug::TermResumed));
    let node = cluster.start(1).await;
    until("it leads", || node.leader() == Some(n(1))).await;
    node
}

/// Found by the harness: the device had a new address, and logged that in the place of a command.
#[tokio::test(start_paused = true)]
async fn it_writes_nothing_in_its_old_term_also_where_no_histories_are_compared() {
    for others in [None, Some(Bug::HistoryUnchecked)] {
        let _released = Planted::new(others);
        let mut cluster = Cluster::new(1, FAIR);
        three(&mut cluster).await;
        put_back(&mut cluster, add_target).await;
        let old = cluster.start(1).await;
        sleep(Duration::from_millis(100)).await;
        assert!(old.set_peer(n(1), elsewhere()).await.is_err());
        new_leader(&cluster, &[2, 3]).await;
        cluster.net.heal();
        alike(&cluster.running()).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn the_next_leader_finds_any_entry_that_was_logged_under_a_used_id() {
    for commands in [0, 1, 3, 40] {
        let mut cluster = Cluster::new(2, FAIR);
        three(&mut cluster).await;
        put_back(&mut cluster, add_target).await;
        let old = resume(&mut cluster).await;
        for _ in 0..commands {
            old.propose(2000, &s::add_target(2, None)).await.unwrap_err();
        }
        old.set_peer(n(1), elsewhere()).await.unwrap_err();
        new_leader(&cluster, &[2, 3]).await;
        cluster.net.heal();
        until(&format!("it refetches after {commands} commands"), || old.has_forgotten()).await;
        assert!(old.view().targets.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_comparison_counts_only_once_the_node_has_stopped_writing() {
    let mut cluster = Cluster::new(3, FAIR);
    three(&mut cluster).await;
    put_back(&mut cluster, add_target).await;
    let old = resume(&mut cluster).await;
    let vote = Vote::new_committed(old.metrics().term + 1, n(2));
    let tell = async |request| wire::decode(&old.serve(n(2), &wire::encode(&request).unwrap()).await).unwrap();
    let beat = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    for leads in [true, false] {
        assert_eq!(old.role() == RaftRole::Leader, leads);
        assert!(matches!(tell(RaftRequest::Compare(vote, None)).await, RaftResponse::Marks(_)));
        let answer = tell(RaftRequest::Next(beat.clone())).await;
        assert_eq!(matches!(answer, RaftResponse::Uncompared), leads, "{answer:?}");
        until("it follows", || old.leader() == Some(n(2))).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_only_voter_finds_a_node_that_applied_a_change_of_members_in_the_place_of_a_command() {
    let mut cluster = Cluster::new(4, FAIR);
    let leader = three(&mut cluster).await;
    for id in [2, 3] {
        leader.demote(n(id)).await.unwrap();
    }
    put_back(&mut cluster, async |leader| leader.set_peer(n(2), elsewhere()).await.unwrap()).await;
    let old = cluster.start(1).await;
    until("it leads", || old.leader() == Some(n(1))).await;
    add_target(&old).await;
    cluster.net.heal();
    until("both sides know of the fork", || old.forked_members().len() == 2 && cluster.node(2).is_forked()).await;
}
