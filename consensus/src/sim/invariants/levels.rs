//! C8: the feature level never goes back. A node that cannot read an entry of a newer release stops, and never skips
//! it. While a node of the previous release is a member, the log gets nothing that would stop it.

use std::collections::BTreeSet;

use zoneward_model::commands::{Command, CommandEntry, LEVEL, PREVIOUS_LEVEL};
use zoneward_model::records::State;

use crate::sim::eyes::{First, Found, inner};
use crate::sim::net::n;

/// Whether the previous release does not know a command. This does not rely on `Command::level`.
fn is_new(command: &Command) -> bool {
    match command {
        Command::Upgrade { level, .. } => *level > PREVIOUS_LEVEL,
        Command::OpenSector { assigned, .. } => !assigned.is_empty(),
        _ => false,
    }
}

#[derive(Default)]
pub struct SafetyRatings {
    level: u32,
    /// The nodes that run the previous release.
    pub old: BTreeSet<u64>,
}

impl SafetyRatings {
    pub fn entry(&mut self, index: u64, entry: &CommandEntry, state: &State, found: &mut Found) {
        found.demand(entry.level <= LEVEL, "C8", || {
            format!("entry {index} has level {} and was passed by a release that speaks {LEVEL}", entry.level)
        });
        let level = state.zone.as_ref().map_or(0, |z| z.feature_level);
        found.demand(level >= self.level, "C8", || {
            format!("the feature level went back from {} to {level}", self.level)
        });
        self.level = level;
        if entry.level > PREVIOUS_LEVEL {
            self.stops_nobody(index, state, found);
        }
    }

    pub fn command(&self, e: &First<'_>, found: &mut Found) {
        if is_new(inner(e.command).1) {
            self.stops_nobody(e.index, e.state, found);
        }
    }

    fn stops_nobody(&self, index: u64, state: &State, found: &mut Found) {
        if let Some(id) = self.old.iter().find(|id| state.nodes.contains_key(&n(**id))) {
            found.broke("C8", format!("entry {index} stops node {id}, which has feature level {PREVIOUS_LEVEL}"));
        }
    }
}
