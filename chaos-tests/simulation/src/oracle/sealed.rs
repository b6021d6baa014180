//! Invariant 6: what an interrupted backup has sealed is neither sent again nor deleted before the grace period ends.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use zoneward_sectors::ids::{CheckpointId, NodeId, SectorId};

use super::tree::Marker;
use super::{Change, Circumstance, Oracle, Symptom};
use crate::world::{MINUTE_MS, World};

#[derive(Default)]
pub struct Sealed {
    sectors: BTreeMap<SectorId, SealedSector>,
    /// All that were ever in the list above.
    seen: BTreeSet<SectorId>,
}

#[derive(Clone)]
struct SealedSector {
    checkpoint: CheckpointId,
    node: NodeId,
    minute: u64,
    /// Nothing has happened since that may call for a further copy from the source.
    is_reusable: bool,
}

impl Oracle {
    pub(super) fn check_sealed(&mut self, world: &mut World, change: &Change<'_>) -> Result<()> {
        let state = &change.state;
        let is_given_up = change.did_any(&["backup --stop", "erase", "recover", "target remove"])
            || change.typed("forget").is_some_and(|typed| typed.has("--now"));
        let grace = u64::from(state.policy.grace_s) * 1000 / MINUTE_MS;
        let Sealed { sectors, seen } = &mut self.sealed;
        sectors.retain(|_, sealed| {
            !is_given_up && world.destroyed_targets.is_empty() && world.minute < sealed.minute + grace
        });
        let is_disturbed = change.did_any(&["source", "target"])
            || world.living_targets().iter().any(|target| !world.is_healthy(target));
        for sealed in sectors.values_mut() {
            sealed.is_reusable &= !is_disturbed;
        }
        let earlier = sectors.clone();
        sectors.retain(|_, sealed| state.checkpoints.get(&sealed.checkpoint).is_none_or(|it| !it.is_complete()));
        for checkpoint in state.running_all().into_iter().filter(|checkpoint| checkpoint.rewrite.is_none()) {
            for sector in
                state.sectors.values().filter(|sector| sector.checkpoint == checkpoint.id && sector.is_sealed())
            {
                if seen.insert(sector.id) {
                    let sealed = SealedSector {
                        checkpoint: checkpoint.id,
                        node: checkpoint.node,
                        minute: world.minute,
                        is_reusable: !is_disturbed,
                    };
                    sectors.insert(sector.id, sealed);
                }
            }
        }
        if earlier.is_empty() {
            return Ok(());
        }
        let stored = world.observe(&world.living_targets(), |world| {
            let mut stored = BTreeSet::<Marker>::new();
            for target in world.living_targets() {
                stored.extend(self.sectors.on(world, &target)?.into_iter().flat_map(|(_, markers)| markers));
            }
            Ok(stored)
        })?;
        for (id, sealed) in earlier {
            let markers = self.sectors.markers.get(&id).cloned().unwrap_or_default();
            let is_abandoned =
                state.checkpoints.get(&sealed.checkpoint).is_none_or(|it| !it.is_running() && !it.is_complete());
            let circumstance = is_abandoned.then_some(Circumstance::Abandoned);
            if let Some(marker) = markers.difference(&stored).next() {
                self.fail(
                    world,
                    Symptom::SealedDeleted,
                    circumstance,
                    format!("no target has {} any more", self.name_of(*marker)),
                );
            }
            let Some(typed) = change.typed("backup") else { continue };
            if !sealed.is_reusable
                || typed.has("--full")
                || typed.has("--differential")
                || world.node_id(&typed.node) != Some(sealed.node)
            {
                continue;
            }
            let new = state
                .sectors
                .keys()
                .filter(|id| !change.state_before.sectors.contains_key(id) && self.sectors.of_backups.contains(id));
            let again =
                new.filter_map(|id| self.sectors.markers.get(id)).flatten().find(|marker| markers.contains(marker));
            if let Some(&marker) = again {
                self.fail(
                    world,
                    Symptom::SealedSentAgain,
                    circumstance,
                    format!("{} is sent again", self.name_of(marker)),
                );
            }
        }
        Ok(())
    }
}
