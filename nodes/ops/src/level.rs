//! Raises the zone's feature level.

use zoneward_consensus::command::Command;

use crate::errors::Failure;
use crate::sources::devices::demand_level;
use crate::{Context, Outcome};

/// Raises the zone to the newest level, once all devices speak it. Returns that level.
pub fn raise(cx: &Context) -> Result<Outcome<u32>, Failure> {
    let state = cx.state();
    let command = Command::AllowPatches { devices: u32::try_from(state.nodes.len()).unwrap_or(u32::MAX) };
    if state.feature_level() >= command.level() {
        return Ok(Outcome::new(state.feature_level()));
    }
    demand_level(cx, &state, &command, "the zone cannot be upgraded yet")?;
    cx.propose(command).map(|state| Outcome::new(state.feature_level()))
}
