//! Indexes long catalogs after a backup, so that the first search need not wait for that.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use super::search::THREADS_MAX;
use super::{History, Watch};
use crate::at_once;
use crate::log::dropped;
use crate::zone::Zone;

/// Bytes of catalogs that may stay without an index. A search indexes them in about a tenth of a second.
const LEFT_MAX: u64 = if cfg!(test) { 4 << 10 } else { 16 << 20 };

/// Indexes the catalogs in this home, if much of them lacks an index. Whatever fails here is left to the next search.
pub fn index_ahead(zone: &Zone, threads: usize, stop: Arc<AtomicBool>) {
    History::watched(zone, Arc::new(Watch { stop, ..Watch::default() })).index_ahead(threads);
}

impl History {
    pub(super) fn index_ahead(&self, threads: usize) {
        let parts = self.state().layers.values().flat_map(|layer| &layer.parts);
        if parts.map(|part| part.length).sum::<u64>() <= LEFT_MAX {
            return;
        }
        let lacking = self.parts.local_without_index();
        if lacking.iter().map(|(_, len)| len).sum::<u64>() <= LEFT_MAX {
            return;
        }
        let next = AtomicUsize::new(0);
        at_once::each(0..threads.clamp(1, THREADS_MAX), |_| {
            while let Some((id, _)) = lacking.get(next.fetch_add(1, Ordering::Relaxed)) {
                match self.parts.prepare(*id) {
                    Ok(true) => {}
                    Ok(false) => return,
                    Err(_) if self.parts.watch.stop.load(Ordering::Relaxed) => return,
                    failed => dropped("index a catalog part", failed),
                }
            }
        });
    }
}
