//! C5: at the same revision, all nodes have the same state, at any time.
//!
//! Each look compares the tallies of records, which the store keeps anyway. The whole state in memory is compared at
//! every [`EVERY`]th revision, after each snapshot, and at the end.

use std::collections::BTreeMap;

use zoneward_base::crypto::sha256;
use zoneward_base::ids::{Digest, NodeId};
use zoneward_model::records::State;

use crate::sim::Seen;
use crate::sim::eyes::Found;
use crate::store::tables::StoreHeader;

/// The whole state is hashed at revisions that this number divides.
const EVERY: u64 = 64;

#[derive(Default)]
pub struct States {
    whole: BTreeMap<u64, Digest>,
    tallies: BTreeMap<u64, Tallied>,
}

/// The records of one revision, without the values that differ between nodes.
type Tallied = (crate::store::checksums::TableChecksum, u64, u64);

fn tallied(head: &StoreHeader) -> Tallied {
    (head.rows, head.next_seq, head.last_time_ms)
}

pub fn hash(state: &State) -> Digest {
    sha256(&[&serde_json::to_vec(state).unwrap()])
}

impl States {
    /// Compares a node's records, as the store counts them.
    pub fn look(&mut self, seen: &Seen, found: &mut Found) {
        let (at, is) = (seen.head.revision(), tallied(&seen.head));
        let first = *self.tallies.entry(at).or_insert(is);
        found.demand(first == is, "C5", || format!("{} has other records at revision {at}", seen.node));
    }

    /// Compares a node's state in memory at some revisions.
    pub fn hashed(&mut self, node: NodeId, state: &State, found: &mut Found) {
        if state.revision.is_multiple_of(EVERY) {
            self.whole(node, state, found);
        }
    }

    /// Compares a node's whole state in memory.
    pub fn whole(&mut self, node: NodeId, state: &State, found: &mut Found) {
        let is = hash(state);
        let first = *self.whole.entry(state.revision).or_insert(is);
        found.demand(first == is, "C5", || format!("{node} has another state at revision {}", state.revision));
    }
}
