//! C4: each slice that a checkpoint packs of a source has one raw sector, whichever node packed it and however often
//! that was begun. A synthetic checkpoint may begin its work again too; only the sectors that its chains name count.

use std::collections::BTreeMap;

use zoneward_base::ids::{CheckpointId, Digest, LayerId, SourceId};
use zoneward_model::commands::Command;

use crate::sim::eyes::{First, Found, inner};

#[derive(Default)]
pub struct Slots {
    layers: BTreeMap<LayerId, (CheckpointId, SourceId)>,
    /// The raw sector of each slice. The simulated packers use the number of entries as the slice's number.
    raw: BTreeMap<(CheckpointId, SourceId, u64), Digest>,
}

impl Slots {
    pub fn entry(&mut self, e: &First<'_>, found: &mut Found) {
        match inner(e.command).1 {
            Command::OpenLayer { layer, checkpoint, source, .. }
                if e.state.checkpoints.get(checkpoint).is_none_or(|c| c.rewrite.is_none()) =>
            {
                self.layers.insert(*layer, (*checkpoint, *source));
            }
            Command::SealSector { raw_id, parts, .. } => {
                for (layer, part) in parts {
                    let Some((checkpoint, source)) = self.layers.get(layer) else { continue };
                    let slot = (*checkpoint, *source, part.entries);
                    let first = *self.raw.entry(slot).or_insert(*raw_id);
                    found.demand(first == *raw_id, "C4", || {
                        format!("entry {} of {} seals the slice {slot:?} a second time", e.index, e.by)
                    });
                }
            }
            _ => {}
        }
    }
}
