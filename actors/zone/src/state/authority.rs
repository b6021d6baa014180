//! The interface to whoever keeps the zone's state.
//!
//! The same code must work with and without a daemon. So it reads the state and proposes commands only through
//! [`Authority`], which the state directory's own store, the node's cluster and the daemon's socket all implement. The
//! default methods suit an authority that cannot ask other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use zoneward_model::commands::Command;
use zoneward_model::planning::gate::WorkRequest;
use zoneward_model::records::{Head, State};
use zoneward_sectors::ids::{CopyId, Digest, NodeId, SectorId, SourceId};
use zoneward_sectors::keys::zone_keys::ZoneSecret;

use crate::errors::ZoneError;
use crate::follow_status::FollowStatus;
use crate::storage::borrowed_targets::Lenders;

/// How much a dry run tries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DryRunDepth {
    /// It writes nothing, and calls no server that the zone does not use yet.
    Offline,
    /// It also tries new targets, credentials and databases.
    Online,
}

/// Where a node has stored a chunk: a range of a sector's tar stream.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct StoredChunk {
    pub sector: SectorId,
    pub offset: u64,
    pub len: u32,
}

/// Keeps the zone's state and takes commands for it.
pub trait Authority: Send + Sync {
    /// The newest state that is known here.
    fn view(&self) -> Arc<State>;

    /// Commits a command, and returns a state that includes it. Waits while there is no quorum: work under a lease
    /// still counts when the quorum is back, unless the lease has ended.
    fn propose(&self, command: Command) -> Result<Arc<State>, ZoneError>;

    /// Like [`propose`](Self::propose), and replaces the caller's snapshot. A store then need not clone its state.
    fn propose_over(&self, seen: &mut Arc<State>, command: Command) -> Result<(), ZoneError> {
        *seen = self.propose(command)?;
        Ok(())
    }

    /// Commits commands in order, up to the first that fails. A store that is alone writes them in one transaction.
    fn propose_all(&self, seen: &mut Arc<State>, commands: Vec<Command>) -> Result<(), ZoneError> {
        commands.into_iter().try_for_each(|command| self.propose_over(seen, command))
    }

    /// Tries a command once, for periodic work. `false` means that the zone has moved on, and refused it.
    fn offer(&self, command: Command) -> Result<bool, ZoneError> {
        match self.propose(command) {
            Ok(_) => Ok(true),
            Err(e) if e.is_refusal() => Ok(false),
            Err(e) => Err(e),
        }
    }

    /// A state that includes every command committed so far.
    fn confirmed_view(&self) -> Result<Arc<State>, ZoneError> {
        Ok(self.view())
    }

    /// Whether a daemon's actors do planned and periodic work. If not, the caller has to do it.
    fn has_workers(&self) -> bool {
        true
    }

    /// The zone's voters; `None` if this authority does not know them.
    fn voters(&self) -> Option<BTreeSet<NodeId>> {
        None
    }

    /// The nodes in raft's membership, each with whether it votes; `None` if this authority does not know them.
    fn members(&self) -> Result<Option<BTreeMap<NodeId, bool>>, ZoneError> {
        Ok(None)
    }

    /// The other nodes that are not known to have this node's state. They may be making offline backups.
    fn absent_nodes(&self, me: NodeId) -> BTreeSet<NodeId> {
        self.view().nodes.keys().copied().filter(|id| *id != me).collect()
    }

    /// Signals the daemons that a user is waiting for this work, so that they do not defer it.
    fn ask_for(&self, _: WorkRequest) -> Result<(), ZoneError> {
        Ok(())
    }

    /// Whether this node is often off, by its own uptime record.
    fn sleeps(&self) -> bool {
        false
    }

    /// Signatures of the newest head, in base64, by those of these nodes that answer and know it.
    fn cosigned(&self, _: &[NodeId], _: &Head) -> Vec<(NodeId, String)> {
        Vec::new()
    }

    /// For each of these nodes that answers, what its chunk index has for each fingerprint.
    fn find_chunks(&self, _: &[NodeId], _fingerprints: &[Digest]) -> Vec<Vec<Option<StoredChunk>>> {
        Vec::new()
    }

    /// Gets a secret of the zone from a node that holds it; `None` if this authority has no links to ask over.
    fn fetch_secret(&self, _epoch: u32, _check: Digest) -> Result<Option<ZoneSecret>, ZoneError> {
        Ok(None)
    }

    /// The continuous sources that running daemons follow, as far as their reports reach this node.
    fn following(&self) -> Vec<FollowStatus> {
        Vec::new()
    }

    /// Sends this node's later recovery points to new journals, so that compaction can empty the current ones.
    fn close_journals(&self) {}

    /// Retires this node's journals of these sources, and returns their ids. All runs begin again.
    fn give_up_journals(&self, _: &BTreeSet<SourceId>) -> Vec<CopyId> {
        Vec::new()
    }

    /// The daemon through which a command can borrow the targets of other nodes.
    fn ways(&self) -> Option<Arc<dyn Lenders>> {
        None
    }

    /// How far the stored dates are ahead of this node's clock, if the view shows them corrected.
    fn ahead_ms(&self) -> Option<u64> {
        None
    }

    /// Set if the state is a copy that will be dropped.
    fn rehearsal(&self) -> Option<DryRunDepth> {
        None
    }

    /// Makes this node the zone's only one, as the owner signed. That needs the store itself.
    fn recover_quorum(&self, _: Command) -> Result<Arc<State>, ZoneError> {
        Err(ZoneError::Served)
    }
}
