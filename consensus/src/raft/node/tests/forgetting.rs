//! Stores that go back, and the door.

use zoneward_model::membership::roster::{Forgery, TrustAnchor, by_owner};
use zoneward_model::records::MemberState;

use super::*;
use crate::raft::{BootstrapPeer, BootstrapRequest, BootstrapResponse, ResyncError};
use crate::sim::refetches::bootstrap_request;
use crate::store::faulty_disk::Trial;

/// Three voters with a roster.
async fn signed(cluster: &mut Cluster) -> Consensus {
    let mut store = cluster.open(1).unwrap();
    for command in s::owned_story().into_iter().chain([2, 3].map(s::add_node)) {
        store.propose(1000, n(1), command).unwrap();
    }
    store.propose(1000, n(1), by_owner(store.state(), &s::owner(), n(1), None).unwrap()).unwrap();
    let leader = cluster.begin(1, store).await.unwrap();
    until("one node leads itself", || leader.leader() == Some(n(1))).await;
    for id in [2, 3] {
        cluster.start(id).await;
        leader.add_learner(n(id), Peer::default()).await.unwrap();
        leader.promote(n(id)).await.unwrap();
    }
    alike(&cluster.running()).await;
    leader
}

async fn offer(leader: &Consensus) -> crate::raft::SnapshotMeta {
    let answer = bootstrap_request(leader, n(3), BootstrapRequest::Refetch { starts: 7 }).await;
    let BootstrapResponse::Offer(meta) = answer else { panic!("{answer:?}") };
    meta
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_lost_acknowledged_entries_is_told_and_counts_again_after_refetching() {
    let mut cluster = Cluster::new(1, FAIR);
    let leader = signed(&mut cluster).await;
    cluster.crash(3).await;
    let image = Trial::of(cluster.disks[&n(3)].disk().live.clone());
    cluster.start(3).await;
    leader.propose(2000, &s::add_target(8, None)).await.unwrap();
    alike(&cluster.running()).await;
    until("the leader knows that", || leader.metrics().lag[&n(3)] == Some(0)).await;
    cluster.crash(3).await;
    cluster.disks.insert(n(3), image);
    let old = cluster.start(3).await;
    until("it is told", || old.has_forgotten()).await;
    cluster.crash(2).await;
    let alone = leader.propose(2000, &s::add_target(9, None)).await;
    assert!(matches!(alone, Err(ProposeError::Unknown)), "the old store made a majority: {alone:?}");
    let old = old.view();
    cluster.crash(3).await;
    let answer = bootstrap_request(&leader, n(3), BootstrapRequest::Refetch { starts: 7 }).await;
    assert!(matches!(answer, BootstrapResponse::NoLead { has_majority: false, .. }), "{answer:?}");

    cluster.start(2).await;
    let leader = new_leader(&cluster, &[1, 2]).await;
    leader.propose(2000, &s::add_target(10, None)).await.unwrap();
    let (meta, anchor) = (offer(&leader).await, TrustAnchor::of(&leader.view()).unwrap());
    let (disk, starts) = cluster.resync(n(3), (&leader, &meta), (&anchor, &old)).await.unwrap();
    assert_eq!(starts, 7 + limits::STARTS_SKIPPED);
    cluster.disks.insert(n(3), disk);
    cluster.crash(if leader.node() == n(1) { 2 } else { 1 }).await;
    cluster.start(3).await;
    leader.propose(2000, &s::add_target(11, None)).await.unwrap();
    alike(&cluster.running()).await;
}

#[tokio::test(start_paused = true)]
async fn a_refetched_state_is_checked_against_all_that_the_node_still_knows() {
    let mut cluster = Cluster::new(2, FAIR);
    let leader = signed(&mut cluster).await;
    cluster.crash(3).await;
    let (meta, state) = (offer(&leader).await, leader.view());
    let (anchor, none) = (TrustAnchor::of(&state).unwrap(), State::default());
    let mut later = anchor.clone();
    later.roster.as_mut().unwrap().serial += 1;
    let ahead = State { revision: state.revision + 1, ..State::clone(&state) };
    for (anchor, old, why) in [
        (TrustAnchor { owner_sign_public: s::public_key(1), ..anchor.clone() }, &none, Forgery::Keys),
        (TrustAnchor { cut_off: [n(2)].into(), ..anchor.clone() }, &none, Forgery::Node(n(2))),
        (later, &none, Forgery::Older),
        (anchor, &ahead, Forgery::Behind),
    ] {
        let e = cluster.resync(n(3), (&leader, &meta), (&anchor, old)).await.unwrap_err();
        assert!(matches!(&e, ResyncError::Forged(found) if *found == why), "{e}");
    }
    let read = BootstrapRequest::Read { snapshot: meta.snapshot_id, offset: 0 };
    assert!(matches!(bootstrap_request(&leader, n(9), read).await, BootstrapResponse::Stranger));
}

#[tokio::test(start_paused = true)]
async fn only_the_owners_roster_opens_the_door_and_only_for_a_newcomer() {
    let mut cluster = Cluster::new(3, FAIR);
    let leader = signed(&mut cluster).await;
    let away = cluster.node(3);
    let given_up = Command::SetNode { node: n(2), name: None, standing: Some(MemberState::Faulty) };
    leader.propose(2000, &given_up).await.unwrap();
    leader.remove(n(2)).await.unwrap();
    alike(&[leader.clone(), away.clone()]).await;
    let Ok(Command::ByOwner { roster, .. }) = by_owner(&leader.view(), &s::owner(), n(1), Some(s::add_node(4))) else {
        panic!("the owner cannot sign")
    };
    let meets = async |at: &Consensus, key, roster: &zoneward_model::membership::roster::Roster| {
        let visitor = BootstrapPeer { peer: Peer { public_key: s::public_key(key), ..Peer::default() }, member: None };
        let bootstrap_request = BootstrapRequest::Meet { roster: roster.clone(), generation: u32::MAX };
        matches!(at.answer_bootstrap(visitor, bootstrap_request, 2000).await, BootstrapResponse::Welcome)
    };
    let mut forged = roster.clone();
    forged.seats[3].public_key = s::public_key(5);
    assert!(!meets(&away, 5, &forged).await && !meets(&away, 5, &roster).await);
    assert!(!meets(&away, 2, &roster).await, "it was given up, and still has its seat");
    assert!(!meets(&leader, 4, &roster).await, "a leader knows all members");
    assert!(!away.known().contains_key(&n(4)));
    assert!(meets(&away, 4, &roster).await && away.known().contains_key(&n(4)));
    let answer = bootstrap_request(&away, n(4), BootstrapRequest::Refetch { starts: 0 }).await;
    assert!(matches!(answer, BootstrapResponse::Stranger), "its own log does not have the newcomer: {answer:?}");
}
