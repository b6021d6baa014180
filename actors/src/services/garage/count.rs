//! Users must know how many copies the objects in the store have right now, and Garage does not report it. This file
//! computes that from the state and the nodes' reports, without any I/O.
//!
//! It is not known which nodes share a partition of the objects. So each node that does not count may have held the
//! same partition as every other one. The result is the fewest copies that any object can have, and must never be too
//! high.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_model::health::safety_rating::SILENT_MS;
use zoneward_model::records::State;
use zoneward_model::records::bucket_store::{BucketStore, StoreEngine};
use zoneward_sectors::ids::NodeId;

use super::{BucketUsage, ClusterView, EngineReport};
use crate::node::NodeReport;

/// The start of the check that validates a node's copy. `None` if its copy does not count under the `newest` layout.
fn valid_check_ms(engine: &StoreEngine, report: &EngineReport, newest: &ClusterView) -> Option<u64> {
    let own = report.cluster.as_ref()?;
    let id = engine.id()?;
    let check = report.check?;
    let serves_layout = newest.roles.contains_key(&id) && newest.up.contains(&id);
    let sees_layout = own.up.contains(&id) && own.roles == newest.roles;
    let is_check_current = check.layout == newest.layout && check.turn >= engine.due && !engine.must_read;
    if serves_layout && sees_layout && is_check_current { Some(check.begun_ms) } else { None }
}

#[derive(Debug, Default)]
pub struct StoreCensus<'a> {
    pub copies: u8,
    /// The objects that were stored before this time have those copies.
    pub checked_ms: Option<u64>,
    /// The reports of the reachable nodes, and of those whose engine runs.
    pub heard: BTreeMap<NodeId, &'a EngineReport>,
    pub running: BTreeMap<NodeId, &'a EngineReport>,
    /// The nodes whose copy counts.
    pub counted: BTreeSet<NodeId>,
    /// The newest layout, as seen by the engine that reaches the most others.
    pub cluster: Option<&'a ClusterView>,
    /// The layout is the one that the disks call for, and each of its copies counts.
    pub is_whole: bool,
    /// Whether the store may hold no more, and the disks that have less than their reserve free.
    pub is_used_up: bool,
    pub full_disks: Vec<(NodeId, &'a str)>,
    pub buckets: BTreeMap<&'a str, BucketUsage>,
    /// Some of the objects that no node has.
    pub lost: Vec<&'a str>,
}

impl<'a> StoreCensus<'a> {
    pub fn of(state: &'a State, reports: &'a BTreeMap<NodeId, NodeReport>, now_ms: u64) -> Self {
        let fresh = reports.values().filter(|report| now_ms.saturating_sub(report.at_ms) < SILENT_MS);
        let heard = fresh.filter_map(|report| Some((report.node, report.store.as_deref()?)));
        state.bucket_store().map(|store| Self::of_engines(store, heard.collect())).unwrap_or_default()
    }

    fn of_engines(store: &'a BucketStore, mut heard: BTreeMap<NodeId, &'a EngineReport>) -> Self {
        heard.retain(|node, _| store.engines.contains_key(node));
        let mut running = heard.clone();
        running.retain(|_, report| report.cluster.is_some());
        let views = || running.values().filter_map(|report| report.cluster.as_ref());
        let cluster = views().max_by_key(|view| (view.layout, view.up.len())).filter(|view| view.layout > 0);
        let mut checks = BTreeMap::new();
        let mut uncounted = usize::MAX;
        if let Some(newest) = cluster {
            for (node, report) in &running {
                if let Some(engine) = store.engines.get(node)
                    && let Some(begun_ms) = valid_check_ms(engine, report, newest)
                {
                    checks.insert(*node, begun_ms);
                }
            }
            uncounted = newest.roles.len().saturating_sub(checks.len());
        }
        let copies = store.copies.saturating_sub(uncounted.try_into().unwrap_or(u8::MAX));

        let mut buckets = BTreeMap::new();
        for (name, usage) in running.values().flat_map(|report| &report.buckets) {
            let known: &mut BucketUsage = buckets.entry(name.as_str()).or_insert(*usage);
            if usage.bytes > known.bytes {
                *known = *usage;
            }
        }
        buckets.retain(|name, _| store.buckets.contains_key(*name));
        let used = buckets.values().fold(0u64, |sum, usage| sum.saturating_add(usage.bytes));
        let disks = store.engines.iter().flat_map(|(node, engine)| engine.disks.iter().map(move |disk| (*node, disk)));
        let free = |node: &NodeId, path: &str| heard.get(node)?.free.get(path).copied();
        let mut full_disks = Vec::new();
        for (node, disk) in disks {
            if !disk.is_leaving
                && let Some(free_bytes) = free(&node, &disk.path)
                && free_bytes < disk.reserve
            {
                full_disks.push((node, disk.path.as_str()));
            }
        }

        // A node also fails to fetch a block if its own disk fails, or if the others are offline.
        let mut lost = BTreeSet::new();
        if running.len() == store.engines.len() {
            let unfetched = || running.values().copied().flat_map(|report| &report.unfetched);
            for name in unfetched() {
                let lacking_devices = unfetched().filter(|other| *other == name).count();
                if lacking_devices >= usize::from(store.copies) {
                    lost.insert(name.as_str());
                }
            }
        }
        let has_wanted_layout = match cluster {
            Some(view) => store.roles().as_ref() == Some(&view.roles),
            None => false,
        };
        Self {
            copies,
            checked_ms: if copies > 0 { checks.values().copied().min() } else { None },
            is_whole: uncounted == 0 && has_wanted_layout,
            counted: checks.into_keys().collect(),
            is_used_up: store.lacks() == 0 && used >= store.usable(),
            full_disks,
            lost: lost.into_iter().collect(),
            cluster,
            buckets,
            heard,
            running,
        }
    }

