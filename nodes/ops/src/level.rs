//! Raises the zone's feature level.

use zoneward_backup::heads::system::NEW_RESCUE_SCRIPT_LEVEL;
use zoneward_consensus::command::LEVEL;
use zoneward_consensus::keyless::PATCHES_LEVEL;
use zoneward_consensus::model::State;

use crate::errors::Failure;
use crate::sources::devices::demand_level;
use crate::{Context, Outcome};

/// Raises the zone to the newest level that all devices speak. Returns that level.
pub fn raise(cx: &Context) -> Result<Outcome<u32>, Failure> {
    let state = cx.state();
    let before = state.feature_level();
    let (level, advice) = common_level(cx, &state)?;
    if before < level {
        cx.propose(state.upgrade(level))?;
    }
    let mut warnings = Vec::new();
    if level < LEVEL {
        warnings.push(format!("feature level {LEVEL} waits until all devices are on and run this release"));
        warnings.extend(advice);
    }
    if before < NEW_RESCUE_SCRIPT_LEVEL && level >= NEW_RESCUE_SCRIPT_LEVEL {
        warnings.push(
            "replace your copies of rescue.py with that of this release: older ones cannot read new backups".into(),
        );
    }
    Ok(Outcome::with_warnings(level, warnings))
}

/// The highest level that all devices are known to speak, and what to do for the newest. Below level 3 no release has a
/// command for the rise.
fn common_level(cx: &Context, state: &State) -> Result<(u32, Option<String>), Failure> {
    let mut level = LEVEL;
    let mut advice = None;
    while let Err(failure) = demand_level(cx, state, &state.upgrade(level), "the zone cannot be upgraded yet") {
        if level == PATCHES_LEVEL {
            return Err(failure);
        }
        if level == LEVEL {
            advice = failure.help;
        }
        level -= 1;
    }
    Ok((level, advice))
}
