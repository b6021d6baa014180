//! Log lines for failures of work on the zone.
//!
//! People share their logs, and errors may name private files. So above `debug`, an error about a source or a file
//! shows only its number. Failed work is retried, so a failure that repeats is logged only now and then, with a count.

use std::fmt;
use std::sync::OnceLock;

use tracing::{debug, error, info, warn};
use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_sectors::ids::TargetId;
use zoneward_sectors::log_throttle::count;
use zoneward_sectors::pack::PackError;

use crate::errors::{CommandError, ZoneError};
use crate::util::log::{again, chain};

static NUMBER: OnceLock<fn(&ZoneError) -> u16> = OnceLock::new();

/// Registers the function that numbers errors, as `zoneward explain` does. Only the first call counts.
pub fn number_by(number: fn(&ZoneError) -> u16) {
    NUMBER.get_or_init(|| number);
}

fn number(e: &ZoneError) -> u16 {
    NUMBER.get().map_or(0, |number| number(e))
}

/// An error for a line of any level: its number, and its text unless that may name somebody's file.
pub struct LoggedError<'a>(pub &'a ZoneError);

impl fmt::Display for LoggedError<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ZW-{}", number(self.0))?;
        if names_files(self.0) {
            return Ok(());
        }
        write!(f, " {}", whole(self.0))
    }
}

/// An error's full text, for `debug`. The output of a source's command is left out: it may quote a password.
pub fn whole(e: &ZoneError) -> Text {
    match e {
        ZoneError::Hook { what, .. } => t!("the command {what:t} a source failed"),
        ZoneError::Workload { .. } => "a program of a source failed".into(),
        e => chain(e),
    }
}

fn names_files(e: &ZoneError) -> bool {
    e.is_about_the_source() || matches!(e, ZoneError::Restore(_) | ZoneError::Pack(PackError::Content { .. }))
}

/// Whether an error is transient: the work is retried, or another node does it meanwhile.
pub fn passes(e: &ZoneError) -> bool {
    use CommandError::{Busy, NoLeader, NoMajority, Unknown};
    matches!(
        e,
        ZoneError::Command(Busy | NoLeader | NoMajority { .. } | Unknown)
            | ZoneError::SecretAway { .. }
            | ZoneError::Interrupted
            | ZoneError::LeaseEnded
    )
}

/// Logs a failure of work that will be retried. `work` names the actor or service.
pub fn failed(work: &'static str, e: &ZoneError) {
    debug!(work, error = %whole(e), "failed");
    if passes(e) {
        return;
    }
    let Some(more) = again(("work", work), number(e)) else { return };
    if e.is_damage() {
        error!(work, error = %LoggedError(e), more = count(more), "damage");
    } else {
        warn!(work, error = %LoggedError(e), more = count(more), "failed, and is tried again");
    }
}

/// Logs a target that this node cannot use. The node keeps retrying it.
pub fn target_away(id: TargetId, target: &str, e: &ZoneError) {
    if let Some(more) = again(("target", id), number(e)) {
        warn!(target, error = %LoggedError(e), more = count(more), "target away");
    }
}

pub fn lender_away(id: TargetId, target: &str, why: &str) {
    if let Some(more) = again(("target", id), "lender") {
        warn!(target, why, more = count(more), "the target's device does not lend it");
    }
}

pub fn target_through(id: TargetId, target: &str, device: &str) {
    if again(("target", id), device).is_some() {
        info!(target, device, "target is used through another device");
    }
}

pub fn target_back(id: TargetId, target: &str) {
    if again(("target", id), "back").is_some() {
        info!(target, "target is back");
    }
}

/// Logs changes that somebody else made on a target. A person must look.
pub fn alarms(id: TargetId, state: &State, alarms: Vec<Text>) {
    for alarm in alarms {
        if let Some(more) = again(("alarm", id), &alarm) {
            let target = state.targets.get(&id).map(|t| &t.name);
            error!(target, error = %alarm, more = count(more), "somebody else changes this target");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_any_level_names_no_file() {
        let source = || std::io::Error::other("no rights");
        let path = std::path::PathBuf::from("/home/anna/diary.txt");
        let about_a_file = ZoneError::Source { path, source: source() };
        assert!(!LoggedError(&about_a_file).to_string().contains("diary"));
        let other = ZoneError::NoTarget("all are paused".into());
        assert!(LoggedError(&other).to_string().ends_with("no target can store a sector: all are paused"));
    }
}
