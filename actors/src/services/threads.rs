//! Some services need a thread for each subject, such as each source or target, and the subjects come and go.
//! [`ServiceThreads`] starts and stops threads to match a wanted set. A panic of one leaves the others alone. No
//! subject ever has two threads: a new one starts only after the old one has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use zoneward_zone::util::log::dropped;

use super::StopSignal;
use crate::node::RunningNode;

type Body<K> = dyn Fn(&Arc<RunningNode>, K, &StopSignal) + Send + Sync;

/// Dropping this stops the threads and waits for them, unless the node stops.
pub struct ServiceThreads<K> {
    node: Arc<RunningNode>,
    service: &'static str,
    name: &'static str,
    body: Arc<Body<K>>,
    all: BTreeMap<K, (Arc<StopSignal>, JoinHandle<()>)>,
}

impl<K: Ord + Copy + Send + 'static> ServiceThreads<K> {
    /// Panics of these threads count as those of `service`.
    pub fn new(
        node: &Arc<RunningNode>,
        service: &'static str,
        name: &'static str,
        body: impl Fn(&Arc<RunningNode>, K, &StopSignal) + Send + Sync + 'static,
    ) -> Self {
        Self { node: node.clone(), service, name, body: Arc::new(body), all: BTreeMap::new() }
    }

    /// Stops the threads of other subjects, and starts those that are missing or have ended.
    pub fn keep(&mut self, wanted: impl IntoIterator<Item = K>) {
        let wanted = BTreeSet::from_iter(wanted);
        self.all.retain(|_, (_, thread)| !thread.is_finished());
        for (key, (stop, thread)) in &self.all {
            if !wanted.contains(key) {
                stop.set();
                thread.thread().unpark();
            }
        }
        for key in wanted {
            if self.all.contains_key(&key) {
                continue;
            }
            let stop = Arc::new(StopSignal::new(self.name));
            match self.start(key, stop.clone()) {
                Ok(thread) => {
                    self.all.insert(key, (stop, thread));
                }
                Err(e) => dropped::<(), _>("start a thread of a service", Err(e)),
            }
        }
    }

    fn start(&self, key: K, stop: Arc<StopSignal>) -> std::io::Result<JoinHandle<()>> {
        let node = self.node.clone();
        let body = self.body.clone();
        let service = self.service;
        std::thread::Builder::new().name(self.name.into()).spawn(move || {
            if let Err(panic) = catch_unwind(AssertUnwindSafe(|| body(&node, key, &stop))) {
                node.services().note_panic(service, &*panic);
            }
        })
    }
}

impl<K> ServiceThreads<K> {
    /// Wakes the threads, and waits until they have ended by themselves or `goes_on` says no.
    pub fn wait(&self, mut goes_on: impl FnMut(Duration) -> bool) {
        let begun = Instant::now();
        for (_, thread) in self.all.values() {
            thread.thread().unpark();
        }
        while self.all.values().any(|(_, thread)| !thread.is_finished()) && goes_on(begun.elapsed()) {
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Stops the threads, and waits for them while `goes_on` says so.
    pub fn end(&self, goes_on: impl FnMut(Duration) -> bool) {
        for (stop, _) in self.all.values() {
            stop.set();
        }
        self.wait(goes_on);
    }
}

impl<K> Drop for ServiceThreads<K> {
    fn drop(&mut self) {
        self.end(|_| !self.node.stopping());
    }
}
