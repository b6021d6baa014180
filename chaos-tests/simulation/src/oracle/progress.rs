//! Invariant 5: work ends. Once the faults stop, or while one rotating disk is always away, each backup, prune and
//! erasure finishes. No target then holds content that no version needs, or more of it than backups have sent there.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;

use super::erasures::Need;
use super::tree::Marker;
use super::{Change, Circumstance, Oracle, Symptom, Version, stored_versions};
use crate::history::{IMAGE, ROTATING};
use crate::world::World;

#[derive(Default)]
pub struct Progress {
    /// The offline backups that were reported as stored, and that the zone has not imported yet.
    awaited: BTreeSet<Version>,
}

/// Work that is left, and that is a failure if further days do not end it.
pub struct Unfinished(Symptom, Vec<Circumstance>, String);

impl Unfinished {
    pub fn work(detail: String) -> Self {
        Self(Symptom::WorkUnfinished, Vec::new(), detail)
    }
}

impl Oracle {
    pub(super) fn note_offline_backups(&mut self, world: &World, change: &Change<'_>) {
        let awaited = &mut self.progress.awaited;
        if change.typed("backup").is_some_and(|typed| typed.is_offline && typed.code == 3) {
            awaited.extend(self.readings.keys().filter(|(_, minute)| *minute == world.minute));
        }
        let stored = stored_versions(&change.state);
        awaited.retain(|version| !stored.contains(version) && change.state.sources.contains_key(&version.0));
        if change.did_any(&["node remove", "target remove"]) || !world.destroyed_targets.is_empty() {
            awaited.clear();
        }
    }

    pub fn has_open_erasure(&self) -> bool {
        self.erasures.is_any_open()
    }

    /// The work that is left after a day without faults, on which each node has backed up, and the zone was pruned.
    pub fn unfinished(&self, world: &mut World) -> Result<Vec<Unfinished>> {
        let state = world.state();
        let mut all = Vec::new();
        if let Some(checkpoint) = state.running_all().first() {
            all.push(Unfinished::work(format!("checkpoint {} is still running", checkpoint.seq)));
        }
        if self.erasures.is_any_open() {
            all.push(Unfinished::work("an erasure is not complete".to_owned()));
        }
        if !self.progress.awaited.is_empty() {
            all.push(Unfinished::work("an offline backup is not imported".to_owned()));
        }
        let mut needed = BTreeSet::<Marker>::new();
        let mut of_images = BTreeSet::<Marker>::new();
        let mut of_points = BTreeSet::<Marker>::new();
        let stored = stored_versions(&state);
        for (version, reading) in &self.readings {
            for (path, file) in reading.stored_files() {
                if path.ends_with(IMAGE) {
                    of_images.extend(&file.markers);
                }
                if self.live_data.recorded.contains(version) {
                    of_points.extend(&file.markers);
                }
                if stored.contains(version) && self.erasures.need(*version, reading, path) != Need::Forbidden {
                    needed.extend(&file.markers);
                }
            }
        }
        world.observe(&world.living_targets(), |world| {
            // A disk that is away is cleaned up when it is back.
            for target in world.living_targets().iter().filter(|target| !ROTATING.contains(&target.as_str())) {
                let mut counts: BTreeMap<Marker, usize> = BTreeMap::new();
                // A recovery leaves the sectors that it does not know alone.
                let known =
                    self.sectors.on(world, target)?.into_iter().filter(|(copy, _)| state.copies.contains_key(copy));
                for marker in known.flat_map(|(_, markers)| markers) {
                    *counts.entry(*marker).or_default() += 1;
                }
                for (marker, count) in counts {
                    let sent = self
                        .sectors
                        .of_backups
                        .iter()
                        .filter(|id| self.sectors.markers.get(id).is_some_and(|it| it.contains(&marker)));
                    let name = self.name_of(marker);
                    // A patch needs all of the content that it changes.
                    if !needed.contains(&marker) && !of_images.contains(&marker) {
                        all.push(Unfinished(
                            Symptom::UnusedDataStays,
                            Vec::from_iter(of_points.contains(&marker).then_some(Circumstance::RecoveryPoint)),
                            format!("target {target} keeps {name}"),
                        ));
                    } else if count > sent.count().max(1) {
                        all.push(Unfinished(
                            Symptom::StoredTwice,
                            Vec::new(),
                            format!("prunes have left {count} copies of {name} on target {target}"),
                        ));
                    }
                }
            }
            Ok(())
        })?;
        let has_rotation = state.targets.values().any(|target| target.swap_s.is_some());
        for Unfinished(_, circumstances, _) in &mut all {
            circumstances.extend(has_rotation.then_some(Circumstance::Rotation));
            circumstances.extend((!of_images.is_empty()).then_some(Circumstance::Image));
            circumstances
                .extend(state.sectors.values().any(|sector| sector.write_only).then_some(Circumstance::WriteOnly));
        }
        Ok(all)
    }

    pub fn give_up_on(&mut self, world: &World, unfinished: Vec<Unfinished>, prune_output: &str) {
        for Unfinished(symptom, circumstances, detail) in unfinished {
            self.fail(world, symptom, circumstances, format!("{detail}\nThe last prune has said:\n{prune_output}"));
        }
    }
}
