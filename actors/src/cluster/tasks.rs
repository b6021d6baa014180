//! Restarts the cluster's background tasks after a panic. They begin before the node has a supervisor, so they cannot
//! be services. `status` shows them among those all the same.

use std::sync::{Arc, Weak};

use tokio::time::sleep;

use super::ClusterParts;
use crate::health_board::{WorkerBackoff, panic_if_planted};

/// Runs a task to completion, and restarts it after a panic.
pub(super) fn keep<F>(
    parts: &Arc<ClusterParts>,
    name: &'static str,
    task: impl Fn(Weak<ClusterParts>) -> F + Send + 'static,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let health = parts.health.clone();
    let parts = Arc::downgrade(parts);
    tokio::spawn(async move {
        let mut backoff = WorkerBackoff::default();
        loop {
            health.note(name, |health| health.state = "running".into());
            let mut task = Box::pin(task(parts.clone()));
            let run = async move { while tokio::time::timeout(panic_if_planted(name), &mut task).await.is_err() {} };
            let Err(ended) = tokio::spawn(run).await else { return };
            let Ok(panic) = ended.try_into_panic() else { return };
            let pause = backoff.next();
            health.note_failure(name, health.note_panic(name, &*panic), pause);
            sleep(pause).await;
        }
    });
}
