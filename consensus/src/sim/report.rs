//! The result of a run.

use std::collections::BTreeMap;

use zoneward_base::ids::Digest;

use super::eyes::Broken;

/// The result of a run. Equal plans give equal reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub seed: u64,
    /// Nodes at the beginning.
    pub nodes: u64,
    /// A hash over all observations of all nodes.
    pub trace: u64,
    /// SHA-256 of the state at the end.
    pub state: Option<Digest>,
    /// Number of the last entry.
    pub revision: u64,
    pub virtual_ms: u64,
    pub messages: u64,
    /// Faults that the simulation caused, by kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// Work that the zone did, by kind.
    pub work: BTreeMap<&'static str, u64>,
    pub broken: Option<Broken>,
}

impl Report {
    /// Number of faults of all kinds, not including lost and doubled messages.
    pub fn fault_count(&self) -> u64 {
        self.faults.iter().filter(|(kind, _)| !kind.starts_with("messages")).map(|(_, n)| n).sum()
    }

    /// Simulated hours.
    pub fn hours(&self) -> f64 {
        self.virtual_ms as f64 / 3.6e6
    }

    /// Adds another run's counts.
    pub fn add(&mut self, other: &Self) {
        self.virtual_ms += other.virtual_ms;
        self.messages += other.messages;
        for (kind, n) in &other.faults {
            *self.faults.entry(kind).or_default() += n;
        }
        for (kind, n) in &other.work {
            *self.work.entry(kind).or_default() += n;
        }
    }
}
