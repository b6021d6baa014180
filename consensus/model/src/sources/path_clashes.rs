//! Two nodes may both back up `/home/ann`, or nested paths. Such sources *clash*: a path alone no longer says whose
//! files are meant, and a restore must not mix them up.
//!
//! So a *name* is a path, prefixed with a node's *label* where needed: `laptop:/home/ann`. The name of a node's `/` is
//! `laptop:`, so names join and compare as paths do.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use crate::records::{NodeId, Source, State};
use crate::sources::names::SourceName;

/// Whether `path` is `top` or is below it.
fn is_in(path: &[u8], top: &[u8]) -> bool {
    let Some(rest) = path.strip_prefix(top) else { return false };
    rest.is_empty() || rest.starts_with(b"/") || top == b"/"
}

/// Whether one of two paths or names is the other, or is in it.
pub fn meet(a: &[u8], b: &[u8]) -> bool {
    is_in(a, b) || is_in(b, a)
}

/// Splits a name into its label and its path; `None` if it has no label.
pub fn split(name: &[u8]) -> Option<(&str, &[u8])> {
    let (first, path) = name.split_at_checked(name.iter().position(|b| *b == b'/').unwrap_or(name.len()))?;
    let label = std::str::from_utf8(first.strip_suffix(b":")?).ok()?;
    if SourceName::parse(name).has_scheme() {
        return None;
    }
    let path: &[u8] = if path.is_empty() { b"/" } else { path };
    Some((label, path))
}

/// A name without its label.
pub fn bare(name: &[u8]) -> &[u8] {
    match split(name) {
        Some((_, path)) => path,
        None => name,
    }
}

/// The name of a path with this label.
pub fn labelled(label: Option<&str>, path: &[u8]) -> Vec<u8> {
    match label {
        Some(label) => [label.as_bytes(), b":", if path == b"/" { b"" } else { path }].concat(),
        None => path.to_vec(),
    }
}

/// A path that several other nodes have. Holds its name on each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AmbiguousPath(pub Vec<Vec<u8>>);

impl Source {
    /// Whether the source is this node's own, or shared by all.
    pub fn is_on(&self, node: NodeId) -> bool {
        self.nodes.is_empty() || self.nodes.contains(&node)
    }

    /// The node id that a removed source gets when another source replaces it.
    pub(crate) fn own_device(&self) -> NodeId {
        NodeId(self.id.0.map(|byte| !byte))
    }

    fn shares_a_device(&self, other: &Self) -> bool {
        if self.id == other.id {
            return true;
        }
        let was_replaced = |source: &Self| source.nodes == [source.own_device()];
        if was_replaced(self) || was_replaced(other) {
            return false;
        }
        self.nodes.is_empty() || self.nodes.iter().any(|node| other.is_on(*node))
    }

    /// Whether two sources hold the files of different nodes under one path. A dfs name means one folder everywhere.
    pub fn clashes(&self, other: &Self) -> bool {
        self.path.starts_with(b"/") && meet(&self.path, &other.path) && !self.shares_a_device(other)
    }
}

impl State {
    /// Whether two nodes may have sources with the same path.
    pub fn separates_devices(&self) -> bool {
        self.zone.as_ref().is_some_and(|z| z.separate)
    }

    /// The sources that are backed up, and those that checkpoints still hold.
    pub fn sources_ever(&self) -> impl Iterator<Item = &Source> {
        self.sources.values().chain(self.former.values())
    }

    /// Another source of the same path that forbids this one.
    pub fn blocker_of(&self, source: &Source) -> Option<&Source> {
        let may_coexist = |other: &Source| self.separates_devices() && other.clashes(source);
        let blocks = |other: &&Source| other.id != source.id && !may_coexist(other);
        self.sources_at(&source.path).into_iter().find(blocks)
    }

    /// Another source, also a removed one, whose backups would be at the same path as those of this one.
    pub fn occupant_of(&self, source: &Source) -> Option<&Source> {
        self.sources_ever().find(|other| other.id != source.id && other.path == source.path && !other.clashes(source))
    }

