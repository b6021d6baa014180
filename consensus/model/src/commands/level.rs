//! Nodes of different releases share one log, and none may apply a command that it does not fully understand.
//!
//! So each entry carries the feature level that its command needs: that of the previous release, unless the command is
//! new.

use super::Command;
use crate::planted::{Bug, planted};
use crate::records::State;
use crate::sources::mirrors::MirrorChange;

/// The highest feature level this release supports. Each entry carries the level that its command needs.
pub const LEVEL: u32 = 6;
/// The level of the release before. A zone stays there until all its nodes are updated. Lower ones are migrated.
pub const PREVIOUS_LEVEL: u32 = 5;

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
            | Self::RenameSource { .. } => LEVEL,
            Self::ConfirmRetention { confirmed, .. } if !confirmed.sources.is_empty() => LEVEL,
            Self::PutSource { source } if !source.filters.is_empty() => LEVEL,
            Self::Mirror { change: MirrorChange::Report { report }, .. } if report.obstacle.is_some() => LEVEL,
            Self::Rebase { chains, .. } if chains.iter().any(|chain| chain.erased.is_some()) => LEVEL,
            Self::Upgrade { .. } if planted(Bug::NewCommandAtOldLevel) => PREVIOUS_LEVEL,
            Self::Upgrade { level, .. } => PREVIOUS_LEVEL.max(*level),
            Self::Under { command, .. } | Self::IfSeen { command, .. } => command.level(),
            _ => PREVIOUS_LEVEL,
        }
    }
}
