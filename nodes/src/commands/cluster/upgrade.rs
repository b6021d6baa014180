//! `zone upgrade`: converts the state of several nodes that an earlier release left below feature level 5.
//! In any other zone it only does at once what would happen by itself.

use std::time::{Duration, Instant};

use zoneward_base::message::Text;
use zoneward_consensus::raft::UpgradeObstacle;
use zoneward_model::commands::LEVEL;
use zoneward_ops::errors::{Failure, table};

use crate::cli::GlobalArgs;
use crate::commands::cluster::node::client_failed;
use crate::commands::daemon;
use crate::commands::daemon::serving;
use crate::commands::{open, operate};
use crate::daemon::client::DaemonClient;
use crate::output::Out;

/// The time in which all nodes should have fetched the converted state and started again.
const RESTART_WAIT: Duration = Duration::from_secs(90);
const POLL_EVERY: Duration = Duration::from_millis(250);

pub fn upgrade(g: &GlobalArgs, out: Out, without_absent: bool) -> Result<i32, Failure> {
    // A witness cannot open the zone, but its daemon has the state.
    let awaits_upgrade = match serving(g) {
        Some(daemon) => daemon.state(None).map_err(client_failed)?.is_some_and(|state| state.awaits_upgrade()),
        None => open(g)?.state().awaits_upgrade(),
    };
    let level = if awaits_upgrade {
        convert(g, out, without_absent)?
    } else {
        operate(g, &mut open(g)?, zoneward_ops::zone::feature_level::raise)?
    };
    out.json(&serde_json::json!({"schema": "zoneward.upgrade/1", "feature_level": level}));
    out.say(t!("the zone has feature level {level}"));
    Ok(0)
}

/// Has the daemons convert the zone's state. Returns the new feature level.
fn convert(g: &GlobalArgs, out: Out, without_absent: bool) -> Result<u32, Failure> {
    let daemon = daemon::required(g, "the daemons of all nodes perform the upgrade together")?;
    daemon.upgrade(without_absent).map_err(client_failed)?.map_err(explain)?;
    out.warn("save this release's rescue.py: the script from releases before 0.5.0 cannot read new checkpoints");
    let level = wait_for_nodes(&daemon, without_absent)?;
    if without_absent && level < LEVEL {
        out.warn("nodes that were skipped cannot back up until they run this release. zoneward status lists them");
    }
    Ok(level)
}

/// Waits until the zone has a leader again, and returns its level. If no node was left out, that is the newest one.
fn wait_for_nodes(daemon: &DaemonClient, without_absent: bool) -> Result<u32, Failure> {
    let begun = Instant::now();
    let mut confirmed_level = None;
    while begun.elapsed() < RESTART_WAIT {
        // The daemon starts again meanwhile, and cannot answer then.
        if let Ok(Some(state)) = daemon.state(None)
            && !state.awaits_upgrade()
            && (confirmed_level.is_some() || daemon.confirmed_state().is_ok())
        {
            confirmed_level = Some(state.feature_level());
            if without_absent || state.feature_level() == LEVEL {
                break;
            }
        }
        std::thread::sleep(POLL_EVERY);
    }
    if let Some(level) = confirmed_level {
        return Ok(level);
    }
    Err(Failure::new(table::NO_LEADER, "the upgrade has started, but this node has not applied it yet").help(
        "keep the daemons running on all nodes: they finish the upgrade automatically. zoneward status shows the \
         result",
    ))
}

fn explain(obstacle: UpgradeObstacle) -> Failure {
    let failure = Failure::new(table::NO_LEADER, "the zone was not upgraded");
    let absent =
        |nodes: &[String]| t!("these nodes are offline or run an older release: {}", Text::join(nodes.iter(), ", "));
    match obstacle {
        UpgradeObstacle::Absent(nodes) => failure.why(absent(&nodes)).help(
            "update and start them, then run this command again. To continue without them, which stops their backups \
             until they are updated: zoneward zone upgrade --without-absent",
        ),
        UpgradeObstacle::Needed(nodes) => failure.why(absent(&nodes)).help(
            "update and start them, then run this command again. If they are permanently lost: zoneward zone \
             recover-quorum",
        ),
        UpgradeObstacle::Failed(why) => failure.why(why).help("run this command again"),
    }
}
