//! Simulates a whole zone from one seed: nodes, disks, network, workers, operators and clients on a paused clock. First
//! it causes every problem that the zone should survive. Then it ends all trouble, and the zone must recover. Each
//! invariant has its own file.
//!
//! Consensus, store, planner and `apply` are the product's own. Workers, targets and operators are simulated, and send
//! the product's commands.

mod backups;
mod client;
mod device;
pub(crate) mod eyes;
mod links;
pub(crate) mod net;
mod operator;
pub(crate) mod refetches;
mod report;
mod steps;
pub(crate) mod systems;
#[cfg(test)]
mod tests;
mod troubles;
mod versions;
mod voice;
mod worker;
mod world;
mod zone;

mod invariants {
    pub(super) mod acknowledged;
    pub(super) mod copies;
    pub(super) mod fencing;
    pub(super) mod leaders;
    pub(super) mod levels;
    pub(super) mod logs;
    pub(super) mod members;
    pub(super) mod order;
    pub(super) mod promises;
    pub(super) mod reach;
    pub(super) mod redundancy;
    pub(super) mod segments;
    pub(super) mod settle;
    pub(super) mod slots;
    pub(super) mod sources;
    pub(super) mod states;
}

mod stories {
    pub(super) mod apart;
    pub(super) mod clocks;
    pub(super) mod household;
    pub(super) mod mirrors;
    pub(super) mod moves;
    pub(super) mod newcomers;
    pub(super) mod nights;
    pub(super) mod outages;
    pub(super) mod releases;
    pub(super) mod rogues;
    pub(super) mod slow_disks;
}

use std::time::Duration;

use tokio::time::sleep;
use zoneward_base::ids::NodeId;
use zoneward_model::planted::Planted;

use crate::raft::RaftRole;
use crate::store::tables::StoreHeader;

pub use eyes::Broken;
use invariants::{
    acknowledged, copies, fencing, leaders, levels, logs, members, order, promises, reach, redundancy, segments, slots,
    sources, states,
};
pub use report::Report;
use stories::{apart, clocks, mirrors, newcomers, nights, outages, rogues};
use world::World;
pub use zoneward_model::planted::Bug;

/// Milliseconds between two looks at all nodes.
const LOOK_MS: u64 = 50;

/// How much happens in a zone, chosen by the seed. One zone in eight is always busy. Half are quiet, as most real ones
/// are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Calm {
    Busy,
    Steady,
    Quiet,
}

impl Calm {
    fn of(seed: u64) -> Self {
        match seed % 8 {
            0 => Self::Busy,
            1 | 2 | 5 => Self::Steady,
            _ => Self::Quiet,
        }
    }

    /// How many times longer than in a busy zone people and clients wait before they want something.
    fn idle(self) -> u64 {
        match self {
            Self::Busy => 1,
            Self::Steady => 4,
            Self::Quiet => 16,
        }
    }

    /// How many times longer than in a busy zone it takes until something goes wrong.
    fn rare(self) -> u64 {
        if self == Self::Quiet { 4 } else { 1 }
    }
}

/// A zone's scenario, chosen by the seed. All but the first have zones of their own, because their invariants
/// demand progress, which other faults may rightly prevent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Story {
    Faults,
    SlowDisks,
    Nights,
    Clocks,
    Moves,
    Releases,
    Household,
    Rogues,
    Newcomers,
    Refetches,
    Apart,
    Mirrors,
    Outages,
}

impl Story {
    pub const ALL: [Self; 13] = [
        Self::Faults,
        Self::SlowDisks,
        Self::Nights,
        Self::Clocks,
        Self::Moves,
        Self::Releases,
        Self::Household,
        Self::Rogues,
        Self::Newcomers,
        Self::Refetches,
        Self::Apart,
        Self::Mirrors,
        Self::Outages,
    ];
}

/// The settings of one run.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub seed: u64,
    pub story: Story,
    /// Nodes at the beginning, 3 to 7. `None` leaves it to the seed.
    pub nodes: Option<u64>,
    /// Simulated minutes of trouble before the zone may recover.
    pub minutes: u64,
    /// A planted mistake that the run should find.
    pub bug: Option<Bug>,
}

