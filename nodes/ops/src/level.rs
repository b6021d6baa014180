//! Raises the zone's feature level.

use zoneward_consensus::command::{Command, LEVEL};

use crate::errors::Failure;
use crate::sources::devices::demand_level;
use crate::{Context, Outcome};

const NOT_YET: &str = "the zone cannot be upgraded yet";

/// Raises the zone to the newest level that all devices speak, from 3 on. Returns that level.
pub fn raise(cx: &Context) -> Result<Outcome<u32>, Failure> {
    let state = cx.state();
    let newest = state.upgrade(LEVEL);
    let (command, warnings) = match demand_level(cx, &state, &newest, NOT_YET) {
        Ok(()) => (newest, Vec::new()),
        Err(_) => {
            let third = Command::AllowPatches { devices: u32::try_from(state.nodes.len()).unwrap_or(u32::MAX) };
            demand_level(cx, &state, &third, NOT_YET)?;
            (third, vec![format!("feature level {LEVEL} waits until all devices are on and run this release")])
        }
    };
    let state = if state.feature_level() < command.level() { cx.propose(command)? } else { state };
    Ok(Outcome::with_warnings(state.feature_level(), warnings))
}
