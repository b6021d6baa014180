//! The same photos are often on two nodes. A node does not index other nodes' catalogs, which may take gigabytes. So
//! it asks the nodes that are online whether their own indexes have its new chunks.
//!
//! A miss only costs space, so asking must never fail a backup, or slow it noticeably.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use zoneward_model::records::State;
use zoneward_sectors::catalog::SectorTable;
use zoneward_sectors::dedup::index::{ChunkLocation, RemoteIndex};
use zoneward_sectors::ids::{Digest, NodeId, SectorId};
use zoneward_zone::state::authority::StoredChunk;
use zoneward_zone::{Authority, Zone};

use super::sector_provider::SectorGroup;

/// Questions that find nothing may take this long, and a twentieth of the time since the last one that found something.
const WASTED_MIN: Duration = Duration::from_millis(300);
const WASTED_SHARE: u32 = 20;

struct OtherNodes {
    authority: Arc<dyn Authority>,
    state: Arc<State>,
    table: SectorTable,
    /// The sectors that new data may rely on.
    usable: BTreeSet<SectorId>,
    nodes: Vec<NodeId>,
    misses: Mutex<Misses>,
}

/// The questions since the last one that found something.
struct Misses {
    since: Instant,
    took: Duration,
}

impl Misses {
    fn none() -> Self {
        Self { since: Instant::now(), took: Duration::ZERO }
    }

    fn leave_time(&self) -> bool {
        self.took < WASTED_MIN + self.since.elapsed() / WASTED_SHARE
    }
}

impl std::fmt::Debug for OtherNodes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OtherNodes")
    }
}

/// The indexes of the nodes that may have stored content of this group. `None` if there are no such nodes.
pub(super) fn open(zone: &Zone, group: &SectorGroup) -> Option<Arc<dyn RemoteIndex>> {
    let state = zone.shared_state();
    let mut nodes = BTreeSet::new();
    for source in state.sources.values().chain(state.former.values()) {
        if !source.write_only && source.targets == group.targets && !source.is_only_on(zone.node()) {
            nodes.extend(state.nodes.keys().filter(|id| source.nodes.is_empty() || source.nodes.contains(id)));
        }
    }
    nodes.remove(&zone.node());
    // The question would show the fingerprints of write-only content to a node that cannot read it.
    if nodes.is_empty() || group.write_only {
        return None;
    }
    // This backup must not wait for another node's uploads, or need a disk that only that node can read.
    let copies = usize::from(group.copies).min(state.usable_of(&group.targets).count());
    let absent = zone.absent();
    let usable = state.sectors_placed(|it| {
        let is_readable = it.has_key && it.stored_on.iter().any(|target| !absent.contains(target));
        it.is_content && !it.write_only && is_readable && it.stored_on.len() >= copies
    });
    Some(Arc::new(OtherNodes {
        authority: zone.authority().clone(),
        state,
        table: zone.table().clone(),
        usable,
        nodes: Vec::from_iter(nodes),
        misses: Mutex::new(Misses::none()),
    }))
}

impl OtherNodes {
    fn is_usable(&self, chunk: &StoredChunk) -> bool {
        let end = chunk.offset.saturating_add(chunk.len.into());
        self.usable.contains(&chunk.sector) && self.state.sectors.get(&chunk.sector).is_some_and(|it| end <= it.tar_len)
    }
}

impl RemoteIndex for OtherNodes {
    fn find(&self, fingerprints: &[[u8; 32]]) -> Vec<([u8; 32], ChunkLocation)> {
        if fingerprints.is_empty() || !self.misses.lock().leave_time() {
            return Vec::new();
        }
        let begun = Instant::now();
        let answers =
            self.authority.find_chunks(&self.nodes, &Vec::from_iter(fingerprints.iter().copied().map(Digest)));
        let mut found = Vec::new();
        for (fingerprint, chunk) in answers.iter().flat_map(|answer| fingerprints.iter().zip(answer)) {
            if let Some(chunk) = chunk.filter(|chunk| self.is_usable(chunk)) {
                let sector = self.table.number(chunk.sector);
                found.push((*fingerprint, ChunkLocation { sector, offset: chunk.offset, len: chunk.len }));
            }
        }
        if found.is_empty() {
            self.misses.lock().took += begun.elapsed();
        } else {
            *self.misses.lock() = Misses::none();
        }
        found
    }
}