impl Plan {
    /// No planted mistake, and ten minutes of problems, or half an hour of faults in a quiet zone.
    pub fn of(seed: u64) -> Self {
        let story = match seed % 32 {
            11 | 27 => Story::SlowDisks,
            15 | 31 => Story::Nights,
            12 | 19 => Story::Clocks,
            14 | 23 => Story::Moves,
            7 | 28 => Story::Household,
            13 => Story::Releases,
            30 => Story::Rogues,
            22 => Story::Newcomers,
            29 => Story::Refetches,
            21 => Story::Apart,
            20 => Story::Mirrors,
            10 | 25 => Story::Outages,
            _ => Story::Faults,
        };
        let minutes = if Calm::of(seed) == Calm::Quiet && story == Story::Faults { 30 } else { 10 };
        Self { seed, story, nodes: None, minutes, bug: None }
    }

    /// True if two nodes begin with the first release.
    fn is_mixed(&self) -> bool {
        self.story == Story::Releases || (self.story == Story::Faults && self.seed % 4 == 1)
    }
}

/// One node at one moment.
pub(crate) struct Seen {
    node: NodeId,
    /// Number of the node's start.
    life: u64,
    role: RaftRole,
    head: StoreHeader,
}

/// Runs a zone. The same plan gives the same report, on any thread.
pub fn simulate(plan: Plan) -> Report {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let planted = Planted::new(plan.bug);
    let report = runtime.block_on(run(plan));
    eyes::close();
    drop(runtime);
    drop(planted);
    crate::raft::load_dice(None);
    report
}

/// Seeds that once broke an invariant or could not be repeated. They always run first.
pub fn regressions() -> &'static [u64] {
    &[16, 32, 210, 492, 538]
}

/// How a planted mistake was found.
#[derive(Clone, Debug)]
pub struct Caught {
    pub broken: Broken,
    /// Number of runs until then.
    pub seeds: u64,
    /// Simulated time of all these runs.
    pub simulated_ms: u64,
}

/// Seeds to try for each planted mistake.
const PLANTED_SEEDS: u64 = 40;

/// Plants a mistake and runs seeds until an invariant breaks.
pub fn planted(bug: Bug) -> Option<Caught> {
    let mut simulated_ms = 0;
    let story = match bug {
        Bug::MuteWhileWriting | Bug::SlowVotesDropped => Story::SlowDisks,
        Bug::SleepersPromoted => Story::Nights,
        Bug::NoteReadRarely | Bug::AddressNotRecorded => Story::Moves,
        Bug::LatestClockCounts | Bug::LoneClockStamps | Bug::WrongTimeKept | Bug::CopiesStayAhead => Story::Clocks,
        Bug::ReadsAnySource
        | Bug::WaitsForSleeper
        | Bug::SleeperGivenUp
        | Bug::OvertakenKeepsNumber
        | Bug::OpenCheckpointFreed => Story::Household,
        Bug::SilentCountsAsNew | Bug::NewCommandAtOldLevel => Story::Releases,
        Bug::OwnerNotAsked
        | Bug::WitnessPromoted
        | Bug::WitnessObeyed
        | Bug::RosterSignatureUnchecked
        | Bug::OldSignatureCounts
        | Bug::AnyListCounts
        | Bug::OwnerKeyUnbound
        | Bug::SnapshotUnchecked
        | Bug::OlderRosterInstalled
        | Bug::CutOffNodeReturns
        | Bug::StrangerLinked
        | Bug::VoteSignedAway
        | Bug::StrangerVotes
        | Bug::UnsignedWipeCounts
        | Bug::SnapshotDropsBackups
        | Bug::SnapshotTimeBelieved
        | Bug::LastWordUnchecked => Story::Rogues,
        Bug::OldRosterSeats => Story::Newcomers,
        Bug::RefetchUnconfirmed | Bug::CloneRefetches => Story::Refetches,
        Bug::HistoryUnchecked
        | Bug::TermResumed
        | Bug::ReunionIgnored
        | Bug::NeighbourUnused
        | Bug::HoldPruned
        | Bug::UnsureChainUsed
        | Bug::AnyRecordAdopted
        | Bug::AdoptedTwice
        | Bug::OlderReadingWins
        | Bug::HeadWaitsForAbsent
        | Bug::BuildsOnAbsent
        | Bug::DiskHoldIgnored
        | Bug::OldTargetBelieved
        | Bug::EachMomentNoted
        | Bug::UnknownJournalPassed
        | Bug::JournalBaseForgotten
        | Bug::JournalNotCounted
        | Bug::RunWithoutBase
        | Bug::DeadJournalWaits
        | Bug::RemovedWriterCounts
        | Bug::FormerWriterNotEnded => Story::Apart,
        Bug::ChallengeOverlooked | Bug::OldChallengeCounts | Bug::HoldKeepsTurn | Bug::StaleMirrorSwitched => {
            Story::Mirrors
        }
        _ => Story::Faults,
    };
    for nth in 0..PLANTED_SEEDS {
        let report = simulate(Plan { bug: Some(bug), story, minutes: 10, ..Plan::of(first_seed(bug) + nth) });
        simulated_ms += report.virtual_ms;
        if let Some(broken) = report.broken {
            return Some(Caught { broken, seeds: nth + 1, simulated_ms });
        }
    }
    None
}