    /// The name of a current or former node.
    pub fn device_name(&self, id: NodeId) -> Option<&str> {
        let former = || self.zone.as_ref()?.former_nodes.get(&id);
        self.nodes.get(&id).map(|n| &n.name).or_else(former).map(String::as_str)
    }

    /// A node's label. Part of its id is added if its name is taken, or is not valid in a path.
    pub fn label(&self, id: NodeId) -> String {
        let short = || format!("{:.8}", id.to_string());
        let Some(name) = self.device_name(id) else { return short() };
        let is_taken = || self.devices().into_iter().any(|other| other != id && self.device_name(other) == Some(name));
        let is_scheme = self.sources_ever().any(|s| s.workload().is_some() && s.kind_name() == name);
        let fits_into_path = !name.contains('/') && name != "dfs" && !is_scheme;
        let has_left = !self.nodes.contains_key(&id);
        if !fits_into_path || (has_left && is_taken()) {
            return format!("{}~{}", name.replace('/', "_"), short());
        }
        name.to_owned()
    }

    /// The nodes of the zone, and the former ones that still have sources.
    pub fn devices(&self) -> BTreeSet<NodeId> {
        self.nodes.keys().chain(self.sources_ever().flat_map(|s| &s.nodes)).copied().collect()
    }

    /// The node with this label.
    pub fn device_called(&self, label: &str) -> Option<NodeId> {
        self.devices().into_iter().find(|id| self.label(*id) == label)
    }

    /// The label that a source needs for a `viewer`. Nested sources of one node all get it, so they stay one tree.
    fn label_of(&self, viewer: Option<NodeId>, source: &Source) -> Option<String> {
        let first_node = source.nodes.first()?;
        if let Some(viewer) = viewer
            && source.is_on(viewer)
        {
            return None;
        }
        let encloses = |outer: &&Source| {
            is_in(&source.path, &outer.path) && outer.nodes.iter().any(|node| source.nodes.contains(node))
        };
        let has_clash = |outer: &Source| self.sources_ever().any(|other| outer.clashes(other));
        let needs_label = self.sources_ever().filter(encloses).any(has_clash);
        if needs_label { Some(self.label(*first_node)) } else { None }
    }

    /// A source's name on one node. That node's own sources and shared ones have no label.
    pub fn name_on(&self, me: NodeId, source: &Source) -> Vec<u8> {
        labelled(self.label_of(Some(me), source).as_deref(), &source.path)
    }

    /// A name that identifies this source on every node.
    pub fn full_name(&self, source: &Source) -> Vec<u8> {
        labelled(self.label_of(None, source).as_deref(), &source.path)
    }

    /// The names under which node `me` shows a typed path among the `held` sources. There is at least one.
    ///
    /// A path without a `device` refers to this node or, if it has no source there, to the only other node that has
    /// one.
    pub fn names_of(
        &self,
        me: NodeId,
        held: &[&Source],
        device: Option<NodeId>,
        path: &[u8],
    ) -> Result<Vec<Vec<u8>>, AmbiguousPath> {
        let near = || held.iter().copied().filter(|s| meet(&s.path, path));
        let as_in = |s: &Source| labelled(self.label_of(Some(me), s).as_deref(), path);
        if let Some(device) = device {
            let (around, inner): (Vec<&Source>, Vec<_>) =
                near().filter(|s| s.is_on(device)).partition(|s| is_in(path, &s.path));
            let deepest = around.into_iter().max_by_key(|s| s.path.len()).map(as_in);
            let all: Vec<_> = deepest.into_iter().chain(inner.iter().map(|s| self.name_on(me, s))).collect();
            return Ok(if all.is_empty() { vec![labelled(Some(&self.label(device)), path)] } else { all });
        }
        let is_mine = self.sources_ever().any(|s| s.is_on(me) && meet(&s.path, path));
        let all: BTreeSet<Vec<u8>> = near().map(as_in).collect();
        if is_mine || all.is_empty() || path == b"/" {
            return Ok(vec![path.to_vec()]);
        }
        let others: Vec<Vec<u8>> = all.iter().filter(|name| *name != path).cloned().collect();
        if others.len() > 1 { Err(AmbiguousPath(others)) } else { Ok(all.into_iter().collect()) }
    }
}
