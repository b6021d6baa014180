//! Converts a state that an earlier release stored below [`BASE_LEVEL`].
//!
//! Every state that is read from a store or a document passes through here, so no other code meets a lower level. The
//! records of all releases have the same shape: later releases only added optional fields. So the conversion sets the
//! level and switches to parallel checkpoints. From there on the level rises by a command in the log.
//!
//! The result must never continue its old log as a replica: the other nodes applied that log by other rules
//! (`docs/dev/upgrades.md`).

pub(crate) mod saved_script;
pub mod text_fields;

use std::collections::BTreeSet;

use crate::commands::apply::{StateChange, parallel};
use crate::commands::{BASE_LEVEL, Command, CommandEntry};
use crate::records::{NodeId, State};

/// The feature level of the first release.
pub const OLDEST_LEVEL: u32 = 1;

impl State {
    /// True if this node's store is below [`BASE_LEVEL`] in a zone of several nodes. This state is then a converted
    /// copy in memory, and nothing can change it until `zone upgrade`.
    pub fn awaits_upgrade(&self) -> bool {
        self.zone.as_ref().is_some_and(|zone| zone.awaits_upgrade)
    }
}

pub fn is_old(state: &State) -> bool {
    state.zone.as_ref().is_some_and(|zone| zone.feature_level < BASE_LEVEL)
}

/// True for the entry with which an earlier release created its zone. The log after it was applied by older rules.
pub fn begins_old_log(entry: &CommandEntry) -> bool {
    entry.level < BASE_LEVEL && matches!(entry.command(), Ok(Command::CreateZone { .. }))
}

/// Converts a state if it is old.
pub(crate) fn migrate(state: &mut State) {
    if is_old(state) {
        raise_level(state);
        switch_to_parallel(state);
    }
}

/// The first step. A store applies the rest of its log after it, because those entries expect serial checkpoints.
pub fn raise_level(state: &mut State) {
    if let Some(zone) = &mut state.zone {
        zone.feature_level = zone.feature_level.max(BASE_LEVEL);
    }
}

/// The second step. The caller writes all records afterwards.
pub fn switch_to_parallel(state: &mut State) {
    let now = state.last_time_ms;
    let index = state.revision;
    let rows = &mut BTreeSet::new();
    parallel::switch_on(&mut StateChange { state, rows, now, node: NodeId([0; 16]), index, lease: None });
}
