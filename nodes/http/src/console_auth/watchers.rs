//! The open streams by which live pages learn of changes. A browser has few connections to one server, so its streams
//! are limited. A stream is woken whenever it may have to end.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Streams of one browser. It has only six connections to a server, and needs some for pages.
const STREAMS_MAX: usize = 4;

/// One stream. It counts until it is dropped.
pub struct BrowserStream {
    browser: String,
    /// Signals it to check whether it is still needed.
    pub woken: Notify,
}

#[derive(Default)]
pub struct BrowserStreams {
    /// The newest first.
    all: Mutex<Vec<Weak<BrowserStream>>>,
    changes: AtomicU64,
}

impl BrowserStreams {
    /// A browser's newest stream replaces its oldest: the server learns late that a page was closed.
    pub fn enter(&self, browser: &str) -> Arc<BrowserStream> {
        let new = Arc::new(BrowserStream { browser: browser.to_owned(), woken: Notify::new() });
        let mut all = self.all.lock();
        let mut own = 1;
        all.retain(|old| match old.upgrade() {
            Some(old) if old.browser == browser => {
                old.woken.notify_one();
                own += 1;
                own <= STREAMS_MAX
            }
            other => other.is_some(),
        });
        all.insert(0, Arc::downgrade(&new));
        new
    }

    pub fn has(&self, watcher: &Arc<BrowserStream>) -> bool {
        self.all.lock().iter().any(|one| one.as_ptr() == Arc::as_ptr(watcher))
    }

    pub fn wake_all(&self) {
        for one in self.all.lock().iter().filter_map(Weak::upgrade) {
            one.woken.notify_one();
        }
    }

    /// Makes all pages refresh, after a change that the zone's state may not show.
    pub fn changed(&self) {
        self.changes.fetch_add(1, Ordering::Relaxed);
    }

    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_browser_keeps_its_four_newest_streams_and_closed_ones_do_not_count() {
        let all = BrowserStreams::default();
        let (other, first) = (all.enter("other"), all.enter("one"));
        (0..100).for_each(|_| drop(all.enter("one")));
        let mut open: Vec<_> = (1..STREAMS_MAX).map(|_| all.enter("one")).collect();
        assert!(all.has(&first));
        open.push(all.enter("one"));
        assert!(!all.has(&first) && all.has(&other) && open.iter().all(|one| all.has(one)));
    }
}
