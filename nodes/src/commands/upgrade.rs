//! `zone upgrade`: converts the state of several nodes that an earlier release left below the previous feature level.
//! In any other zone it only does at once what would happen by itself.

use std::time::{Duration, Instant};

use zoneward_consensus::command::LEVEL;
use zoneward_consensus::raft::UpgradeObstacle;
use zoneward_ops::errors::{Failure, table};

use super::node::client_failed;
use super::{daemon_for, open, operate};
use crate::cli::GlobalArgs;
use crate::daemon::client::DaemonClient;
use crate::output::Out;

/// The time in which all nodes should have fetched the converted state and started again.
const RESTART_WAIT: Duration = Duration::from_secs(90);
const POLL_EVERY: Duration = Duration::from_millis(250);

pub fn upgrade(g: &GlobalArgs, out: Out, without_absent: bool) -> Result<i32, Failure> {
    let mut zone = open(g)?;
    if zone.state().awaits_upgrade() {
        drop(zone);
        let daemon = daemon_for(g, "the daemons of all devices carry out the upgrade together")?;
        daemon.upgrade(without_absent).map_err(client_failed)?.map_err(explain)?;
        out.warn("save the rescue.py of this release: the script of a release before 0.5.0 cannot read new backups");
        wait_for_nodes(&daemon, without_absent)?;
        zone = open(g)?;
    }
    let level = operate(g, &mut zone, zoneward_ops::level::raise)?;
    out.json(&serde_json::json!({"schema": "zoneward.upgrade/1", "feature_level": level}));
    out.say(format!("the zone has feature level {level}"));
    Ok(0)
}

/// Waits until the zone has a leader again. If no node was left out, it then rises to the newest level.
fn wait_for_nodes(daemon: &DaemonClient, without_absent: bool) -> Result<(), Failure> {
    let begun = Instant::now();
    let mut has_leader = false;
    while begun.elapsed() < RESTART_WAIT {
        // The daemon starts again meanwhile, and cannot answer then.
        if let Ok(Some(state)) = daemon.state(None)
            && !state.awaits_upgrade()
        {
            has_leader = has_leader || daemon.confirmed_state().is_ok();
            if has_leader && (without_absent || state.feature_level() == LEVEL) {
                break;
            }
        }
        std::thread::sleep(POLL_EVERY);
    }
    if has_leader {
        return Ok(());
    }
    Err(Failure::new(table::NO_LEADER, "the upgrade has begun, but this device has not followed yet").help(
        "keep the daemons of all devices running: they finish it by themselves. zoneward status shows the result",
    ))
}

fn explain(obstacle: UpgradeObstacle) -> Failure {
    let failure = Failure::new(table::NO_LEADER, "the zone was not upgraded");
    let absent =
        |nodes: &[String]| format!("these devices are offline or run an earlier release: {}", nodes.join(", "));
    match obstacle {
        UpgradeObstacle::Absent(nodes) => failure.why(absent(&nodes)).help(
            "update and start them, then run this command again. To let them follow later: zoneward zone upgrade \
             --without-absent",
        ),
        UpgradeObstacle::Needed(nodes) => failure.why(absent(&nodes)).help(
            "update and start them, then run this command again. If they are lost for good: zoneward zone \
             recover-quorum",
        ),
        UpgradeObstacle::Failed(why) => failure.why(why).help("run this command again"),
    }
}