    pub fn used_bytes(&self) -> u64 {
        self.buckets.values().fold(0, |sum, usage| sum.saturating_add(usage.bytes))
    }

    pub fn is_full(&self) -> bool {
        self.is_used_up || !self.full_disks.is_empty()
    }

    pub fn is_writable(&self) -> bool {
        let is_closed = self.is_full() || self.buckets.values().any(|usage| usage.is_closed);
        self.cluster.is_some_and(|view| view.takes_all_writes) && !is_closed
    }

    /// The engines of the layout that are not reached.
    pub fn down(&self) -> usize {
        let Some(view) = self.cluster else { return 0 };
        view.roles.keys().filter(|id| !view.up.contains(id)).count()
    }
}

#[cfg(test)]
mod tests {
    use zoneward_model::records::bucket_store::{EngineContact, StoreDisk, StoreEngine};
    use zoneward_sectors::ids::Digest;

    use super::super::CopyCheck;
    use super::*;

    fn node(n: u8) -> NodeId {
        NodeId([n; 16])
    }

    /// Three copies on so many devices, all checked in turn 5 and layout 2.
    fn checked(devices: u8) -> (BucketStore, Vec<EngineReport>) {
        let engine = |n: u8| {
            let address = ([127, 0, 0, n], 1).into();
            let contact = EngineContact { id: Digest([n; 32]), machine: n.to_string(), listen: address, api: address };
            let disk =
                StoreDisk { path: "/d".into(), size: 999, reserve: 9, mark: Digest::default(), is_leaving: false };
            (node(n), StoreEngine { disks: vec![disk], due: 5, must_read: false, contact: Some(contact) })
        };
        let store =
            BucketStore { copies: 3, turn: 5, engines: (0..devices).map(engine).collect(), ..Default::default() };
        let roles = store.roles().unwrap();
        let cluster = ClusterView { layout: 2, up: roles.keys().copied().collect(), roles, ..Default::default() };
        let check = Some(CopyCheck { turn: 5, layout: 2, begun_ms: 7 });
        (store, vec![EngineReport { cluster: Some(cluster), check, ..Default::default() }; devices.into()])
    }

    fn count<'a>(store: &'a BucketStore, reports: &'a [EngineReport]) -> StoreCensus<'a> {
        StoreCensus::of_engines(store, (0..).map(node).zip(reports).collect())
    }

    #[test]
    fn a_copy_counts_only_after_a_round_since_the_last_change() {
        type Change = fn(&mut BucketStore, &mut Vec<EngineReport>);
        let changes: [(Change, u8); 9] = [
            (|_, _| {}, 3),
            (|_, reports| drop(reports.pop()), 2),
            (|_, reports| reports[1].check = None, 2),
            (|_, reports| reports[1].cluster = None, 2),
            (|store, _| store.engines.entry(node(1)).or_default().due = 6, 2),
            (|store, _| store.engines.entry(node(1)).or_default().must_read = true, 2),
            (|store, _| drop(store.engines.remove(&node(1))), 2),
            (|_, reports| reports[1].cluster.as_mut().unwrap().layout = 3, 0),
            // A firewall parts the engines, and not the daemons.
            (
                |_, reports| {
                    (0..).zip(reports).for_each(|(n, r)| r.cluster.as_mut().unwrap().up = [Digest([n; 32])].into())
                },
                1,
            ),
        ];
        for (n, (change, copies)) in changes.into_iter().enumerate() {
            let (mut store, mut reports) = checked(3);
            change(&mut store, &mut reports);
            let count = count(&store, &reports);
            assert_eq!((count.copies, count.is_whole, count.checked_ms.is_some()), (copies, n == 0, copies > 0), "{n}");
        }
    }

    #[test]
    fn of_five_devices_any_two_may_have_shared_a_part() {
        let (store, reports) = checked(5);
        assert_eq!([5, 4, 3, 2].map(|heard| count(&store, &reports[..heard]).copies), [3, 2, 1, 0]);
    }

    #[test]
    fn an_object_is_lost_only_if_all_its_holders_run_and_lack_it() {
        let (store, mut reports) = checked(4);
        reports[..3].iter_mut().for_each(|report| report.unfetched = ["photos/a".to_owned()].into());
        reports[0].unfetched.insert("photos/b".into());
        assert_eq!(count(&store, &reports).lost, ["photos/a"]);
        assert!(count(&store, &reports[..3]).lost.is_empty());
    }
}
