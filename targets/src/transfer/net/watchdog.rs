//! The timeout of a request. It counts from the last progress, so a slow link or a low limit never causes it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::limits::{PROGRESS_LEN, REQUEST_TIME};

/// A request may queue behind others in a router. While its server responds, it gets up to this many extensions.
const EXTENSIONS_MAX: u32 = 8;

/// When a server last sent data on any request.
#[derive(Clone, Default)]
pub(crate) struct LastHeard(Arc<Mutex<Option<Instant>>>);

#[derive(Clone)]
pub(crate) struct Watchdog {
    server: LastHeard,
    progress: Arc<Mutex<Progress>>,
}

struct Progress {
    at: Instant,
    received_since: usize,
}

impl Watchdog {
    pub fn new(server: &LastHeard) -> Self {
        Self {
            server: server.clone(),
            progress: Arc::new(Mutex::new(Progress { at: Instant::now(), received_since: 0 })),
        }
    }

    /// The connection took a piece of the request.
    pub fn sent(&self) {
        self.progress.lock().at = Instant::now();
    }

    /// The head of the answer came.
    pub fn answered(&self) {
        self.received(PROGRESS_LEN);
    }

    pub fn received(&self, len: usize) {
        self.received_at(len, Instant::now());
    }

    fn received_at(&self, len: usize, now: Instant) {
        let mut progress = self.progress.lock();
        progress.received_since += len;
        if progress.received_since >= PROGRESS_LEN {
            *progress = Progress { at: now, received_since: 0 };
            *self.server.0.lock() = Some(now);
        }
    }

    fn deadline(&self, silence: Duration) -> Instant {
        let own = self.progress.lock().at + silence;
        let extension = silence.min(REQUEST_TIME);
        match *self.server.0.lock() {
            Some(heard) => (heard + extension).clamp(own, own + extension * EXTENSIONS_MAX),
            None => own,
        }
    }

    /// Runs a request. `None`: it made no progress for the time `silence`.
    pub async fn watch<T>(&self, silence: Duration, request: impl Future<Output = T>) -> Option<T> {
        let mut request = std::pin::pin!(request);
        loop {
            match tokio::time::timeout_at(self.deadline(silence).into(), &mut request).await {
                Ok(done) => return Some(done),
                Err(_) if self.deadline(silence) <= Instant::now() => return None,
                Err(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_moves_the_deadline_without_end_and_a_busy_server_moves_it_for_a_while() {
        let server = LastHeard::default();
        let [own, other] = [(); 2].map(|()| Watchdog::new(&server));
        let begun = Instant::now();
        let at = |seconds| begun + Duration::from_secs(seconds);
        let deadline = || own.deadline(Duration::from_secs(60));
        own.received_at(PROGRESS_LEN, at(10_000));
        own.received_at(1, at(10_050));
        assert_eq!(deadline(), at(10_060));
        other.received_at(PROGRESS_LEN, at(10_055));
        assert_eq!(deadline(), at(10_085));
        other.received_at(PROGRESS_LEN, at(20_000));
        assert_eq!(deadline(), at(10_300));
    }
}
