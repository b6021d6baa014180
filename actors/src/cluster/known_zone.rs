//! A node whose store is lost must still know whom to ask for the state, and which state to trust. So `known.json`
//! keeps the other nodes and the owner's roster outside the store.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};
use zoneward_consensus::raft::Peer;
use zoneward_model::membership::roster::TrustAnchor;
use zoneward_model::records::State;
use zoneward_sectors::ids::NodeId;
use zoneward_zone::home::{HomeFile, files};

use crate::cluster::introduction::Introduction;

/// The zone as this node last knew it. Nothing in it is secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownZone {
    pub(super) anchor: TrustAnchor,
    /// The members without this node.
    pub(crate) others: BTreeMap<NodeId, Peer>,
    names: BTreeMap<NodeId, String>,
}

impl KnownZone {
    /// `None` unless the state has this node.
    pub(crate) fn of(state: &State, me: NodeId, mut members: BTreeMap<NodeId, Peer>) -> Option<Self> {
        if !state.nodes.contains_key(&me) {
            return None;
        }
        let anchor = TrustAnchor::of(state)?;
        members.remove(&me);
        Some(Self { anchor, others: members, names: state.nodes.values().map(|n| (n.id, n.name.clone())).collect() })
    }

    pub(crate) fn file(home: &Path) -> HomeFile<Self> {
        HomeFile::of(&files::KNOWN, home)
    }

    /// The zone of a state directory that has had its state, if there are other nodes in it.
    pub fn kept(home: &Path) -> Option<Self> {
        Self::file(home).load_if_readable().filter(|known| !known.others.is_empty())
    }

    /// Like [`Self::kept`]. A state directory that only older releases have served knows the members that let it join.
    pub fn read(home: &Path) -> Option<Self> {
        let introduced = || {
            let Introduction { zone, owner_sign_public, members, .. } = Introduction::read(home).ok()??;
            let anchor = TrustAnchor { zone, owner_sign_public, roster: None, cut_off: Default::default() };
            Some(Self { anchor, others: members, names: BTreeMap::new() })
        };
        Self::file(home).load_if_readable().or_else(introduced).filter(|known| !known.others.is_empty())
    }

    /// A node's name, or its id prefix.
    pub(super) fn name(&self, node: NodeId) -> String {
        self.names.get(&node).cloned().unwrap_or_else(|| format!("{:.8}", node.to_string()))
    }
}
