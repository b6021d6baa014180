//! The timers of a leader: since when it leads, when it last moved votes, and when it lists each target again.
//!
//! They are kept in memory only, so a restarted leader checks all targets at once. The check of a disk waits, within a
//! limit, until other work has woken the disk.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use zoneward_backup::copies::bucket_locks::ProtectionStatus;
use zoneward_sectors::ids::TargetId;
use zoneward_zone::storage::copy_reader::Targets;

use crate::node::RunningNode;

/// A disk that is awake is checked if its last check is this old. Less than a day, since backup times vary.
const AWAKE_DISK_PAUSE: Duration = Duration::from_secs(12 * 3600);

/// A leader's records. Each start begins without them.
#[derive(Default)]
pub(super) struct LeaderRecords {
    leading: Mutex<LeaderSince>,
    /// When this node last tried to transfer votes or leadership.
    moved: Mutex<Option<Instant>>,
    /// When this node checks the copies on each target again.
    next_check: Mutex<BTreeMap<TargetId, Instant>>,
    /// The disks whose next check waits until other work wakes them, and their last check.
    sleeping: Mutex<BTreeMap<TargetId, Instant>>,
    /// How each checked target keeps deleted data.
    protections: Mutex<BTreeMap<TargetId, ProtectionStatus>>,
}

/// Since when this node leads, by its own clock.
#[derive(Debug, Default)]
pub(crate) struct LeaderSince(Option<Instant>);

impl LeaderSince {
    /// For how long it has led; `None` if it does not.
    pub fn look(&mut self, leads: bool) -> Option<Duration> {
        if !leads {
            self.0 = None;
            return None;
        }
        Some(self.0.get_or_insert_with(Instant::now).elapsed())
    }
}

impl RunningNode {
    pub(crate) fn leading<T>(&self, look: impl FnOnce(&mut LeaderSince) -> T) -> T {
        look(&mut self.leader.leading.lock())
    }

    /// True if the last try to move votes is long enough ago. Each try may cost an election.
    pub(crate) fn may_move(&self) -> bool {
        self.leader.moved.lock().is_none_or(|at| at.elapsed() > self.poll_every())
    }

    pub(crate) fn moved(&self) {
        *self.leader.moved.lock() = Some(Instant::now());
    }

    /// The reachable targets whose next check is due.
    pub(crate) fn check_due(&self) -> Targets {
        let next = self.leader.next_check.lock().clone();
        let now = Instant::now();
        let mut due = self.reached();
        due.retain(|id, _| next.get(id).is_none_or(|at| *at < now));
        due
    }

    pub(crate) fn check_in(&self, target: TargetId, pause: Duration) {
        self.leader.next_check.lock().insert(target, Instant::now() + pause);
    }

    /// Puts off the next check of a disk until other work wakes it, and at most for `pause`.
    pub(crate) fn check_when_awake(&self, target: TargetId, pause: Duration) {
        self.leader.sleeping.lock().insert(target, Instant::now());
        self.check_in(target, pause);
    }

    /// Notes that other work has woken a disk. Its check becomes due, unless the last one is recent.
    pub(crate) fn wakes_disk(&self, target: TargetId) {
        let mut sleeping = self.leader.sleeping.lock();
        if sleeping.get(&target).is_some_and(|checked| checked.elapsed() >= AWAKE_DISK_PAUSE) {
            sleeping.remove(&target);
            self.check_in(target, Duration::ZERO);
        }
    }

    pub(crate) fn protection(&self, target: TargetId) -> Option<ProtectionStatus> {
        self.leader.protections.lock().get(&target).cloned()
    }

    pub(super) fn protections(&self) -> BTreeMap<TargetId, ProtectionStatus> {
        self.leader.protections.lock().clone()
    }

    pub(crate) fn note_protection(&self, target: TargetId, found: ProtectionStatus) {
        self.leader.protections.lock().insert(target, found);
    }
}
