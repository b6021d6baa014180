//! Idle nodes doze, and lose no time by it. The clock is simulated.

use tokio::time::Instant;

use super::*;

async fn enter_idle(cluster: &Cluster) {
    sleep(Duration::from_millis(limits::REST_AFTER_MS + 20_000)).await;
    assert!(cluster.running().iter().all(|node| node.doze().is_on()));
}

/// Counts the turns of a polling loop within a minute.
async fn looks_in_a_minute(node: &Consensus) -> u32 {
    let begun = Instant::now();
    let mut looks = 0;
    while begun.elapsed() < Duration::from_secs(60) {
        node.doze().nap(Duration::from_millis(100)).await;
        looks += 1;
    }
    looks
}

#[tokio::test(start_paused = true)]
async fn an_idle_zone_idles_until_an_entry_comes() {
    let mut cluster = Cluster::new(170, FAIR);
    let leader = three(&mut cluster).await;
    let term = leader.metrics().term;
    enter_idle(&cluster).await;
    for node in cluster.running() {
        assert!(looks_in_a_minute(&node).await <= 7);
    }
    leader.propose(3000, &s::add_target(2, None)).await.unwrap();
    sleep(Duration::from_millis(limits::HEARTBEAT_MS)).await;
    assert!(cluster.running().iter().all(|node| !node.doze().is_on()));
    enter_idle(&cluster).await;
    assert_eq!(leader.metrics().term, term);
}

#[tokio::test(start_paused = true)]
async fn work_replaces_a_leader_that_died_in_its_rest_as_quickly_as_any() {
    for second in 0..4 {
        let mut cluster = Cluster::new(171 + second, FAIR);
        three(&mut cluster).await;
        enter_idle(&cluster).await;
        sleep(Duration::from_secs(second)).await;
        cluster.crash(1).await;
        let begun = Instant::now();
        assert!(cluster.node(2).propose(3000, &s::add_target(2, None)).await.is_err());
        new_leader(&cluster, &[2, 3]).await;
        assert!(begun.elapsed() < Duration::from_secs(2), "{:?}", begun.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_leader_is_replaced_without_work_too() {
    let mut cluster = Cluster::new(175, FAIR);
    three(&mut cluster).await;
    enter_idle(&cluster).await;
    cluster.crash(1).await;
    sleep(Duration::from_secs(7)).await;
    assert!(leader_of(&cluster.running()).is_some());
}

#[tokio::test(start_paused = true)]
async fn a_resting_leader_that_is_needed_keeps_the_lead() {
    let mut cluster = Cluster::new(176, FAIR);
    let leader = three(&mut cluster).await;
    let term = leader.metrics().term;
    for node in cluster.running() {
        enter_idle(&cluster).await;
        node.roll_call().await.unwrap();
        for _ in 0..100 {
            sleep(Duration::from_millis(50)).await;
            assert!(cluster.running().iter().all(Consensus::takes_part));
        }
    }
    assert_eq!(leader.metrics().term, term);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_off_catches_up_at_once() {
    let mut cluster = Cluster::new(177, FAIR);
    let leader = three(&mut cluster).await;
    cluster.crash(3).await;
    let revision = leader.propose(3000, &s::add_target(2, None)).await.unwrap().revision;
    enter_idle(&cluster).await;
    let back = cluster.start(3).await;
    sleep(Duration::from_secs(2)).await;
    assert_eq!(back.view().revision, revision);
}

#[tokio::test(start_paused = true)]
async fn nodes_that_are_cut_off_idle_and_find_each_other_again() {
    let mut cluster = Cluster::new(178, FAIR);
    three(&mut cluster).await;
    cluster.net.isolate(&[n(3)]);
    cluster.crash(1).await;
    enter_idle(&cluster).await;
    assert!(looks_in_a_minute(&cluster.node(3)).await <= 7);
    cluster.net.heal();
    sleep(Duration::from_millis(limits::IDLE_MS + 3_000)).await;
    assert!(leader_of(&cluster.running()).is_some());
}
