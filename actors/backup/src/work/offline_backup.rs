//! A node that cannot reach its zone makes an *offline backup*: [a backup like any other](super::checkpoint::backup),
//! but on a [private state](zoneward_zone::Zone::aside). It writes no system data and no head.
//!
//! So it ends with a [record](crate::heads::offline_record) on each target, by which the zone or a recovery finds it
//! later. It counts as finished only once a target has that record.

use std::collections::BTreeSet;

use zoneward_model::commands::Command;
use zoneward_model::planning::offline_backup::record;
use zoneward_model::records::{CheckpointState, State};
use zoneward_sectors::ids::SourceId;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

use crate::heads;

/// The sources that an offline backup of this node may read.
pub fn own_sources(zone: &Zone) -> Vec<SourceId> {
    zone.state().sources.values().filter(|s| s.is_only_on(zone.node())).map(|s| s.id).collect()
}

/// Writes a record of each finished backup to every available target. Returns the names of those that accepted one.
pub fn write_records(zone: &mut Zone) -> Result<BTreeSet<String>, ZoneError> {
    let state = zone.shared_state();
    let mut names = BTreeSet::new();
    for checkpoint in state.offline_backups().into_iter().filter(|c| c.state == CheckpointState::Stored) {
        let record = record(&state, checkpoint);
        let mut failure = None;
        let mut is_written = false;
        for known in state.usable_targets() {
            let Some(target) = zone.target(known.id) else { continue };
            match heads::offline_record::write(zone, &**target, checkpoint.id, &record) {
                Ok(()) => {
                    is_written = true;
                    names.insert(known.name.clone());
                }
                Err(e) => {
                    failure.get_or_insert(e);
                }
            }
        }
        if !is_written {
            return Err(failure.unwrap_or_else(|| ZoneError::NoTarget(t!("it is unreachable"))));
        }
        zone.propose(Command::FinishCheckpoint { checkpoint: checkpoint.id })?;
    }
    Ok(names)
}

/// The part of a private state for which this node plans copies: the sectors of its offline backups.
pub(super) fn own_part(state: &State) -> State {
    let own: BTreeSet<_> = state.offline_backups().iter().map(|c| c.id).collect();
    let mut part = state.clone();
    part.sectors.retain(|_, sector| own.contains(&sector.checkpoint));
    // So no system data is planned.
    part.checkpoints.clear();
    part
}
