//! The name of the item in progress, for a display. It is copied only when the display asks.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

/// A file's path, set by workers and polled by a display.
#[derive(Debug, Default)]
pub struct CurrentPath {
    wanted: AtomicBool,
    path: Mutex<Vec<u8>>,
}

impl CurrentPath {
    /// Work on this path begins.
    pub fn tell(&self, path: &[u8]) {
        if self.wanted.load(Ordering::Relaxed) && self.wanted.swap(false, Ordering::Relaxed) {
            let mut current = self.path.lock();
            current.clear();
            current.extend_from_slice(path);
        }
    }

    /// The last reported path, possibly from before the last poll; empty if none.
    pub fn ask(&self) -> Vec<u8> {
        self.wanted.store(true, Ordering::Relaxed);
        self.path.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_current_path_is_recorded_only_on_request() {
        let c = CurrentPath::default();
        c.tell(b"unseen");
        assert_eq!(c.ask(), b"");
        c.tell(b"a");
        c.tell(b"b");
        assert_eq!(c.ask(), b"a");
        c.tell(b"c");
        assert_eq!(c.ask(), b"c");
    }
}
