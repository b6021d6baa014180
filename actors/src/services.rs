//! Services: background work that lasts as long as the node runs, and is not claimed under a lease.
//!
//! Each service has its own thread, so it may block. Its worker restarts it after a failure or a panic. Higher crates
//! add further ones with [`Supervisor::keep`](crate::supervisor::Supervisor::keep).

pub mod chores;
mod cleaner;
mod database_finder;
pub mod garage;
pub(crate) mod journaler;
mod remote_poller;
mod stop;
mod threads;
pub mod uptime;
mod watcher;

use std::sync::Arc;
use std::time::Duration;

use zoneward_zone::errors::ZoneError;

pub use self::stop::StopSignal;
pub use self::threads::ServiceThreads;
use crate::node::RunningNode;

/// How often actors and polling services look for work, unless the node is idle. Some work falls due by time alone,
/// without a new log entry.
pub(crate) const TICK: Duration = Duration::from_millis(500);

pub trait Service: Send + Sync + 'static {
    /// Its name in `status --json`.
    fn name(&self) -> &'static str;

    /// Works until `stop` is set. It may block, and leaves no thread running when it panics.
    fn run(&self, node: &Arc<RunningNode>, stop: &StopSignal) -> Result<(), ZoneError>;
}

pub(crate) fn of_every_node() -> impl Iterator<Item = Arc<dyn Service>> {
    let all: [Arc<dyn Service>; 7] = [
        Arc::new(chores::PeriodicTasks::default()),
        Arc::new(cleaner::Cleaner::default()),
        Arc::new(database_finder::DatabaseFinder),
        Arc::new(uptime::Recorder),
        Arc::new(journaler::Journaler),
        Arc::new(watcher::Watcher),
        Arc::new(remote_poller::RemotePoller),
    ];
    all.into_iter()
}

/// Runs at the end of its scope, also after a panic.
pub struct ScopeGuard<F: Fn()>(pub F);

impl<F: Fn()> Drop for ScopeGuard<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}
