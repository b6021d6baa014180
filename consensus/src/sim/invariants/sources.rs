//! S1: only a device of a source packs it. S2: the checkpoint with the highest number has the newest content of every
//! source, in whatever order checkpoints begin and end.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{CheckpointId, LayerId, SourceId};
use zoneward_model::commands::Command;
use zoneward_model::records::State;

use crate::sim::eyes::{First, Found, inner};

/// Content is named by the checkpoint that read it.
#[derive(Default)]
pub struct Sources {
    synthetic: BTreeSet<CheckpointId>,
    /// The content of a chain that ends with this layer.
    content: BTreeMap<LayerId, CheckpointId>,
    /// The sources that each running checkpoint has read to the end.
    read: BTreeMap<CheckpointId, Vec<SourceId>>,
    newest: BTreeMap<SourceId, CheckpointId>,
}

impl Sources {
    pub fn entry(&mut self, e: &First<'_>, found: &mut Found) {
        match inner(e.command).1 {
            Command::OpenRewrite { checkpoint, .. } => drop(self.synthetic.insert(*checkpoint)),
            Command::OpenLayer { layer, checkpoint, source, .. } if !self.synthetic.contains(checkpoint) => {
                let own = e.state.sources.get(source).is_none_or(|s| s.nodes.is_empty() || s.nodes.contains(&e.by));
                found.demand(own, "S1", || format!("{} packs the source {source} of another device", e.by));
                self.content.insert(*layer, *checkpoint);
            }
            Command::Rebase { chains, .. } => {
                for chain in chains {
                    let content = chain.old.last().and_then(|layer| self.content.get(layer)).copied();
                    self.content.extend(chain.new.last().copied().zip(content));
                }
            }
            Command::FinishTask { checkpoint, source, .. } if !self.synthetic.contains(checkpoint) => {
                self.read.entry(*checkpoint).or_default().push(*source);
            }
            Command::StoreCheckpoint { checkpoint } => {
                self.newest.extend(self.read.remove(checkpoint).into_iter().flatten().map(|s| (s, *checkpoint)));
            }
            _ => {}
        }
        if e.state.revision == e.index {
            self.has_newest(e.state, found);
        }
    }

    fn has_newest(&self, state: &State, found: &mut Found) {
        let highest = state.checkpoints.values().filter(|c| c.is_complete()).max_by_key(|c| c.seq);
        for (source, newest) in &self.newest {
            let task = highest.and_then(|c| c.tasks.iter().find(|t| t.source == *source));
            let has = task.and_then(|t| self.content.get(t.layers.last()?));
            found.demand(has == Some(newest), "S2", || {
                format!("the highest number has the source {source} from {has:?}, and {newest} read it last")
            });
        }
    }
}
