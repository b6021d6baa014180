//! The resources whose answers differ between two states. An answer is made from several records, so one record can
//! change several resources.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;

use serde::Serialize;
use zoneward_actors::node::RunningNode;
use zoneward_model::records::table::{RecordTable, TableKey, TableRecord};
use zoneward_model::records::{Copy, State};
use zoneward_sectors::ids::{NodeId, SourceId};

use super::views::{StoredBackups, ZoneView};

/// Changes that one event names. The topics of the others are listed under `more`.
pub const CHANGES_MAX: usize = 100;

/// A state, and the facts beside it that change with entries of the log.
#[derive(Default)]
pub struct StateSnapshot {
    pub state: Arc<State>,
    pub me: NodeId,
    pub leader: Option<NodeId>,
    /// Each member's address, and whether it votes and leads.
    pub roles: BTreeMap<NodeId, (String, bool, bool)>,
}

impl StateSnapshot {
    pub fn of(node: &RunningNode) -> Self {
        let state = node.cluster.view();
        let m = node.cluster.metrics();
        let members = node.cluster.members().into_iter();
        let roles = members.map(|(id, p)| (id, (p.address, m.voters.contains(&id), m.leader == Some(id)))).collect();
        Self { state, me: node.id(), leader: m.leader, roles }
    }

    fn source_names(&self) -> BTreeMap<SourceId, Vec<u8>> {
        self.state.sources_ever().map(|s| (s.id, self.state.name_on(self.me, s))).collect()
    }
}

/// One record that is new, changed or gone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Change {
    pub topic: &'static str,
    pub id: String,
    pub change: &'static str,
}

#[derive(Debug)]
pub struct StateEvent {
    pub revision: u64,
    pub changes: Vec<Change>,
    /// Topics in which more changed than is named.
    pub more: BTreeSet<&'static str>,
}

impl StateEvent {
    /// The text for a subscriber to these topics; `None` if it concerns none of them.
    pub fn text(&self, topics: &BTreeSet<&'static str>) -> Option<String> {
        let changes: Vec<&Change> = self.changes.iter().filter(|c| topics.contains(c.topic)).collect();
        let more: Vec<_> = self.more.intersection(topics).collect();
        if changes.is_empty() && more.is_empty() {
            return None;
        }
        let data = serde_json::json!({"revision": self.revision, "changes": changes, "more": more});
        Some(format!("event: change\nid: {}\ndata: {data}\n\n", self.revision))
    }

    fn add(&mut self, topic: &'static str, id: impl Display, change: &'static str) {
        if self.changes.len() < CHANGES_MAX {
            self.changes.push(Change { topic, id: id.to_string(), change });
        } else {
            self.more.insert(topic);
        }
    }

    /// Names each record once that differs, or whose answer does (`also`).
    fn topic<K: Ord + Clone + Display, V: PartialEq>(
        &mut self,
        topic: &'static str,
        (old, new): (&BTreeMap<K, V>, &BTreeMap<K, V>),
        also: impl IntoIterator<Item = K>,
    ) {
        let mut ids = differing(old, new);
        ids.extend(also);
        ids.retain(|id| old.contains_key(id) || new.contains_key(id));
        self.add_all(topic, &ids, |id| new.contains_key(id));
    }

    /// Like [`Self::topic`], without reading the unchanged records.
    fn table<K: TableKey + Display, V: TableRecord>(
        &mut self,
        topic: &'static str,
        (old, new): (&RecordTable<K, V>, &RecordTable<K, V>),
        also: impl Iterator<Item = K>,
    ) {
        let ids = new.changes_since(old).map(|(id, ..)| id).chain(also.filter(|id| new.contains_key(id)));
        self.add_all(topic, &ids.collect(), |id: &K| new.contains_key(id));
    }

    fn add_all<K: Display>(&mut self, topic: &'static str, ids: &BTreeSet<K>, is_there: impl Fn(&K) -> bool) {
        for id in ids.iter().filter(|id| is_there(id)) {
            self.add(topic, id, "put");
        }
        for id in ids.iter().filter(|id| !is_there(id)) {
            self.add(topic, id, "gone");
        }
    }
}

/// The keys whose values are new, changed or gone.
fn differing<K: Ord + Clone, V: PartialEq>(old: &BTreeMap<K, V>, new: &BTreeMap<K, V>) -> BTreeSet<K> {
    let put = new.iter().filter(|(k, v)| old.get(k) != Some(v)).map(|(k, _)| k);
    put.chain(old.keys().filter(|k| !new.contains_key(k))).cloned().collect()
}

pub fn diff(before: &StateSnapshot, after: &StateSnapshot) -> StateEvent {
    let old = &*before.state;
    let new = &*after.state;
    let mut event = StateEvent { revision: new.revision, changes: Vec::new(), more: BTreeSet::new() };
    if let Some(zone) = &new.zone
        && (old.zone != new.zone
            || old.head != new.head
            || ZoneView::of(old, before.leader) != ZoneView::of(new, after.leader))
    {
        event.add("zone", zone.id, "put");
    }
    let copies: Vec<&Copy> =
        new.copies.changes_since(&old.copies).flat_map(|(_, old, new)| old.into_iter().chain(new)).collect();
    let renamed = differing(&before.source_names(), &after.source_names());
    let read = differing(&StoredBackups::of(old), &StoredBackups::of(new));
    let layers = new.layers.changes_since(&old.layers).flat_map(|(_, old, new)| old.into_iter().chain(new));
    let makers = layers.filter_map(|layer| new.checkpoints.get(&layer.checkpoint));
    let mut shown_otherwise = Vec::from_iter(makers.filter(|c| old.kind_made(c) != new.kind_made(c)));
    if !renamed.is_empty() {
        shown_otherwise
            .extend(new.checkpoints.values().filter(|c| c.tasks.iter().any(|t| renamed.contains(&t.source))));
    }
    event.topic("nodes", (&old.nodes, &new.nodes), differing(&before.roles, &after.roles));
    event.topic("sources", (&old.sources, &new.sources), &renamed | &read);
    let leaving = new.targets.values().filter(|t| t.leaving && old.left_on(t.id) != new.left_on(t.id)).map(|t| t.id);
    let filled = copies.iter().filter(|c| c.is_stored()).map(|c| c.target);
    event.topic("targets", (&old.targets, &new.targets), filled.chain(leaving));
    event.table("checkpoints", (&old.checkpoints, &new.checkpoints), shown_otherwise.iter().map(|c| c.id));
    event.topic("steps", (&old.leases, &new.leases), None);
    event.table("sectors", (&old.sectors, &new.sectors), copies.iter().map(|c| c.sector));
    event
}
