//! A copy protects against a failure only if it does not fail together with its source. The records rarely say whether
//! two things share a disk, a device or a site, so each node inspects its own mounts, disks and routes.
//!
//! This module merges these [`LocationFindings`] of all nodes into a [`KnownLocation`] for each target and source. It
//! is pessimistic: a target is off-site only if that is known, and if nodes disagree, the nearest location counts.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{Digest, NodeId, SourceId, TargetId};

use crate::planning::failure_domains::{host_of, is_loopback, is_site_domain};
use crate::records::{Source, State, TargetRecord};

/// How far something is from a node, the nearest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PlaceDistance {
    Device,
    Site,
    /// Counts as on the site.
    #[default]
    Unknown,
    Elsewhere,
}

/// Where one node found a folder or a server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FoundLocation {
    pub distance: PlaceDistance,
    /// Names and addresses of the server, if it is another machine.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub hosts: BTreeSet<String>,
    /// Hashes of the whole disks below it; empty if they are not known.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub disks: BTreeSet<String>,
    /// True if this is an older finding, because the node's last inspection did not find it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub remembered: bool,
}

/// All findings of one node. They travel in its reports and never enter the state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LocationFindings {
    /// Hashes that identify the machine. Nodes that share one are one device.
    pub machine: BTreeSet<String>,
    /// The machine's own name and addresses.
    pub hosts: BTreeSet<String>,
    /// Each target with the URL that it had.
    pub targets: BTreeMap<TargetId, (String, FoundLocation)>,
    pub sources: BTreeMap<SourceId, FoundLocation>,
    /// Each [`TargetRecord::login`] on the last recovery kit that this node wrote.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub logins: BTreeSet<Digest>,
    /// This node has the file of the recovery kit, and only the kit's words open the targets.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub holds_kit: bool,
    /// The hash of the key file whose words the owner has typed on this node; all zeros for the zone's first one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmed_key_file: Option<Digest>,
}

impl LocationFindings {
    /// The finding for a target, unless its URL has changed since.
    pub fn of_target(&self, target: &TargetRecord) -> Option<&FoundLocation> {
        let (url, spot) = self.targets.get(&target.id)?;
        if *url == target.url { Some(spot) } else { None }
    }
}

/// The findings of each node that has reported any.
pub type AllFindings = BTreeMap<NodeId, LocationFindings>;

/// The location of a target or source, by the findings of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownLocation {
    pub distance: PlaceDistance,
    /// It is lost with the device of any of these nodes.
    pub nodes: BTreeSet<NodeId>,
    hosts: BTreeSet<String>,
    disks: BTreeSet<String>,
    /// It may be on any disk of its device.
    any_disk: bool,
    /// The user declared that it fails independently. Only a disk known to be shared overrules that.
    declared: bool,
}

impl KnownLocation {
    /// A target's location. Its failure domain decides whether it is on the site, unless it is on the disk of a source.
    pub fn of_target(state: &State, all: &AllFindings, target: &TargetRecord) -> Self {
        let found = Self::found(state, all, target);
        match target.domain.as_deref() {
            None => found,
            Some(domain) if is_site_domain(domain) => {
                Self { distance: found.distance.min(PlaceDistance::Site), declared: domain.contains('/'), ..found }
            }
            Some(_) if found.has_source(all) => found,
            Some(_) => Self { distance: PlaceDistance::Elsewhere, ..Self::default() },
        }
    }

    /// A target's location, ignoring its failure domain.
    pub fn found(state: &State, all: &AllFindings, target: &TargetRecord) -> Self {
        let spots: Vec<_> = all.iter().filter_map(|(n, f)| Some((*n, f.of_target(target)?))).collect();
        let host = host_of(&target.url);
        let mut place = Self::of_spots(&spots);
        match host {
            Some(host) if !is_loopback(&host) => {
                place.hosts.insert(host);
                place.any_disk = true;
            }
            _ if !spots.is_empty() => {}
            // No node has reported on it. A folder that several nodes can use is a share.
            None if target.reached_by.len() > 1 => place.distance = PlaceDistance::Site,
            _ => {
                place.distance = PlaceDistance::Device;
                place.any_disk = host.is_some();
                let may_have = |n: &&NodeId| target.reached_by.is_empty() || target.reached_by.contains(n);
                place.nodes = state.nodes.keys().filter(may_have).copied().collect();
            }
        }
        place.add_nodes(all);
        if place.distance == PlaceDistance::Elsewhere && target.url.starts_with("s3") {
            // The address of a storage provider stands for many devices.
            place.hosts.clear();
        }
        place
    }

