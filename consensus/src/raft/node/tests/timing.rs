//! How long a zone is without a leader, and what must not unseat one.

use zoneward_base::message::Text;

use super::*;
use crate::sim::net::Weather;

/// Measures from the leader's power cut to the next command that counts, over many seeds.
#[ignore = "slow"]
#[tokio::test(start_paused = true)]
async fn a_lost_leader_is_replaced_in_well_under_two_seconds() {
    let mut took = Vec::new();
    for seed in 100..140 {
        let mut cluster = Cluster::new(seed, FAIR);
        three(&mut cluster).await;
        sleep(Duration::from_millis(3000 + 37 * (seed - 100))).await;
        cluster.crash(1).await;
        let begun = tokio::time::Instant::now();
        let nodes = [cluster.node(2), cluster.node(3)];
        'lost: loop {
            for node in &nodes {
                if node.propose(3000, &s::add_target(2, None)).await.is_ok() {
                    break 'lost;
                }
            }
            sleep(Duration::from_millis(5)).await;
        }
        took.push(begun.elapsed().as_millis());
    }
    took.sort_unstable();
    let (median, most) = (took[took.len() / 2], took[took.len() - 1]);
    println!("leader lost to next commit: median {median} ms, longest {most} ms");
    assert!(median < 1_500 && most < 4_000, "{took:?}");
}

/// The others would wait for the next heartbeat of a leader that rests.
#[tokio::test(start_paused = true)]
async fn a_leader_that_restarts_in_its_rest_causes_an_election_before_that_would_end() {
    let mut cluster = Cluster::new(161, FAIR);
    let term = three(&mut cluster).await.metrics().term;
    sleep(Duration::from_millis(limits::REST_AFTER_MS + 1_500)).await;
    cluster.crash(1).await;
    cluster.start(1).await;
    let begun = tokio::time::Instant::now();
    // Its question makes the others impatient too, so any of the three may win.
    let leader = new_leader(&cluster, &[1, 2, 3]).await;
    assert!(leader.metrics().term > term && begun.elapsed() < Duration::from_millis(2_500), "{:?}", begun.elapsed());
}

/// Signs of life must not keep a leader whose disk hangs.
#[tokio::test(start_paused = true)]
async fn a_leader_stays_on_a_slow_disk_and_is_replaced_on_one_that_hangs() {
    let mut cluster = Cluster::new(160, FAIR);
    let old = three(&mut cluster).await;
    let set = |c: &Consensus, ms| c.0.storage.slowness().sync_ms.store(ms, std::sync::atomic::Ordering::Relaxed);
    let term = old.metrics().term;
    cluster.running().iter().for_each(|c| set(c, 3_000));
    old.propose(2000, &s::add_target(1, None)).await.unwrap();
    assert!(cluster.running().iter().all(|c| c.metrics().term == term));
    set(&old, 3_600_000);
    assert!(old.propose(2000, &s::add_target(2, None)).await.is_err());
    assert!(new_leader(&cluster, &[2, 3]).await.metrics().term > term);
}

/// The leader stays for ten minutes on long lines with some loss.
#[ignore = "slow"]
#[tokio::test(start_paused = true)]
async fn long_lines_do_not_unseat_a_leader() {
    for seed in 140..146 {
        let mut cluster = Cluster::new(seed, FAIR);
        let leader = three(&mut cluster).await;
        let term = leader.metrics().term;
        cluster.net.calm(Weather { delay_us: (30_000, 50_000), lost: 2, ..FAIR });
        let mut written = 0;
        for k in 0..600 {
            sleep(Duration::from_secs(1)).await;
            written += u32::from(leader.propose(3000 + k, &s::put_source(1, b"/home/ann", 17)).await.is_ok());
        }
        assert_eq!((leader.metrics().term, leader.metrics().role), (term, RaftRole::Leader), "seed {seed}");
        assert_eq!(written, 600, "seed {seed}");
        assert!(leader.linearizable().await.is_ok(), "seed {seed}");
    }
}

/// On a slow line, the longest command takes seconds: far longer than a follower waits for a heartbeat.
#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_long_command_on_a_slow_line_keeps_its_leader() {
    for seed in 150..154 {
        let mut cluster = Cluster::new(seed, FAIR);
        let leader = three(&mut cluster).await;
        let term = leader.metrics().term;
        // 4 Mbit/s.
        cluster.net.calm(Weather { delay_us: (5_000, 20_000), rate: 500, ..FAIR });
        let warning = "x".repeat(limits::WARNING_LEN_MAX);
        let stats = zoneward_model::records::TaskStats::default();
        let long = Command::FinishTask {
            checkpoint: s::checkpoint(1),
            source: s::source(1),
            stats,
            warnings: vec![Text::plain(warning); 1500],
            ground: None,
            entries: 1,
        };
        let begun = tokio::time::Instant::now();
        assert!(leader.propose(3000, &long).await.is_ok(), "seed {seed}");
        let took = begun.elapsed();
        assert!(took > Duration::from_secs(2), "{took:?}: it was no slow line");
        sleep(Duration::from_secs(20)).await;
        assert_eq!((leader.metrics().term, leader.metrics().role), (term, RaftRole::Leader), "seed {seed}");
        alike(&cluster.running()).await;
    }
}