/// The seed to begin with. For a mistake that rarely shows, one that is known to show it.
fn first_seed(bug: Bug) -> u64 {
    match bug {
        Bug::WipedReturns => 4,
        Bug::ReportUnfenced => 45,
        Bug::VoteForgotten | Bug::LeaseUnchecked => 2,
        Bug::MuteWhileWriting | Bug::SlowVotesDropped => 11,
        Bug::SleepersPromoted => 15,
        _ => 0,
    }
}

async fn run(plan: Plan) -> Report {
    if plan.story == Story::Rogues {
        return rogues::run(plan).await;
    }
    if plan.story == Story::Newcomers {
        return newcomers::run(plan).await;
    }
    if plan.story == Story::Apart {
        return apart::run(plan).await;
    }
    if plan.story == Story::Mirrors {
        return mirrors::run(plan).await;
    }
    if plan.story == Story::Outages {
        return outages::run(plan);
    }
    let mut world = World::new(plan).await;
    let clients = world.clients();
    let trouble = Duration::from_secs(plan.minutes * 60);
    let mut nights = nights::Nights::default();
    let mut links = links::Links::default();
    while world.begun.elapsed() < trouble && eyes::broken().is_none() {
        match plan.story {
            Story::Faults => moment_of_faults(&mut world).await,
            Story::SlowDisks => world.slow_round().await,
            Story::Nights => world.night_and_day(&mut nights).await,
            Story::Household => world.household_round().await,
            Story::Clocks => world.clock_round().await,
            Story::Moves => world.move_round(&mut links).await,
            Story::Refetches => world.resync_round().await,
            Story::Rogues | Story::Newcomers | Story::Apart | Story::Mirrors | Story::Outages => break,
            Story::Releases if world.old_nodes().is_empty() => break,
            Story::Releases => world.release_round().await,
        }
    }
    clients.iter().for_each(tokio::task::JoinHandle::abort);
    if eyes::broken().is_none() {
        world.heal().await;
        world.settle().await;
    }
    if eyes::broken().is_none() {
        world.newer_release().await;
    }
    let net = world.net();
    let report = world.report();
    net.release_nodes();
    report
}

async fn moment_of_faults(world: &mut World) {
    if world.net().roll(100 * world.calm.rare()) == 0 {
        world.trouble().await;
        if world.begun.elapsed() > Duration::from_secs(world.plan.minutes * 60) / 2 {
            world.update_a_node().await;
        }
    }
    world.operate().await;
    world.bury().await;
    world.look();
    sleep(Duration::from_millis(LOOK_MS)).await;
}
