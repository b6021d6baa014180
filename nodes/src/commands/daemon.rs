//! Finds the daemon that serves the state directory, and asks it what commands commonly want to know.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use hyper::Method;
use serde::Serialize;
use zoneward_ops::errors::{Failure, table};
use zoneward_ops::health::status::NodeStatus;
use zoneward_ops::process::state_dirs::holds_zone;

use super::home;
use crate::cli::GlobalArgs;
use crate::commands::cluster::node::client_failed;
use crate::daemon::client::{ClientError, DaemonClient};
use crate::daemon::presence::is_expected;

/// Whether the command was typed while a daemon was expected.
pub(super) static AWAITED: AtomicBool = AtomicBool::new(false);

/// Finds a state directory's daemon. A command that has met one stays with it, also between two of its starts.
pub(super) fn find(g: &GlobalArgs, dir: &Path) -> Result<DaemonClient, ClientError> {
    static MET: OnceLock<(PathBuf, DaemonClient)> = OnceLock::new();
    match MET.get().filter(|(home, _)| home == dir) {
        Some((_, client)) => Ok(client.clone()),
        None => {
            AWAITED.fetch_or(is_expected(dir), Ordering::Relaxed);
            DaemonClient::find(dir, g.quiet).inspect(|client| drop(MET.set((dir.to_owned(), client.clone()))))
        }
    }
}

pub(super) fn serving(g: &GlobalArgs) -> Option<DaemonClient> {
    find(g, &home(g).ok()?).ok()
}

/// The daemon that serves the state directory. `why` says what it is needed for.
pub(super) fn required(g: &GlobalArgs, why: &'static str) -> Result<DaemonClient, Failure> {
    serving(g).ok_or_else(|| {
        let empty = home(g).ok().filter(|dir| holds_zone(dir) == Some(false));
        let help =
            empty.map_or_else(|| t!("start it: zoneward up"), |dir| zoneward_ops::errors::convert::no_zone(&dir));
        Failure::new(table::NO_DAEMON, "no daemon is running for this state directory").why(why).help(help)
    })
}

/// The daemon through which the zone was opened.
pub(super) fn still_running(g: &GlobalArgs) -> Result<DaemonClient, Failure> {
    serving(g).ok_or_else(zoneward_ops::backups::daemon_stopped)
}

/// Refuses a command that needs the state directory for itself.
pub(super) fn refuse(g: &GlobalArgs, what: &'static str, help: &'static str) -> Result<(), Failure> {
    serving(g).map_or(Ok(()), |_| Err(Failure::new(table::DAEMON_RUNNING, what).help(help)))
}

/// The daemon's report on itself and the zone. `None` without a daemon.
pub(super) fn status(g: &GlobalArgs) -> Result<Option<NodeStatus>, Failure> {
    serving(g).map(|daemon| daemon.status()).transpose().map_err(client_failed)
}

/// Like [`status`], for a command that goes on if the daemon does not answer.
pub(super) fn status_if_answered(g: &GlobalArgs) -> Option<NodeStatus> {
    status(g).ok().flatten()
}

/// Sends a request, and returns the body of the answer. `None` without a daemon.
pub(super) fn post(g: &GlobalArgs, path: &str, body: &impl Serialize) -> Result<Option<Vec<u8>>, ClientError> {
    serving(g).map(|daemon| Ok(daemon.send(Method::POST, path, body)?.unwrap_or_default().to_vec())).transpose()
}
