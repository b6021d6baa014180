//! A zone can split into two histories (a *fork*), as when it is recovered while old nodes still run. A copied disk can
//! also make two machines run as one node.
//!
//! This file collects the signs of both that this node has seen, and its report carries them to the others. While any
//! reachable node reports a fork, no copy is deleted and no offline backup is adopted.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::error;
use zoneward_backup::heads::freshness::verify_head;
use zoneward_restore::recover::ReunitedZone;
use zoneward_sectors::ids::{NodeId, TargetId};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::state::offline_state::has_kept;
use zoneward_zone::util::clock::now_ms;

use crate::cluster::known_zone::KnownZone;
use crate::node::{RunningNode, resync};

/// A state directory that was an old copy twice within this time may be one of two machines that run alternately, ms.
const TURNS_MS: u64 = 30 * 24 * 3_600_000;
/// The node reports that for this long, ms.
const TOLD_MS: u64 = 7 * 24 * 3_600_000;

#[derive(Debug, Default)]
pub(super) struct Forks {
    /// The targets that show a head which this state does not know.
    targets: Mutex<BTreeSet<TargetId>>,
    /// The last two times at which this state directory turned out to be an old copy, ms.
    put_back: OnceLock<Vec<u64>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ForkSigns {
    /// The nodes whose history is not their leader's.
    pub forked: BTreeSet<NodeId>,
    /// The targets that show another history.
    pub targets: BTreeSet<TargetId>,
    /// The nodes of which a second machine runs.
    pub doubled: Vec<NodeId>,
    /// True if this node was recently found to be an old copy twice.
    pub takes_turns: bool,
    /// True if its state directory has backups that it has not handed over.
    pub has_kept: bool,
}

impl ForkSigns {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub fn has_fork(&self) -> bool {
        !self.forked.is_empty() || !self.targets.is_empty()
    }
}

impl RunningNode {
    pub(crate) fn signs(&self) -> ForkSigns {
        let mut forked = self.cluster.forked_members();
        if self.cluster.is_forked() {
            forked.insert(self.id());
        }
        let put_back = self.forks.put_back.get_or_init(|| resync::put_back(self.cluster.home()));
        let takes_turns = match put_back[..] {
            [earlier, later] => earlier.abs_diff(later) < TURNS_MS && now_ms().abs_diff(later) < TOLD_MS,
            _ => false,
        };
        let has_kept = self.parts.as_ref().is_some_and(|parts| has_kept(&parts.home));
        let view = self.cluster.view();
        let mut targets = self.forks.targets.lock();
        targets.retain(|id| view.targets.contains_key(id));
        ForkSigns { forked, targets: targets.clone(), doubled: self.cluster.doubled(), takes_turns, has_kept }
    }

    /// Compares a target's head with the record, and remembers whether it is of another history.
    pub(crate) fn check_head(self: &Arc<Self>, target: TargetId) -> Result<(), ZoneError> {
        if self.parts.is_none() {
            return Ok(());
        }
        match verify_head(&mut self.available_zone(None)?, target) {
            Ok(_) => {
                self.forks.targets.lock().remove(&target);
            }
            Err(ZoneError::OlderHome { .. }) => self.saw_unknown_head(target),
            Err(e) => return Err(e),
        }
        Ok(())
    }

    pub(crate) fn saw_unknown_head(&self, target: TargetId) {
        if self.forks.targets.lock().insert(target) {
            error!(%target, "a target shows a head of another history");
        }
    }

    /// Notes that a target has taken this zone's head.
    pub(crate) fn published(&self, target: TargetId) {
        self.forks.targets.lock().remove(&target);
    }
}

/// Carries out a reunion. The state directory has to be opened again afterwards. No daemon may serve it.
pub fn reunite(plan: &ReunitedZone, zone: Zone, owner: &OwnerKeys) -> Result<(), ZoneError> {
    let addresses = KnownZone::read(zone.home.dir()).map(|known| known.others).unwrap_or_default();
    plan.apply(&zone, owner, &addresses)?;
    Ok(resync::end(zone.home.dir())?)
}
