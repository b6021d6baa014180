//! Where daemons run, they make the backups. A request only opens checkpoints, and then has to find out when they are
//! done, although nodes may be offline or busy.
//!
//! A program or a browser calls [`begin()`], which returns as soon as the checkpoints are open. A CLI command calls
//! [`run()`], which waits for them.

mod begin;
mod outage;
mod parallel;
mod run;
mod stop;
mod waiting;
mod watch;

use std::collections::BTreeMap;

use zoneward_actors::node::NodeReport;
use zoneward_actors::roles::scheduler::backup_queue::fit_of;
use zoneward_base::message::Text;
use zoneward_model::RefusalCode;
use zoneward_model::commands::Command;
use zoneward_model::planning::backup_queue::NodeReadiness;
use zoneward_model::records::{Checkpoint, State};
use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_zone::errors::ZoneError;

pub use self::begin::{BeginBackup, begin, companions};
pub use self::run::{BackupResult, run, wait_for};
pub use self::stop::{StopSelection, stop, waiting_for_space};
pub use self::waiting::WaitingSources;
pub use self::watch::{BackupWatch, Observer};
use crate::OpContext;
use crate::errors::convert::in_maintenance;
use crate::errors::{Failure, table};

pub fn no_source() -> Failure {
    Failure::new(table::NOTHING_TO_BACK_UP, "there is nothing to back up")
        .why("no sources are configured yet")
        .help("specify a path: zoneward backup PATH")
        .conflict("the zone has no source yet")
}

/// The sources of a backup that names none.
pub fn all_sources(state: &State) -> Vec<SourceId> {
    state.sources.values().filter(|s| !s.is_read_on_request()).map(|s| s.id).collect()
}

/// Refuses to read this node's sources while a rollback has changed only a part of them.
pub fn refuse_in_maintenance(state: &State, me: NodeId) -> Result<(), Failure> {
    let Some((node, maintenance)) = state.in_maintenance().find(|(node, _)| *node == me) else { return Ok(()) };
    Err(in_maintenance(t!("{}: {} is in progress", node_name(state, node), maintenance.reason)))
}

/// The name of a node, or its id if the state lacks it.
fn node_name(state: &State, id: NodeId) -> String {
    match state.nodes.get(&id) {
        Some(node) => node.name.clone(),
        None => id.to_string(),
    }
}

/// Names a running checkpoint, and its nodes.
pub fn being_made(state: &State, checkpoint: &Checkpoint) -> Text {
    let devices = state.devices_in(checkpoint);
    let on = if devices.is_empty() { Text::default() } else { t!(" on {}", Text::join(devices.iter(), ", ")) };
    t!("checkpoint {} is being created{on}", checkpoint.seq)
}

pub fn daemon_stopped() -> Failure {
    Failure::new(table::NO_DAEMON, "the daemon has just stopped")
}

fn removed() -> Failure {
    let what = "the sources were removed in the meantime";
    Failure::new(table::CHECKPOINT_GIVEN_UP, what).conflict(what)
}

/// Decides by the reports whether a node can back up now. One that was silent for `off_ms` is offline.
fn seen(state: &State, reports: &BTreeMap<NodeId, NodeReport>, off_ms: u64) -> impl Fn(NodeId) -> NodeReadiness {
    move |id| fit_of(state, reports, id, off_ms)
}

/// Ends the serial checkpoints of a zone of the previous release, so that no other node's work is in the way.
pub fn separate(cx: &OpContext) -> Result<(), Failure> {
    if let Some(command) = cx.state().separation() {
        cx.propose(command)?;
    }
    Ok(())
}

/// Proposes the commands, and returns whether all were accepted. A refusal is a failure unless the command came late.
fn all_accepted(cx: &OpContext, commands: Vec<Command>) -> Result<bool, Failure> {
    let refusals = cx.propose_all(commands)?.refusals;
    let accepted = refusals.is_empty();
    match refusals.into_iter().find(|e| !came_late(e)) {
        Some(refusal) => Err(refusal.into()),
        None => Ok(accepted),
    }
}

/// Whether a command was refused only because another checkpoint, a packer or the leader was faster. A source that was
/// never stored leaves its checkpoint without a trace, so "unknown" counts too.
fn came_late(e: &ZoneError) -> bool {
    matches!(e, ZoneError::LeaseEnded) || matches!(e.refusal(), Some(RefusalCode::State | RefusalCode::Unknown))
}
