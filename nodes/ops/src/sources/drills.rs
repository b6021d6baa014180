//! The rules for the drills that a database gets automatically.

use zoneward_model::commands::Command;
use zoneward_model::records::Source;
use zoneward_model::sources::workloads::DrillsChange;

use super::SourceNote;
use crate::errors::{Failure, table};
use crate::text::units::show_path;

/// The command that follows the other settings of a source, if one is needed. A new database of root gets drills unless
/// `asked` says no.
pub(super) fn switch(
    is_new: bool,
    source: &Source,
    asked: Option<bool>,
    notes: &mut Vec<SourceNote>,
) -> Result<Option<Command>, Failure> {
    let name = show_path(&source.path);
    if !source.is_database() {
        let what = t!("{name} is not a database server, so --auto-drill does not apply");
        return match asked {
            Some(true) => Err(Failure::new(table::WORKLOAD_UNFIT, &what).at("/auto_drill", what)),
            _ => Ok(None),
        };
    }
    // A dump can hold programs of any of the server's users, and only root can keep them from the zone's keys.
    if is_new && asked.is_none() && !rustix::process::geteuid().is_root() {
        notes.push(SourceNote::Workload(t!(
            "{name} gets no automatic drills, because code in its databases would run with your permissions. If you \
             trust all its users, add --auto-drill"
        )));
        return Ok(None);
    }
    let Some(on) = asked.or(is_new.then_some(true)).filter(|on| source.drills.is_on != Some(*on)) else {
        return Ok(None);
    };
    Ok(Some(Command::Drills { source: source.id, change: DrillsChange::Switch { on } }))
}
