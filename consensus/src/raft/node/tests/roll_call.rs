//! Tests of how a roll call counts a majority.

use super::*;

#[tokio::test(start_paused = true)]
async fn an_election_is_no_lost_majority_and_a_lost_one_is_known_in_time() {
    let mut cluster = Cluster::new(1, FAIR);
    three(&mut cluster).await;
    cluster.crash(1).await;
    for _ in 0..50 {
        assert_eq!(cluster.node(2).roll_call().await, Ok(()));
        sleep(Duration::from_millis(50)).await;
    }
    cluster.crash(3).await;
    let begun = tokio::time::Instant::now();
    assert_eq!(cluster.node(2).roll_call().await, Err([n(1), n(3)].into()));
    assert!(begun.elapsed() < Duration::from_millis(3_500));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_reaches_only_the_leader_goes_by_what_the_leader_hears() {
    let mut cluster = Cluster::new(2, FAIR);
    let leader = three(&mut cluster).await;
    let learner = cluster.start(4).await;
    leader.add_learner(n(4), Peer::default()).await.unwrap();
    alike(&cluster.running()).await;
    cluster.net.cut(n(4), n(2));
    cluster.net.cut(n(4), n(3));
    assert_eq!(learner.roll_call().await, Ok(()));
    cluster.crash(2).await;
    cluster.crash(3).await;
    until("the leader misses them", || !leader.takes_part()).await;
    assert_eq!(learner.roll_call().await, Err([n(2), n(3)].into()));
}
