//! A backup changes live services: it stops containers, freezes guests, and makes snapshots, replication slots and
//! bitmaps. Those changes must not outlast a killed backup, or the source itself.
//!
//! [`clean_up`] has each kind undo what killed backups have left. [`release`] and [`release_all`] remove what a service
//! keeps for a source that is gone. The failure of one kind must not stop the others, so all errors are collected.

use std::path::Path;

use zoneward_model::records::Source;
use zoneward_zone::errors::ZoneError;

use crate::dispatch::{KINDS, admit_to_probe, kind_in};
use crate::kind::{Cleaning, CleaningDepth, LeavingSources};
use crate::kinds::shared::scratch::Scratch;
use crate::{Admitted, ReadingDevice};

/// Undoes what killed backups have left in live services. Returns what could not be undone.
pub fn clean_up(cleaning: Cleaning<'_>) -> Vec<ZoneError> {
    let mut failed = Vec::new();
    for kind in KINDS {
        failed.extend(kind.clean_up(cleaning));
    }
    if cleaning.depth == CleaningDepth::Whole
        && let Some(here) = cleaning.here
    {
        Scratch::sweep(here.node);
    }
    failed
}

/// Removes what a live service kept for a source that was changed or removed, unless the new state still needs it.
/// `before` is the source as it was.
pub fn release(here: ReadingDevice<'_>, before: &Source) -> Vec<ZoneError> {
    kind_in(here.state, before).release(LeavingSources::Source(here, before))
}

/// The workloads that this node reads, for [`release_all`]. Call this before a wipe, which deletes the consent.
pub fn own_workloads(here: ReadingDevice<'_>) -> Vec<Admitted> {
    let workloads = here.state.sources.values().filter(|source| source.workload().is_some());
    workloads.filter_map(|source| admit_to_probe(here, source).ok()).collect()
}

/// Removes all that live services keep for this node, whose state directory is wiped.
pub fn release_all(home: &Path, workloads: &[Admitted]) -> Vec<ZoneError> {
    let mut failed = Vec::new();
    for kind in KINDS {
        failed.extend(kind.release(LeavingSources::Device(home, workloads)));
    }
    failed
}
