//! Feature levels, and the one that each command needs.
//!
//! Nodes of different releases share one log, and none may apply a command that it does not fully understand. So each
//! entry carries the level that introduced its command.

use super::Command;
use crate::planted::{Bug, planted};
use crate::records::State;
use crate::sources::mirrors::MirrorChange;

/// The highest feature level this release supports. Each entry carries the level that its command needs.
pub const LEVEL: u32 = 7;
/// The level of the release before. A zone stays there until all its nodes are updated.
pub const PREVIOUS_LEVEL: u32 = 6;
/// The level at which a log begins. It rises from there by commands. A state below it is migrated.
pub const BASE_LEVEL: u32 = 5;

impl State {
    /// The command that raises the zone to `level`. It is refused if another node joins first.
    pub fn upgrade(&self, level: u32) -> Command {
        Command::Upgrade { level, devices: u32::try_from(self.nodes.len()).unwrap_or(u32::MAX) }
    }
}

impl Command {
    /// The feature level that a program needs to apply this command.
    pub fn level(&self) -> u32 {
        match self {
            Self::Unreferenced { .. }
            | Self::RevertPrune { .. }
            | Self::ForgetVersions { .. }
            | Self::RememberVersions { .. }
            | Self::SetSourceRetention { .. }
            | Self::SeparateHistories {}
            | Self::Erase { .. }
            | Self::RenameSource { .. } => 6,
            Self::ConfirmRetention { confirmed, .. } if !confirmed.sources.is_empty() => 6,
            Self::PutSource { source } if !source.filters.is_empty() => 6,
            Self::Mirror { change, .. } if change.needs_verify_level() => 7,
            Self::Mirror { change: MirrorChange::Report { report }, .. } if report.obstacle.is_some() => 6,
            Self::Rebase { chains, .. } if chains.iter().any(|chain| chain.erased.is_some()) => 6,
            Self::OpenSector { assigned, .. } if !assigned.is_empty() => 7,
            Self::Upgrade { .. } if planted(Bug::NewCommandAtOldLevel) => BASE_LEVEL,
            Self::Upgrade { level, .. } => BASE_LEVEL.max(*level),
            Self::Under { command, .. } | Self::IfSeen { command, .. } => command.level(),
            _ => BASE_LEVEL,
        }
    }
}
