//! A node may force quorum after the others were lost, while a target is unreachable. That target may have newer heads
//! from the lost nodes. Once this node has written as many heads, the numbers no longer reveal that fork.
//!
//! So the state directory records each such start, and [`lineage`](super::lineage) checks every head against it.

use serde::{Deserialize, Serialize};
use zoneward_model::records::State;
use zoneward_sectors::ids::Digest;
use zoneward_zone::home::{HomeFile, StateDir, StateDirError, files};

use crate::heads::headchain::{HeadPayload, SignedHead};

const STARTS_MAX: usize = 64;

/// The state with which a node forced quorum.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ForceQuorumState {
    generation: u32,
    /// The number of the newest head that it knew.
    head: u64,
    /// The hash of that head's payload. Releases up to 0.5.0 did not note it.
    #[serde(default)]
    head_hash: Option<Digest>,
    next_seq: u64,
    roster: Option<u64>,
}

impl ForceQuorumState {
    pub fn of(state: &State, generation: u32) -> Self {
        let head = state.head.as_ref().map_or(0, |head| head.n);
        let head_hash = state.head.as_ref().map(|head| head.payload_hash);
        Self { generation, head, head_hash, next_seq: state.next_seq, roster: state.roster().map(|r| r.serial) }
    }

    /// Whether the lost nodes wrote this head, and the node continued without it.
    pub fn missed(&self, head: &HeadPayload) -> bool {
        head.generation < self.generation && head.n > self.head
    }

    /// Whether the node continued from this head. Its state has no record of that head's system data.
    pub fn began_at(&self, head: &SignedHead) -> bool {
        match self.head_hash {
            Some(hash) => hash == head.payload_hash(),
            None => head.payload.generation < self.generation && head.payload.n == self.head,
        }
    }

    /// Whether the state has gained no checkpoint, node or key since.
    pub fn is_all_of(&self, state: &State) -> bool {
        (self.next_seq, self.roster) == (state.next_seq, state.roster().map(|r| r.serial))
    }
}

fn file(home: &StateDir) -> HomeFile<Vec<ForceQuorumState>> {
    HomeFile::of(&files::WENT_ALONE, home.dir())
}

/// The recorded starts. Usually there are none.
pub fn read(home: &StateDir) -> Vec<ForceQuorumState> {
    file(home).load_if_readable().unwrap_or_default()
}

/// Replaces the note, and keeps only the latest starts.
pub fn write(home: &StateDir, starts: &[ForceQuorumState]) -> Result<(), StateDirError> {
    if starts.is_empty() {
        return file(home).remove();
    }
    let latest = &starts[starts.len().saturating_sub(STARTS_MAX)..];
    file(home).store(&latest.to_vec())
}
