//! The end of a kind's life on a device: cleaning up after killed backups, and letting go of a live service.

use std::path::Path;

use zoneward_consensus::model::Source;
use zoneward_zone::errors::ZoneError;

use super::guard::admit_to_probe;
use super::{Admitted, Here, KINDS, kind_in};
use crate::shared::scratch::Scratch;

/// How far a cleaning goes. Each includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Depth {
    /// Services that were left stopped go on. This is cheap, and safe beside any backup.
    Stopped,
    /// Servers drop what they keep for sources that are gone. One that is away takes its time.
    Servers,
    /// Guests thaw, snapshots and private copies go, and missed commands run. No other process may be backing up.
    Whole,
}

#[derive(Clone, Copy, Debug)]
pub struct Cleaning<'a> {
    pub home: &'a Path,
    /// `None` if the zone is not open.
    pub here: Option<Here<'a>>,
    pub depth: Depth,
}

impl<'a> Cleaning<'a> {
    pub fn of(here: Here<'a>, depth: Depth) -> Self {
        Self { home: here.home, here: Some(here), depth }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Leaving<'a> {
    /// A source was changed or removed. This is how it was, and the state is the new one.
    Source(Here<'a>, &'a Source),
    /// The home is wiped. These were its workloads.
    Device(&'a Path, &'a [Admitted]),
}

/// Undoes what killed backups have left in live services. Returns what could not be undone.
pub fn clean_up(cleaning: Cleaning<'_>) -> Vec<ZoneError> {
    let failed = KINDS.iter().flat_map(|kind| kind.clean_up(cleaning)).collect();
    cleaning.here.iter().filter(|_| cleaning.depth == Depth::Whole).for_each(|here| Scratch::sweep(here.node));
    failed
}

/// Takes out of a live service what it kept for a source as that was `before`, unless the state still needs it.
pub fn release(here: Here<'_>, before: &Source) -> Vec<ZoneError> {
    kind_in(here.state, before).release(Leaving::Source(here, before))
}

/// The workloads that this device reads, for [`release_all`]. A wipe deletes the consent to them early.
pub fn own_workloads(here: Here<'_>) -> Vec<Admitted> {
    let workloads = here.state.sources.values().filter(|source| source.workload().is_some());
    workloads.filter_map(|source| admit_to_probe(here, source).ok()).collect()
}

/// Takes out of all live services what they keep for this device.
pub fn release_all(home: &Path, workloads: &[Admitted]) -> Vec<ZoneError> {
    KINDS.iter().flat_map(|kind| kind.release(Leaving::Device(home, workloads))).collect()
}
