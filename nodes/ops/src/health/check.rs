//! `check` reads the targets and returns a report. Nothing is repaired until the zone's state has those findings.
//!
//! This file turns them into commands: bad copies are marked for rebuilding, and intact ones count again. A copy with
//! wrong bytes may count again only after a check that has read every byte.

use std::collections::BTreeMap;

use zoneward_backup::health::check::{CheckDepth, CheckReport};
use zoneward_backup::health::parity_repair;
use zoneward_consensus::store::StoreError;
use zoneward_model::commands::Command;
use zoneward_model::limits::VERIFIED_MAX;
use zoneward_model::records::{CopyState, State};
use zoneward_sectors::ids::CopyId;
use zoneward_targets::ParityWork;
use zoneward_zone::Zone;
use zoneward_zone::errors::{CommandError, ZoneError};
use zoneward_zone::storage::archived;

use crate::Reporter;
use crate::errors::Failure;
use crate::text::units::plural;

/// Records the findings in the state, so that damage is shown and bad copies are rebuilt. A bad copy counts again if it
/// is intact after all, or is needed to rebuild intact ones.
pub fn record(zone: &mut Zone, report: &CheckReport, depth: CheckDepth) -> Result<(), Failure> {
    let marks = new_copy_states(zone.state(), report, depth);
    let marks = marks.into_iter().map(|(copy, state)| Command::MarkCopy { copy, state });
    for command in marks.chain(report.of_journals.clone()) {
        match zone.propose(command) {
            // Another copy replaced it meanwhile.
            Err(ZoneError::Store(StoreError::Refused(_)) | ZoneError::Command(CommandError::Refused { .. })) => {}
            done => done?,
        }
    }
    for copy in &report.archived {
        if zone.state().copies.get(copy).is_some_and(|c| c.is_stored()) {
            archived::mark(zone, *copy)?;
        }
    }
    let read = depth == CheckDepth::Everything;
    let sampled = depth != CheckDepth::Metadata;
    for copies in report.whole.chunks(VERIFIED_MAX) {
        zone.propose(Command::Verified { copies: copies.to_vec(), read, sampled })?;
    }
    Ok(())
}

fn new_copy_states(state: &State, report: &CheckReport, depth: CheckDepth) -> BTreeMap<CopyId, CopyState> {
    let mut marks = BTreeMap::new();
    for finding in report.findings.iter().filter(|finding| finding.damage) {
        let Some(id) = finding.copy else { continue };
        let Some(copy) = state.copies.get(&id) else { continue };
        if copy.state == CopyState::Stored && !report.standing.contains(&id) {
            marks.insert(id, if finding.missing { CopyState::Lost } else { CopyState::Damaged });
        }
    }
    for id in report.whole.iter().chain(&report.standing) {
        if let Some(copy) = state.copies.get(id)
            && counts_again(copy.state, depth)
        {
            marks.insert(*id, CopyState::Stored);
        }
    }
    marks
}

/// Whether a copy in this state counts as stored again, once a check of this depth has found it usable.
fn counts_again(before: CopyState, depth: CheckDepth) -> bool {
    match before {
        // It was only missing, so finding its metadata is enough.
        CopyState::Lost => true,
        CopyState::Damaged => depth == CheckDepth::Everything,
        CopyState::Open | CopyState::Stored | CopyState::Abandoned => false,
    }
}

/// Does the pending `work` on the targets' parity, and warns of each target on which parity has repaired damage.
pub fn report_repaired(zone: &Zone, work: ParityWork, reporter: &dyn Reporter) {
    let due = parity_repair::due(zone.state());
    for (id, files) in parity_repair::tend(zone, work, |id| due.contains(&id)) {
        let name = zone.state().targets.get(&id).map_or("", |t| &t.name);
        let files = plural(files.len() as u64, "file", "files");
        reporter.warn(&t!("target {name} had damage in {files}, which was repaired from parity where possible. The \
             disk may be failing: zoneward check --read-data"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_copy_counts_again_only_after_all_of_it_was_read() {
        for (before, depth, expected) in [
            (CopyState::Lost, CheckDepth::Metadata, true),
            (CopyState::Damaged, CheckDepth::Metadata, false),
            (CopyState::Damaged, CheckDepth::Part(100.0), false),
            (CopyState::Damaged, CheckDepth::Everything, true),
            (CopyState::Open, CheckDepth::Everything, false),
            (CopyState::Stored, CheckDepth::Everything, false),
            (CopyState::Abandoned, CheckDepth::Everything, false),
        ] {
            assert_eq!(counts_again(before, depth), expected, "{before:?} {depth:?}");
        }
    }
}
