//! Bugs that the simulator injects into this crate, one at a time, to check that its invariants find them.
//!
//! A bug is active while a [`Planted`] lives, and only on its thread. A program built without the simulator has neither
//! the switch nor the branches behind it.

/// A bug, named by the wrong behaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(not(any(test, feature = "sim")), allow(dead_code))]
pub enum Bug {
    /// Entries are acknowledged before they are synced.
    AckBeforeSync,
    /// A vote is given before it is synced.
    VoteForgotten,
    /// A command under a lease counts though the lease has ended, or is another node's.
    LeaseUnchecked,
    /// Work that is held is granted again.
    GrantedTwice,
    /// A report on work counts, whoever sends it.
    ReportUnfenced,
    /// A copy counts though its sector is not sealed.
    CopyBeforeSeal,
    /// A linearizable read returns the state of any node.
    FollowerRead,
    /// A leader that was started again goes on in its old term, without an election.
    TermResumed,
    /// A command whose outcome is unknown is proposed again.
    RetriedBlindly,
    /// `apply` takes the time from the node's own clock.
    LocalClock,
    /// Entries applied before a crash are applied a second time, onto their own result.
    AppliedTwice,
    /// Leases are left out of snapshots.
    SnapshotWithoutLeases,
    /// An entry of a newer release is skipped.
    UnknownSkipped,
    /// An earlier start of a node may claim.
    OldStartClaims,
    /// A node that was removed may claim.
    RemovedClaims,
    /// A node whose disk was lost comes back under its old id.
    WipedReturns,
    /// When a lease ends, its sealed layers are forgotten together with the empty ones.
    SealedForgotten,
    /// The next lease takes over a sector that the packer before it left open.
    OpenHandedOn,
    /// A leader sends no heartbeats while it waits for its disk.
    MuteWhileWriting,
    /// A candidate does not wait for a vote that is being synced.
    SlowVotesDropped,
    /// A node that sleeps gets its vote back as soon as it is awake.
    SleepersPromoted,
    /// A leader reads the note on the targets as rarely as a follower.
    NoteReadRarely,
    /// The membership keeps the old address of a node that has moved.
    AddressNotRecorded,
    /// The latest of all clocks counts.
    LatestClockCounts,
    /// A node that knows no other clock yet stamps commands with its own.
    LoneClockStamps,
    /// A node keeps the time of its own wrong clock after it has received the others.
    WrongTimeKept,
    /// When the zone's time goes back, copies keep their dates.
    CopiesStayAhead,
    /// A node that never responded counts as one of this release.
    SilentCountsAsNew,
    /// The rise of the feature level is marked with the previous release's level.
    NewCommandAtOldLevel,
    /// A node reads its own folder as another node's source of the same path.
    ReadsAnySource,
    /// A backup waits for the open checkpoint of another node.
    WaitsForSleeper,
    /// The checkpoint of a sleeping node is abandoned, although it blocks nothing.
    SleeperGivenUp,
    /// A checkpoint keeps its number although a later one was stored before it.
    OvertakenKeepsNumber,
    /// The sectors of an open checkpoint are freed when another one is stored.
    OpenCheckpointFreed,
    /// A member may send the owner's commands without a signature.
    OwnerNotAsked,
    /// A member may change who is a witness.
    WitnessPromoted,
    /// A witness may send a member's commands.
    WitnessObeyed,
    /// Any signature of a roster counts.
    RosterSignatureUnchecked,
    /// A signed roster counts a second time.
    OldSignatureCounts,
    /// A signed roster counts for a command that leaves another list.
    AnyListCounts,
    /// The owner's key is not compared with its signed fingerprint.
    OwnerKeyUnbound,
    /// A snapshot is not checked against the roster.
    SnapshotUnchecked,
    /// A snapshot may bring an older roster back.
    OlderRosterInstalled,
    /// A snapshot may bring a removed node back before the owner has confirmed its removal.
    CutOffNodeReturns,
    /// Raft's membership alone decides who is talked to.
    StrangerLinked,
    /// A node that stays on signs a head that makes another the sole voter.
    VoteSignedAway,
    /// A node signs a head with a voter that is not on the roster.
    StrangerVotes,
    /// A node wipes its state directory as soon as a member asks for it.
    UnsignedWipeCounts,
    /// A snapshot may drop checkpoints and shorten their grace period.
    SnapshotDropsBackups,
    /// A snapshot may say that any time has passed.
    SnapshotTimeBelieved,
    /// Any signature of the owner's last approval counts in a snapshot.
    LastWordUnchecked,
    /// A removed node rejoins by a bootstrap request, with a roster that still has it.
    OldRosterSeats,
    /// A node that lost its state gets a snapshot that no majority of the others has confirmed.
    RefetchUnconfirmed,
    /// A copy of a running node gets the state in that node's name.
    CloneRefetches,
    /// A leader sends its log to a node without comparing their histories.
    HistoryUnchecked,
    /// A node keeps its state although the owner has merged the fork.
    ReunionIgnored,
    /// A node that reaches a voter, but not the leader, asks nobody to take over.
    NeighbourUnused,
    /// A rewrite replaces the chain of an absent node.
    HoldPruned,
    /// An offline backup builds on a chain that the zone may be replacing.
    UnsureChainUsed,
    /// A record counts although its node was removed, or the source is another's.
    AnyRecordAdopted,
    /// An offline backup is imported again after it was forgotten.
    AdoptedTwice,
    /// An imported backup becomes the newest although the zone has a later reading.
    OlderReadingWins,
    /// A target gets no head while it lacks a copy that only an absent target could give it.
    HeadWaitsForAbsent,
    /// A backup builds on sectors that only an absent disk has.
    BuildsOnAbsent,
    /// Retention forgets the last complete backup on an absent disk.
    DiskHoldIgnored,
    /// The copies of a rolled-back target count as before.
    OldTargetBelieved,
    /// The live node's right to run its program is renewed although a mirror has challenged it.
    ChallengeOverlooked,
    /// A mirror counts its wait from a challenge that was answered.
    OldChallengeCounts,
    /// A move still counts after the live node has started its program again.
    HoldKeepsTurn,
    /// A switch goes to a mirror that lacks the last backup.
    StaleMirrorSwitched,
    /// A writer reports each recovery point.
    EachMomentNoted,
    /// A journal that was begun without a quorum gets no record.
    UnknownJournalPassed,
    /// The backup that a journal builds on is forgotten and dropped.
    JournalBaseForgotten,
    /// A target is removed with the only copy of a journal that waits.
    JournalNotCounted,
    /// A run counts although the available targets lack its base.
    RunWithoutBase,
    /// Nobody compacts the journal of a silent node.
    DeadJournalWaits,
    /// All that a removed node appends to its journal counts.
    RemovedWriterCounts,
    /// A node that an older release removed may keep writing.
    FormerWriterNotEnded,
}

