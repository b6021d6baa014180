//! The conditions for scheduled work, and the times of audits.

use zoneward_model::commands::Command;
use zoneward_model::health::audits::AuditPolicy;
use zoneward_model::records::policy::Conditions;
use zoneward_sectors::ids::Digest;

use crate::errors::{Failure, table};
use crate::{OpContext, OpOutcome};

pub fn set_conditions(cx: &OpContext, conditions: Conditions, seen: Option<Digest>) -> Result<OpOutcome<()>, Failure> {
    let percents =
        [("/idle_load_percent", conditions.idle_load_percent), ("/idle_io_percent", conditions.idle_io_percent)];
    if let Some((field, _)) = percents.into_iter().find(|(_, percent)| *percent > 100) {
        return Err(Failure::out_of_range("a percentage").at(field, "0 … 100"));
    }
    cx.propose_if(seen, Command::SetConditions { conditions })?;
    Ok(OpOutcome::new(()))
}

pub fn set_audits(cx: &OpContext, audits: AuditPolicy, seen: Option<Digest>) -> Result<OpOutcome<()>, Failure> {
    if !audits.is_valid() {
        return Err(Failure::new(table::BAD_AUDIT_TIMES, "these audit intervals are not valid")
            .why("an interval is longer than ten years, or copies would be read in full more often than they are \
                 sampled")
            .help("set --read-all and --read-all-s3 to an interval no shorter than --every, or to never")
            .at(
                "/every_seconds",
                "must be above 0, and no longer than the times for full reads unless those are 0; no time may exceed ten years",
            ));
    }
    cx.propose_if(seen, Command::SetAudits { audits: audits.normalized() })?;
    Ok(OpOutcome::new(()))
}
