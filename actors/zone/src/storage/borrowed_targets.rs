//! A disk is attached to one node, and the others need it too. They borrow it: a daemon finds a node that has the
//! target open, and forwards the calls there. This module is the interface to that daemon.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use zoneward_base::message::Text;
use zoneward_model::records::State;
use zoneward_sectors::ids::{NodeId, TargetId};
use zoneward_targets::adapters::lent::{LenderConnection, LentTarget};
use zoneward_targets::{Capabilities, Target};

/// The result of looking for a node that lends a target. A daemon sends it to commands of any release.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LenderSearch {
    #[serde(rename = "through")]
    Found { node: NodeId, can: Capabilities },
    /// No node lends it. The hint names a node that had it, and says why it cannot lend it now.
    Closed { hint: Option<Text> },
}

/// A daemon that forwards calls to the targets of other nodes.
pub trait Lenders: Send + Sync {
    fn find(&self, target: TargetId) -> LenderSearch;
    fn line(&self, target: TargetId) -> Arc<dyn LenderConnection>;
}

pub fn device_name(state: &State, node: NodeId) -> String {
    match state.nodes.get(&node) {
        Some(known) => known.name.clone(),
        None => node.to_string(),
    }
}

impl LenderSearch {
    pub fn lender(&self) -> Option<NodeId> {
        if let Self::Found { node, .. } = self { Some(*node) } else { None }
    }

    /// Opens the target through the lender, if one was found.
    pub fn open(&self, state: &State, id: TargetId, line: Arc<dyn LenderConnection>) -> Option<Arc<dyn Target>> {
        let Self::Found { node, can } = self else { return None };
        let url = &state.targets.get(&id)?.url;
        Some(Arc::new(LentTarget::new(id, url, &device_name(state, *node), *can, line)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_search_is_sent_in_the_words_of_the_releases() {
        let can = json!({
            "fixed_sectors": false, "max_class_log2": 36, "resume": true, "direct_write": false, "ordered_write": false,
            "free_bytes": null, "proves": false,
        });
        for sent in [json!({"through": {"node": NodeId([1; 16]), "can": can}}), json!({"closed": {"hint": "off"}})] {
            let read: LenderSearch = serde_json::from_value(sent.clone()).unwrap();
            assert_eq!(serde_json::to_value(read).unwrap(), sent);
        }
    }
}