#[cfg(any(test, feature = "sim"))]
impl Bug {
    pub const ALL: [Self; 78] = [
        Self::AckBeforeSync,
        Self::VoteForgotten,
        Self::LeaseUnchecked,
        Self::GrantedTwice,
        Self::ReportUnfenced,
        Self::CopyBeforeSeal,
        Self::FollowerRead,
        Self::TermResumed,
        Self::RetriedBlindly,
        Self::LocalClock,
        Self::AppliedTwice,
        Self::SnapshotWithoutLeases,
        Self::UnknownSkipped,
        Self::OldStartClaims,
        Self::RemovedClaims,
        Self::WipedReturns,
        Self::SealedForgotten,
        Self::OpenHandedOn,
        Self::MuteWhileWriting,
        Self::SlowVotesDropped,
        Self::SleepersPromoted,
        Self::NoteReadRarely,
        Self::AddressNotRecorded,
        Self::LatestClockCounts,
        Self::LoneClockStamps,
        Self::WrongTimeKept,
        Self::CopiesStayAhead,
        Self::SilentCountsAsNew,
        Self::NewCommandAtOldLevel,
        Self::ReadsAnySource,
        Self::WaitsForSleeper,
        Self::SleeperGivenUp,
        Self::OvertakenKeepsNumber,
        Self::OpenCheckpointFreed,
        Self::OwnerNotAsked,
        Self::WitnessPromoted,
        Self::WitnessObeyed,
        Self::RosterSignatureUnchecked,
        Self::OldSignatureCounts,
        Self::AnyListCounts,
        Self::OwnerKeyUnbound,
        Self::SnapshotUnchecked,
        Self::OlderRosterInstalled,
        Self::CutOffNodeReturns,
        Self::StrangerLinked,
        Self::VoteSignedAway,
        Self::StrangerVotes,
        Self::UnsignedWipeCounts,
        Self::SnapshotDropsBackups,
        Self::SnapshotTimeBelieved,
        Self::LastWordUnchecked,
        Self::OldRosterSeats,
        Self::RefetchUnconfirmed,
        Self::CloneRefetches,
        Self::HistoryUnchecked,
        Self::ReunionIgnored,
        Self::NeighbourUnused,
        Self::HoldPruned,
        Self::UnsureChainUsed,
        Self::AnyRecordAdopted,
        Self::AdoptedTwice,
        Self::OlderReadingWins,
        Self::HeadWaitsForAbsent,
        Self::BuildsOnAbsent,
        Self::DiskHoldIgnored,
        Self::OldTargetBelieved,
        Self::ChallengeOverlooked,
        Self::OldChallengeCounts,
        Self::HoldKeepsTurn,
        Self::StaleMirrorSwitched,
        Self::EachMomentNoted,
        Self::UnknownJournalPassed,
        Self::JournalBaseForgotten,
        Self::JournalNotCounted,
        Self::RunWithoutBase,
        Self::DeadJournalWaits,
        Self::RemovedWriterCounts,
        Self::FormerWriterNotEnded,
    ];
}

#[cfg(any(test, feature = "sim"))]
mod switch {
    use std::cell::Cell;

    use super::Bug;

    thread_local! {
        static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
    }

    /// Keeps a bug active.
    #[derive(Debug)]
    pub struct Planted(());

    impl Planted {
        pub fn new(bug: Option<Bug>) -> Self {
            PLANTED.set(bug);
            Self(())
        }
    }

    impl Drop for Planted {
        fn drop(&mut self) {
            PLANTED.set(None);
        }
    }

    /// Whether a bug is active on this thread, or in the whole process.
    pub fn planted(bug: Bug) -> bool {
        PLANTED.get() == Some(bug) || zoneward_base::planted::name().is_some_and(|name| name == format!("{bug:?}"))
    }
}

#[cfg(any(test, feature = "sim"))]
pub use switch::{Planted, planted};

/// Never: this program was built without the simulator.
#[cfg(not(any(test, feature = "sim")))]
pub const fn planted(_: Bug) -> bool {
    false
}
