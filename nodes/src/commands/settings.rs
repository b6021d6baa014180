//! Writes changed settings to the targets if no daemon does.

use std::path::Path;

use zoneward_backup::work::foreground::{has_settings_to_save, save_settings};
use zoneward_restore::recover::pending;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::chain;

use crate::cli::{CliCommand, NotifyCommand, SourceCommand, ZoneCommand};
use crate::commands::cluster::majority::changes_the_zone;

/// Whether a command may change settings without writing zone metadata itself.
pub(super) fn may_change(command: &CliCommand) -> bool {
    match command {
        CliCommand::Undo(a) => a.apply || a.that_was_me,
        CliCommand::Backup(_)
        | CliCommand::Forget(_)
        | CliCommand::Prune(_)
        | CliCommand::Rollback(_)
        | CliCommand::Undelete(_) => false,
        CliCommand::Key(_) | CliCommand::Token(_) => false,
        CliCommand::Source(SourceCommand::Allow { .. }) | CliCommand::Zone(ZoneCommand::Upgrade { .. }) => true,
        CliCommand::Notify(a) => !matches!(a.command, NotifyCommand::Ls | NotifyCommand::Test { .. }),
        command => changes_the_zone(command),
    }
}

/// Whether a command may make a change that triggers a notification.
pub(super) fn may_be_told(command: &CliCommand) -> bool {
    match command {
        CliCommand::Forget(a) => a.apply,
        CliCommand::Notify(a) if a.data.is_some() => false,
        command => may_change(command),
    }
}

/// The change applies in any case. `status` reports settings that stay unsaved, as with an offline disk.
pub(super) fn save(dir: &Path) {
    let saved = || -> Result<(), ZoneError> {
        if pending(dir)?.is_none() && has_settings_to_save(&Zone::read_only_without_targets(dir)?)? {
            save_settings(&mut Zone::open(dir)?)?;
        }
        Ok(())
    };
    if let Err(e) = saved() {
        tracing::debug!(error = %chain(&e), "the settings stay in this home until the next backup");
    }
}
