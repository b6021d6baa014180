//! Nodes of different releases share one log, and none may apply a command that it does not fully understand.
//!
//! So each entry carries the feature level that its command needs. That level may depend on the command's fields. The
//! first matching arm counts, so for one command the arms of higher levels must come first.

use super::Command;
use crate::model::{Source, State};
use crate::workloads::REACH_LEVEL;
use crate::{chosen, continuous, mirrors};

/// The highest feature level that this release speaks. Each entry carries the level that its command needs.
pub const LEVEL: u32 = 6;
/// The level of the release before. A zone stays there until all its nodes are updated. Lower ones are migrated.
pub const PREVIOUS_LEVEL: u32 = 5;
/// The feature level of the first release.
pub const FIRST_LEVEL: u32 = 1;

impl State {
    /// The command that raises the zone to `level`, in the form that the release of that level understands. It is
    /// refused if a further device joins first. Level 2 has such a command only for a zone of one device.
    pub fn upgrade(&self, level: u32) -> Command {
        let devices = u32::try_from(self.nodes.len()).unwrap_or(u32::MAX);
        match level {
            crate::keyless::LEVEL => Command::RaiseLevel {},
            crate::keyless::PATCHES_LEVEL => Command::AllowPatches { devices },
            _ => Command::Upgrade { level, devices },
        }
    }
}

impl Command {
    /// The feature level that a program needs to apply this command.
    pub fn level(&self) -> u32 {
        match self {
            Self::CreateZone { .. } => PREVIOUS_LEVEL,
            Self::SeparateBackups {} if zoneward_base::planted::is("NewCommandAtOldLevel") => FIRST_LEVEL,
            Self::SeparateDevices { .. } | Self::SeparateBackups {} => crate::devices::LEVEL,
            Self::ByOwner { .. } | Self::VouchAnew { .. } | Self::GiveMandate { .. } => crate::roster::LEVEL,
            Self::RaiseLevel {} | Self::IdentifyCopy { .. } => crate::keyless::LEVEL,
            Self::Redate { .. } if crate::planted::planted(crate::planted::Bug::NewCommandAtOldLevel) => FIRST_LEVEL,
            Self::Redate { .. } => crate::time::LEVEL,
            Self::OpenSector { form: Some(_), .. } => crate::system_data::LEVEL,
            Self::PublishedPointer { shown: Some(_), .. } => crate::shown::LEVEL,
            Self::SetSwap { .. } => crate::rotation::LEVEL,
            Self::MapBucket { .. } => crate::names::BUCKET_LEVEL,
            Self::CountAudits { .. } => crate::audits::LEVEL,
            Self::SetAudits { audits } if !audits.pinned.is_empty() => crate::audits::LEVEL,
            Self::SetTerms { terms, .. } if terms.audit_bytes.is_some() => crate::audits::LEVEL,
            Self::SetTerms { terms, .. } if terms.in_return.is_some() => crate::terms::RETURN_LEVEL,
            Self::SetNodeDomain { .. } => crate::hosts::DOMAIN_LEVEL,
            Self::PutSource { source } if source.needs_reach() => REACH_LEVEL,
            Self::AddTarget { url, .. } | Self::EditTarget { url: Some(url), .. } if url.starts_with("rclone:") => {
                REACH_LEVEL
            }
            Self::PutSource { source: Source { targets, .. } } | Self::OpenSector { targets, .. }
                if !targets.is_empty() =>
            {
                chosen::LEVEL
            }
            Self::PutSchedule { schedule, .. } if schedule.together => crate::importance::LEVEL,
            Self::PutSource { source } if source.continuous => continuous::LEVEL,
            Self::Continuous { .. } | Self::KeepMoments { .. } => continuous::LEVEL,
            Self::Adopt { parcel } if !parcel.found.is_empty() => crate::side::adoption::FOUND_LEVEL,
            Self::Adopt { .. } => crate::side::LEVEL,
            Self::PutSource { source } if source.workload().is_some() || source.reading.is_of_workload() => {
                crate::workloads::LEVEL
            }
            Self::SetReading { reading, .. } if reading.is_of_workload() => crate::workloads::LEVEL,
            Self::PutSchedule { schedule, .. } if schedule.drill.is_some() => crate::workloads::LEVEL,
            Self::Drilled { .. } => crate::workloads::LEVEL,
            Self::Drills { .. } => crate::workloads::DRILLS_LEVEL,
            Self::ConfirmRetention { .. } => crate::former_rules::LEVEL,
            Self::Pause { .. } => crate::pause::LEVEL,
            Self::Excuse { .. } => crate::credit::LEVEL,
            Self::Unreferenced { .. } => crate::unreferenced::LEVEL,
            Self::AnswerAlarm { .. } => crate::alarms::LEVEL,
            Self::FinishTask { stats, .. } if stats.finding.is_some() => crate::alarms::LEVEL,
            Self::FinishTask { stats, .. } if stats.is_part() => crate::parts::LEVEL,
            Self::OpenMerge { .. } | Self::FinishMerge { .. } => crate::apply::merges::LEVEL,
            Self::RevertPrune { .. } => crate::redundancy::LEVEL,
            Self::RemovedCopies { .. } => crate::state::compact::LEVEL,
            Self::Journals { .. } => crate::journals::LEVEL,
            Self::Upgrade { level, .. } => crate::journals::LEVEL.max(*level),
            Self::Mirror { .. } | Self::MoveSources { .. } => mirrors::LEVEL,
            Self::Store { .. } => crate::bucket_store::LEVEL,
            Self::AllowPatches { .. } => crate::keyless::PATCHES_LEVEL,
            Self::SetLimits { limits } if limits.iter().any(|limit| limit.download_bytes_s.is_some()) => {
                crate::policy::DOWNLOAD_LIMIT_LEVEL
            }
            Self::SetAutoPrune { .. } => crate::policy::AUTO_PRUNE_LEVEL,
            Self::Under { command, .. } | Self::IfSeen { command, .. } => command.level(),
            _ => FIRST_LEVEL,
        }
    }
}
