//! Short runs, for every change of the code. `chaos-tests simulate` runs many more.

use super::*;

/// Runs eleven seeds of five minutes each. The last one loses a disk, which is rare.
#[ignore = "slow"]
#[test]
fn zones_keep_all_invariants_under_faults() {
    let mut total = Report::default();
    for seed in (0..SEEDS).chain([18]) {
        let report = simulate(Plan { minutes: 5, ..Plan::of(seed) });
        assert_eq!(report.broken, None, "chaos-tests simulate --minutes 5 --seed {seed}");
        total.add(&report);
    }
    println!("{:.2} cluster-hours: {total:#?}", total.hours());
    // If a planned fault never happened, or an outcome never came, the runs would prove nothing.
    for fault in [
        "change of loss and delay",
        "clock jump",
        "clock off by years",
        "crash",
        "crash of all nodes",
        "crash of the leader",
        "device asleep in its backup",
        "disk failure",
        "disk lost for good",
        "entry of a newer release",
        "leader started again at once",
        "messages doubled",
        "messages lost",
        "node added",
        "node removed",
        "node stands still",
        "node updated",
        "one-way cut",
        "partition",
        "power lost in the middle of a write",
    ] {
        assert!(total.faults.get(fault).is_some_and(|n| *n > 0), "no {fault}");
    }
    for work in [
        "acknowledged to clients",
        "checkpoints begun",
        "checkpoints finished",
        "claims",
        "copies stored",
        "differences begun",
        "erasures ordered",
        "heads published",
        "leases ended",
        "leftovers removed",
        "linearizable reads",
        "nodes removed",
        "sectors sealed",
        "sectors staged",
        "snapshots",
        "switches to backups at once",
        "unknown to clients",
        "versions forgotten",
    ] {
        assert!(total.work.get(work).is_some_and(|n| *n > 0), "no {work}");
    }
}

const SEEDS: u64 = 10;

#[ignore = "slow"]
#[test]
fn zones_go_on_in_each_story_of_real_devices() {
    for (seed, fault) in [
        (11, "crash on slow disks"),
        (31, "device off for a night"),
        (12, "all clocks ahead"),
        (14, "device back where it cannot dial"),
        (13, "node updated"),
        (22, "all known devices replaced"),
        (29, "state refetched"),
        (21, "leader put back"),
        (20, "live device cut off"),
    ] {
        let report = simulate(Plan { minutes: 5, ..Plan::of(seed) });
        assert_eq!(report.broken, None, "chaos-tests simulate --minutes 5 --seed {seed}");
        assert!(report.faults.contains_key(fault), "no {fault}");
    }
}

#[ignore = "slow"]
#[test]
fn no_target_loses_a_backup_while_others_are_away_or_dead() {
    let mut total = Report::default();
    for seed in 0..100 {
        let report = simulate(Plan { story: Story::Outages, minutes: 10, ..Plan::of(seed) });
        assert_eq!(report.broken, None, "chaos-tests simulate --story Outages --seed {seed}");
        total.add(&report);
    }
    for fault in [
        "disks swapped",
        "file lost on a target",
        "silent target counted as lost",
        "target away",
        "target dead",
        "target evacuated",
        "target full",
        "target paused",
        "target slow",
    ] {
        assert!(total.faults.contains_key(fault), "no {fault}");
    }
    for work in [
        "backups confirmed on a target",
        "backups that stored content again",
        "erasures cancelled",
        "erasures confirmed on a target",
        "histories separated",
        "leftovers removed",
        "policies confirmed",
        "policies of sources set",
        "rewrites abandoned for a target",
        "rewrites stored",
        "sources lowered",
        "sources moved",
        "versions forgotten",
        "versions undeleted",
    ] {
        assert!(total.work.get(work).is_some_and(|n| *n > 0), "no {work}");
    }
}

