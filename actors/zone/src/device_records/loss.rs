//! The sources, mirrors and disks that a lost node had, so that its replacement can restore them.
//!
//! The state forgets most of this when the node leaves, so it is copied here. A merge never reopens a settled item.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use zoneward_model::records::{State, path_text};
use zoneward_sectors::ids::{NodeId, SourceId, TargetId};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeviceLoss {
    /// The revision of the state that this was taken from.
    pub revision: u64,
    pub name: String,
    /// Nobody removed it: it was lost with the whole zone.
    pub is_awaited: bool,
    /// The node that has replaced it.
    pub heir: Option<NodeId>,
    /// The node to which its sources are being moved, until that is done and it is the `heir`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incoming_heir: Option<NodeId>,
    pub sources: BTreeSet<SourceId>,
    /// The names of other nodes that have backed up one of its workloads.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub other_readers: BTreeMap<SourceId, BTreeSet<String>>,
    /// Its folders of the sources that have mirrors.
    pub mirrors: BTreeMap<SourceId, LostFolder>,
    /// The size of each of its disks of the store.
    pub disks: BTreeMap<String, u64>,
    /// Its own path of each dfs name.
    pub names: BTreeMap<String, String>,
    /// The targets that did not answer when the zone was recovered.
    pub targets: BTreeSet<TargetId>,
    /// The sources that were restored with corrupted files, and when. Only zones of feature level 5 find such files.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub ruined_ms: BTreeMap<SourceId, u64>,
    /// The items that were restored or abandoned.
    pub settled: BTreeSet<LostItem>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostFolder {
    #[serde(with = "path_text")]
    pub path: Vec<u8>,
    pub was_live: bool,
}

/// One thing that was lost with a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LostItem {
    Device,
    People,
    /// The consent to read a source, and to run its commands.
    Consent(SourceId),
    Content(SourceId),
    /// Two steps in restoring a Compose project's content, which must not be run twice.
    Volumes(SourceId),
    Containers(SourceId),
    Mirror(SourceId),
    Disk(String),
    Target(TargetId),
    /// The good versions of a source's corrupted files.
    Ruin(SourceId),
}

impl DeviceLoss {
    /// A node's part in a state.
    pub fn of(state: &State, device: NodeId) -> Self {
        let own = state.sources.values().filter(|source| source.nodes.contains(&device));
        let mut other_readers: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for source in own.clone().filter(|source| source.workload().is_some()) {
            for reader in source.grounds.keys().filter(|reader| **reader != device) {
                other_readers.entry(source.id).or_default().insert(state.label(*reader));
            }
        }
        let mirrors = state.sources.values().filter_map(|source| {
            let path = source.mirrors.folders.get(&device)?.path.clone();
            Some((source.id, LostFolder { path, was_live: source.is_live_on(device) }))
        });
        let disks = state.engine_on(device).into_iter().flat_map(|engine| &engine.disks);
        let names = state.policy.names.iter();
        Self {
            revision: state.revision,
            name: state.device_name(device).unwrap_or_default().to_owned(),
            sources: own.map(|source| source.id).collect(),
            other_readers,
            mirrors: mirrors.collect(),
            disks: disks.filter(|disk| !disk.is_leaving).map(|disk| (disk.path.clone(), disk.size)).collect(),
            names: names.filter_map(|(name, at)| Some((name.clone(), at.nodes.get(&device)?.clone()))).collect(),
            ..Self::default()
        }
    }

    /// The description from the later state wins. Settled items and a successor are kept from both.
    pub fn merge(&mut self, mut other: Self) {
        if other.revision > self.revision {
            std::mem::swap(self, &mut other);
        }
        self.heir = match (self.heir, other.heir) {
            // Any choice will do, if all nodes make the same one.
            (Some(one), Some(another)) => Some(one.max(another)),
            (one, another) => one.or(another),
        };
        self.incoming_heir = if self.heir.is_some() { None } else { self.incoming_heir.max(other.incoming_heir) };
        self.settled.append(&mut other.settled);
        for (source, at_ms) in other.ruined_ms {
            let known_ms = self.ruined_ms.entry(source).or_default();
            *known_ms = at_ms.max(*known_ms);
        }
    }
}
