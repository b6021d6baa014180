//! Invariant 2: no command destroys live bytes that no backup has, unless it named them and was confirmed.
//!
//! Only `rollback --release --apply` is such a command. It may delete what the rollback replaced, but a rollback must
//! not replace a file that its checkpoint excluded. This module also checks what a restore in place leaves.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;

use anyhow::Result;

use super::erasures::Need;
use super::reading::{Reading, path_of};
use super::tree::{self, Tree, moved};
use super::{Change, Circumstance, Oracle, Symptom, Version, live_tree, path_in, stored_versions, versions_in};
use crate::world::{Outcome, Typed, World};

#[derive(Default)]
pub struct LiveData {
    /// The content that was there, and was excluded, when the checkpoint of a rollback was made.
    unseen: Vec<(blake3::Hash, Vec<Circumstance>)>,
    /// The readings of recovery points.
    pub(super) recorded: Vec<Version>,
}

impl Oracle {
    pub(super) fn check_live_data(&mut self, world: &World, change: &Change<'_>) -> Result<()> {
        let typed = match change.outcome {
            Outcome::Typed(typed) => typed,
            Outcome::Recorded(points) => {
                self.live_data.recorded.extend(points.iter().map(|(source, _)| (*source, world.minute)));
                return Ok(());
            }
            _ => return Ok(()),
        };
        let live = live_tree(world)?;
        if (typed.is("rollback") || typed.is("restore"))
            && let Some(checkpoint) = change.state.history().find(|checkpoint| Some(checkpoint.seq) == typed.number())
        {
            let versions = Vec::from_iter(versions_in(checkpoint));
            if typed.is("rollback") {
                self.note_unseen(change, &versions);
            }
            if typed.code == 0 {
                self.check_in_place(world, change, typed, &versions, &live);
            }
        }
        let left = HashSet::<_>::from_iter(tree::files(&live).map(|(_, file)| file.hash));
        for (path, file) in tree::files(&change.live_before) {
            if file.markers.is_empty() || left.contains(&file.hash) || self.is_backed_up(change, file.hash) {
                continue;
            }
            let unseen = self.live_data.unseen.iter().find(|(hash, _)| *hash == file.hash);
            if unseen.is_some() || !typed.has("--release") {
                let circumstances = unseen.map(|(_, circumstances)| circumstances.clone()).unwrap_or_default();
                self.fail(
                    world,
                    Symptom::LiveDataLost,
                    circumstances,
                    format!("{} is gone, and no backup has it", path.display()),
                );
            }
        }
        Ok(())
    }

    fn is_backed_up(&self, change: &Change<'_>, hash: blake3::Hash) -> bool {
        let versions = stored_versions(&change.state);
        versions.iter().chain(&self.live_data.recorded).any(|version| {
            let Some(reading) = self.readings.get(version) else { return false };
            reading
                .stored_files()
                .any(|(path, file)| file.hash == hash && self.erasures.need(*version, reading, path) != Need::Forbidden)
        })
    }

    fn note_unseen(&mut self, change: &Change<'_>, versions: &[Version]) {
        let circumstances = Vec::from_iter(self.circumstances(&change.state, versions));
        let wanted = self.wanted(&change.state, versions);
        let mut unseen = Vec::new();
        for (version, reading) in versions.iter().filter_map(|version| Some((version, self.readings.get(version)?))) {
            let root = path_in(&change.state, version.0).unwrap_or(&reading.root);
            for (path, file) in tree::files(&reading.tree) {
                let place = moved(path, &reading.root, root);
                let is_seen =
                    versions.iter().filter_map(|other| self.readings.get(other)).any(|other| other.looked_at(path));
                let is_still_there =
                    change.live_before.get(&place).and_then(tree::Entry::file).is_some_and(|now| now.hash == file.hash);
                let is_of_rollback = path.to_string_lossy().contains(".zoneward-rollback-");
                if is_still_there && !is_seen && !is_of_rollback && wanted.iter().all(|it| it.places[0] != place) {
                    unseen.push((file.hash, circumstances.clone()));
                }
            }
        }
        self.live_data.unseen.extend(unseen);
    }

    /// After a rollback or a restore in place, the files of the checkpoint are live.
    fn check_in_place(&mut self, world: &World, change: &Change<'_>, typed: &Typed, versions: &[Version], live: &Tree) {
        let state = &change.state;
        let scope =
            if typed.is("restore") { typed.args.get(2).map(Into::into) } else { Some(world.root.join(&typed.node)) };
        let Some(scope): Option<std::path::PathBuf> = scope else { return };
        let wanted = self.wanted(state, versions);
        let has_content = |place: &Path, entry: &tree::Entry| {
            live.get(place).is_some_and(|now| now.file().map(|file| file.hash) == entry.file().map(|file| file.hash))
        };
        let today = state
            .sources
            .values()
            .map(|source| (source.id, Reading::new(state, source, &change.live_before, path_of(source))));
        let today = BTreeMap::from_iter(today);
        let mut missing = wanted.iter().filter(|it| {
            let [place, _] = &it.places;
            let Some(today) = today.get(&it.version.0) else { return false };
            // A rollback leaves what is excluded now as it is, because no backup may have that.
            let is_meant = place.starts_with(&scope) && (typed.is("restore") || today.looked_at(place));
            let is_there = wanted.iter().any(|other| other.places[0] == *place && has_content(place, other.entry));
            it.need == Need::Required && is_meant && !is_there
        });
        if let Some(first) = missing.next() {
            let detail = format!("{} is not as in the checkpoint", first.places[0].display());
            let circumstances = self.circumstances(state, versions).into_iter().chain(self.link_erased(first));
            self.fail(world, Symptom::FileMissing, circumstances, detail);
        }
    }
}