#[ignore = "slow"]
#[test]
fn seeds_that_once_failed_do_not_fail_again() {
    for seed in regressions() {
        assert_eq!(simulate(Plan::of(*seed)).broken, None, "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn a_seed_gives_the_same_run_each_time_on_any_thread() {
    let run = |seed| std::thread::spawn(move || simulate(Plan { minutes: 3, ..Plan::of(seed) }));
    let (a, b, other) = (run(1), run(1), run(4));
    let (a, b, other) = (a.join().unwrap(), b.join().unwrap(), other.join().unwrap());
    assert_eq!((&a.broken, &other.broken), (&None, &None));
    assert_eq!(a, b);
    assert_ne!(a.trace, other.trace);
}

/// Each planted mistake must be found, by an invariant that fits it.
#[ignore = "slow"]
#[test]
fn planted_mistakes_are_found() {
    let halves: Vec<_> = (0..2).map(|half| std::thread::spawn(move || not_found(half))).collect();
    let bad: Vec<String> = halves.into_iter().flat_map(|h| h.join().unwrap()).collect();
    assert!(bad.is_empty(), "{bad:#?}");
}

/// Plants every second mistake.
fn not_found(half: usize) -> Vec<String> {
    let mut bad = Vec::new();
    for bug in Bug::ALL.into_iter().skip(half).step_by(2) {
        match planted(bug) {
            Some(Caught { broken: b, seeds, .. }) => {
                let what: String = b.what.chars().take(200).collect();
                println!("{bug:?}: {} in {seeds} seeds: {what}", b.invariant);
                if !found_by(bug).contains(&b.invariant) {
                    bad.push(format!("{bug:?}: {} {what}", b.invariant));
                }
            }
            None => bad.push(format!("{bug:?} was not found")),
        }
    }
    assert_eq!(simulate(Plan { minutes: 1, ..Plan::of(0) }).broken, None, "nothing stays planted");
    bad
}

/// The invariants that may find a mistake first. The seed decides which one does.
fn found_by(bug: Bug) -> &'static [&'static str] {
    match bug {
        Bug::AckBeforeSync | Bug::VoteForgotten => &["C6"],
        Bug::LeaseUnchecked | Bug::GrantedTwice | Bug::ReportUnfenced => &["C3"],
        Bug::CopyBeforeSeal => &["D3"],
        Bug::FollowerRead | Bug::RetriedBlindly => &["C2"],
        Bug::LocalClock | Bug::AppliedTwice | Bug::SnapshotWithoutLeases => &["C5"],
        Bug::UnknownSkipped => &["C8"],
        Bug::OldStartClaims => &["C7"],
        // Nobody takes over the work of a removed node, so the zone does not come to rest.
        Bug::RemovedClaims => &["C7", "L1"],
        Bug::WipedReturns => &["C1", "C6", "C7"],
        Bug::MuteWhileWriting | Bug::SlowVotesDropped => &["L2"],
        Bug::SleepersPromoted => &["L3"],
        Bug::NoteReadRarely | Bug::AddressNotRecorded => &["L4"],
        Bug::LatestClockCounts | Bug::LoneClockStamps | Bug::WrongTimeKept => &["T1"],
        Bug::CopiesStayAhead => &["T2"],
        Bug::SilentCountsAsNew | Bug::NewCommandAtOldLevel => &["C8"],
        Bug::ReadsAnySource => &["S1"],
        Bug::OvertakenKeepsNumber => &["S2"],
        Bug::WaitsForSleeper | Bug::SleeperGivenUp => &["L5"],
        Bug::OpenCheckpointFreed => &["D6"],
        Bug::SealedForgotten => &["C4", "S2"],
        Bug::OwnerNotAsked
        | Bug::WitnessPromoted
        | Bug::AnyListCounts
        | Bug::OwnerKeyUnbound
        | Bug::OlderRosterInstalled
        | Bug::UnsignedWipeCounts
        | Bug::CutOffNodeReturns => &["A1"],
        Bug::RosterSignatureUnchecked => &["A1", "A2"],
        Bug::SnapshotUnchecked => &["A1", "A5"],
        Bug::SnapshotDropsBackups | Bug::SnapshotTimeBelieved | Bug::LastWordUnchecked => &["A5"],
        // A witness may be the first to use a signature again.
        Bug::OldSignatureCounts => &["A1", "A2"],
        Bug::WitnessObeyed => &["A2"],
        Bug::StrangerLinked => &["A3"],
        Bug::VoteSignedAway | Bug::StrangerVotes => &["A4"],
        Bug::HoldPruned | Bug::UnsureChainUsed | Bug::AdoptedTwice | Bug::OlderReadingWins => &["X4"],
        Bug::HeadWaitsForAbsent => &["X1"],
        Bug::BuildsOnAbsent | Bug::DiskHoldIgnored => &["X2"],
        Bug::OldTargetBelieved => &["X3"],
        Bug::AnyRecordAdopted => &["X5"],
        Bug::NeighbourUnused => &["X6"],
        Bug::HistoryUnchecked | Bug::TermResumed | Bug::ReunionIgnored => &["X7"],
        Bug::OldRosterSeats => &["X9"],
        Bug::RefetchUnconfirmed => &["C6", "C7"],
        Bug::CloneRefetches => &["X8"],
        Bug::OpenHandedOn => &["D5", "C3", "C4"],
        Bug::ChallengeOverlooked | Bug::OldChallengeCounts => &["M1"],
        Bug::HoldKeepsTurn => &["M1", "M2"],
        Bug::StaleMirrorSwitched => &["M2"],
        Bug::EachMomentNoted => &["J1"],
        Bug::UnknownJournalPassed | Bug::JournalBaseForgotten => &["J2", "J3"],
        Bug::JournalNotCounted | Bug::DeadJournalWaits => &["J2", "J4"],
        Bug::RunWithoutBase => &["J5"],
        Bug::RemovedWriterCounts | Bug::FormerWriterNotEnded => &["J3"],
    }
}
