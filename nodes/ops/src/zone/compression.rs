//! Changes the zone's compression level.

use zoneward_model::commands::Command;

use crate::errors::Failure;
use crate::{OpContext, OpOutcome};

/// Sets the zstd level for data that is stored from now on.
pub fn set(cx: &OpContext, level: i32) -> Result<OpOutcome<()>, Failure> {
    if cx.state().zone.as_ref().is_none_or(|zone| zone.zstd_level != level) {
        cx.propose(Command::SetZone { name: None, sector_min_log2: None, zstd_level: Some(level) })?;
    }
    Ok(OpOutcome::new(()))
}