    /// Whether a source is on one of its disks.
    pub fn has_source(&self, all: &AllFindings) -> bool {
        all.values().flat_map(|f| f.sources.values()).any(|s| !s.remembered && !s.disks.is_disjoint(&self.disks))
    }

    /// Where a source's own files are.
    pub(super) fn of_source(state: &State, all: &AllFindings, source: &Source) -> Self {
        let readers = all.iter().filter(|(node, _)| state.can_read(**node, source));
        let spots: Vec<_> = readers.filter_map(|(node, found)| Some((*node, found.sources.get(&source.id)?))).collect();
        let mut place = Self::of_spots(&spots);
        if state.is_in_store(source) {
            place.nodes = state.nodes.keys().copied().filter(|node| state.engine_on(*node).is_some()).collect();
            let knows_its_disks = |node: &NodeId| spots.iter().any(|(of, spot)| of == node && !spot.disks.is_empty());
            place.any_disk = !place.nodes.iter().all(knows_its_disks);
        } else if let Some(url) = server_url(state, source) {
            place.any_disk = true;
            match host_of(&url) {
                Some(host) if !is_loopback(&host) => place.hosts = [host].into(),
                _ => place.nodes = state.readers(source).collect(),
            }
        } else if spots.is_empty() {
            let is_in_zone_of_one = source.nodes.is_empty() && state.nodes.len() == 1;
            let is_only_reader = |node: &NodeId| is_in_zone_of_one || source.nodes == [*node];
            place.nodes = state.nodes.keys().copied().filter(is_only_reader).collect();
        }
        place.add_nodes(all);
        place
    }

    pub(super) fn of_node(all: &AllFindings, node: NodeId) -> Self {
        let mut place = Self { nodes: [node].into(), ..Self::default() };
        place.add_nodes(all);
        place
    }

    fn of_spots(spots: &[(NodeId, &FoundLocation)]) -> Self {
        let distance = spots.iter().map(|(_, s)| s.distance).min().unwrap_or_default();
        let mut place = Self { distance, ..Self::default() };
        // A disk that was moved is no longer attached to the node that remembers it.
        let attached_now = spots.iter().any(|(_, s)| !s.remembered && s.distance == PlaceDistance::Device);
        for (node, spot) in spots {
            if spot.remembered && attached_now {
                continue;
            }
            if spot.distance == PlaceDistance::Device {
                place.nodes.insert(*node);
            }
            place.hosts.extend(spot.hosts.iter().cloned());
            place.disks.extend(spot.disks.iter().cloned());
        }
        place.any_disk = !spots.is_empty() && place.disks.is_empty();
        place
    }

    /// Adds the nodes that have one of its addresses, and then all nodes on the same machines.
    fn add_nodes(&mut self, all: &AllFindings) {
        if self.nodes.is_empty() {
            self.nodes.extend(all.iter().filter(|(_, f)| !f.hosts.is_disjoint(&self.hosts)).map(|(n, _)| *n));
        }
        let machines: BTreeSet<&String> =
            self.nodes.iter().filter_map(|n| all.get(n)).flat_map(|f| &f.machine).collect();
        self.nodes.extend(all.iter().filter(|(_, f)| f.machine.iter().any(|m| machines.contains(m))).map(|(n, _)| *n));
        if !self.nodes.is_empty() {
            self.distance = PlaceDistance::Device;
        }
    }

    /// A name or address of its server.
    pub(super) fn host(&self) -> Option<&String> {
        // Letters sort after digits, so this prefers a name.
        self.hosts.last()
    }

    pub(super) fn shares_device(&self, other: &Self) -> bool {
        !self.nodes.is_disjoint(&other.nodes) || !self.hosts.is_disjoint(&other.hosts)
    }

    pub(super) fn shares_disk(&self, other: &Self) -> bool {
        !self.disks.is_disjoint(&other.disks)
    }

    pub(super) fn may_share_disk(&self, other: &Self) -> bool {
        if self.shares_disk(other) {
            return true;
        }
        let is_a_disk_unknown = self.any_disk || other.any_disk;
        let is_declared_apart = self.declared || other.declared;
        is_a_disk_unknown && !is_declared_apart && self.shares_device(other)
    }
}

/// A URL of the server that has a source's files, if the source is a bucket or remote.
fn server_url(state: &State, source: &Source) -> Option<String> {
    if let Some(bucket) = state.bucket_of(&source.path) {
        return Some(bucket.url.clone());
    }
    if !source.is_remote() {
        return None;
    }
    let from = source.reading.from.as_ref()?;
    Some(format!("remote://{from}"))
}
