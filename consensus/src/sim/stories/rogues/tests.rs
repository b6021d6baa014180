use zoneward_model::commands::apply::authority::TABLE;

use super::*;
use crate::sim::{Story, simulate};

#[ignore = "slow"]
#[test]
fn rogues_change_nothing_that_needs_the_owner() {
    let mut total = Report::default();
    for seed in 0..3 {
        let report = simulate(Plan { story: Story::Rogues, minutes: 10, ..Plan::of(seed) });
        assert_eq!(report.broken, None, "seed {seed}");
        total.add(&report);
    }
    println!("{total:#?}");
    let snapshots = ["forged snapshot", "snapshot that takes backups away"];
    for fault in ["command of a rogue", "rogue leads", "stranger in the membership"].into_iter().chain(snapshots) {
        assert!(total.faults.get(fault).is_some_and(|n| *n > 10), "too few of: {fault}");
    }
    assert!(total.work["commands of rogues that count"] > 100 && total.work["signatures of the owner"] > 100);
}

#[tokio::test(start_paused = true)]
async fn rogues_know_every_command_of_the_table() {
    let zone = Zone::found(0).await;
    let state = zone.leader().await.view();
    let mut all = [commands::EVERYDAY.clone(), zone.owners_commands()].concat();
    all.extend((0..20).flat_map(|_| zone.self_signed(&state)).chain(zone.wrapped(&state, Command::Wiped {})));
    let kinds: BTreeSet<String> =
        all.iter().map(|c| serde_json::to_value(c).unwrap()["kind"].as_str().unwrap().to_owned()).collect();
    assert_eq!(kinds, TABLE.iter().flat_map(|row| row.0).map(|name| s::kind_of(name)).collect());
    zone.end();
}

#[tokio::test(start_paused = true)]
async fn a_node_that_slept_follows_a_leader_that_the_owner_let_in_meanwhile() {
    let mut zone = Zone::found(0).await;
    zone.honest().await;
    zone.cluster.crash(4).await;
    let first = zone.leader().await;
    let add = roster::by_owner(&first.view(), &s::owner(), id(1), Some(s::add_node(5))).unwrap();
    assert!(zone.write(&first, id(1), &add).await);
    zone.start(5).await;
    first.add_learner(id(5), Peer::default()).await.unwrap();
    let (from, to) = (first.metrics().voters, [1, MEMBER, 5].map(id).into());
    first.make_move(VoteMove::Votes { from, to }).await.unwrap();
    first.make_move(VoteMove::Lead(id(5))).await.unwrap();
    until("the new node leads", || zone.cluster.node(5).role() == RaftRole::Leader).await;
    zone.start(4).await;
    until("the sleeper catches up", || zone.cluster.node(4).view().nodes.contains_key(&id(5))).await;
    assert_eq!(zone.cluster.node(4).leader(), Some(id(5)));
    zone.end();
}
