//! Invariant 1: each kept version restores exactly the tree that was read, less what was erased. That holds in the
//! zone, and after a recovery from any one target that had it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use zoneward_model::records::{Checkpoint, State, TargetRecord};
use zoneward_sectors::ids::{CheckpointId, SourceId};

use super::erasures::Need;
use super::reading::{Reading, path_of};
use super::tree::{self, Entry, Tree, moved};
use super::{Change, Circumstance, Oracle, Symptom, Version, kept_in, path_in, version_of, versions_in};
use crate::history::FIRST_NODE;
use crate::world::{DAY_MINUTES, MINUTE_MS, Outcome, World, stored_state, timestamp};

/// The state directory of a rehearsed recovery.
const RESCUE: &str = "rescue";

#[derive(Default)]
pub struct Restores {
    /// The targets that can restore each checkpoint alone, because a backup has promised that or a recovery has shown it.
    targets: BTreeMap<CheckpointId, BTreeSet<String>>,
    /// The sources that have ever been meant for fewer than all targets.
    limited: BTreeSet<SourceId>,
    has_write_only: bool,
    /// A checkpoint that no living target had to have has failed to restore.
    has_lost_data: bool,
    /// The recovery points that must still restore, with their times.
    points: Vec<(SourceId, u64)>,
}

/// A file or folder that a restore may give.
pub struct Wanted<'a> {
    /// Where its source is now, and where it was. Either is right.
    pub places: [PathBuf; 2],
    pub entry: &'a Entry,
    pub need: Need,
    pub version: Version,
    reading: &'a Reading,
}

impl Oracle {
    fn readings_of(&self, versions: &[Version]) -> Vec<(Version, &Reading)> {
        versions.iter().filter_map(|version| Some((*version, &**self.readings.get(version)?))).collect()
    }

    /// The tree of some versions. Of sources inside each other, the last one that looked at a path decides it.
    pub(super) fn wanted(&self, state: &State, versions: &[Version]) -> Vec<Wanted<'_>> {
        let readings = self.readings_of(versions);
        let today = |(source, _): Version, reading: &Reading, path: &Path| {
            moved(path, &reading.root, path_in(state, source).unwrap_or(&reading.root))
        };
        let mut wanted = Vec::new();
        for &(version, reading) in &readings {
            for (path, entry) in reading.stored() {
                let place = today(version, reading, path);
                let mut later =
                    readings.iter().filter(|(other, it)| other.1 > version.1 && it.looked_at(path)).peekable();
                let mut need = self.erasures.need(version, reading, path);
                if later.peek().is_some() {
                    need = need.max(Need::Optional);
                }
                // If the two sources have moved apart, each may show its own files.
                if !later.any(|(other, it)| today(*other, it, path) == place) {
                    wanted.push(Wanted { places: [place, path.to_owned()], entry, need, version, reading });
                }
            }
        }
        wanted
    }

    pub(super) fn circumstances(&self, state: &State, versions: &[Version]) -> BTreeSet<Circumstance> {
        let readings = self.readings_of(versions);
        let mut all = BTreeSet::new();
        for ((id, _), reading) in &readings {
            let Some(now) = state.source_ever(*id) else { continue };
            let then = &reading.settings;
            let has_same_rules = (&now.excludes, &now.filters, now.exclude_caches)
                == (&then.excludes, &then.filters, then.exclude_caches);
            let has_inner = readings.iter().any(|((other, _), it)| other != id && it.root.starts_with(&reading.root));
            let facts = [
                (!has_same_rules, Circumstance::RulesChanged),
                (has_inner, Circumstance::Nested),
                (path_of(now) != reading.root, Circumstance::Moved),
                (then.exclude_caches || !then.filters.is_empty(), Circumstance::Filtered),
                (then.write_only || now.write_only, Circumstance::WriteOnly),
            ];
            all.extend(facts.into_iter().filter_map(|(holds, circumstance)| holds.then_some(circumstance)));
        }
        all
    }

    /// The differences between a restored tree and these versions. Only an `is_complete` one must lack nothing.
    fn differences(
        &self,
        state: &State,
        versions: &[Version],
        restored: &Tree,
        is_complete: bool,
    ) -> Vec<(Symptom, Option<Circumstance>, String)> {
        let wanted = self.wanted(state, versions);
        let mut found = Vec::new();
        for (path, entry) in restored.iter().filter(|(_, entry)| entry.file().is_some()) {
            let here = Vec::from_iter(wanted.iter().filter(|it| it.places.contains(path)));
            let (symptom, what) = match here.iter().filter(|it| entry.is_copy_of(it.entry)).map(|it| it.need).min() {
                Some(Need::Required | Need::Optional) => continue,
                Some(Need::Forbidden) => (Symptom::ErasedStays, "was erased, and is restored"),
                None if here.is_empty() => (Symptom::FileExtra, "is restored, but was not there or was excluded"),
                None => (Symptom::FileWrong, "has another content or time"),
            };
            found.push((symptom, None, format!("{} {what}", path.display())));
        }
        let mut inodes = BTreeMap::new();
        for it in wanted.iter().filter(|it| is_complete && it.need == Need::Required) {
            let [today, then] = &it.places;
            let copy =
                it.places.iter().filter_map(|place| restored.get(place)).find(|entry| entry.is_copy_of(it.entry));
            // After a move, two files can have one path.
            let is_displaced = || {
                wanted.iter().any(|other| {
                    other.places[1] != *then
                        && other.places[0] == *today
                        && restored.get(today).is_some_and(|entry| entry.is_copy_of(other.entry))
                })
            };
            if copy.is_none() && !is_displaced() {
                found.push((Symptom::FileMissing, self.link_erased(it), format!("{} is missing", today.display())));
            }
            if let Some(copy) = copy.and_then(Entry::file)
                && let Some(original) = it.entry.file()
                && versions.len() == 1
                && *inodes.entry(original.inode).or_insert(copy.inode) != copy.inode
            {
                found.push((Symptom::LinkLost, None, format!("{} is no hard link any more", today.display())));
            }
        }
        found
    }

    pub(super) fn link_erased(&self, wanted: &Wanted<'_>) -> Option<Circumstance> {
        let inode = wanted.entry.file()?.inode;
        let mut names = wanted.reading.stored_files().filter(|(_, file)| file.inode == inode);
        let is_erased =
            names.any(|(path, _)| self.erasures.need(wanted.version, wanted.reading, path) != Need::Required);
        is_erased.then_some(Circumstance::LinkErased)
    }

    /// Restores into a new folder, and compares that. Returns whether the restore was complete.
    fn restore(
        &mut self,
        world: &mut World,
        (home, state): (&str, &State),
        what: &[&str],
        versions: &[Version],
        must_succeed: bool,
    ) -> Result<bool> {
        let out = world.root.join("out");
        let out_text = out.display().to_string();
        let words = world.root.join("words").display().to_string();
        let mut args = [&["restore"], what, &["--to", &out_text]].concat();
        if self.restores.has_write_only {
            args.extend(["--with-owner-key", "--passphrase-file", &words]);
        }
        let typed = world.inspect(home, &args)?;
        let mut restored = Tree::new();
        tree::read(&out, Path::new("/"), &mut restored)?;
        if out.exists() {
            fs::remove_dir_all(&out)?;
        }
        let mut found =
            self.differences(state, versions, &restored, typed.code == 0 || (must_succeed && typed.code == 3));
        let has_content = self.wanted(state, versions).iter().any(|it| it.need == Need::Required);
        if must_succeed && has_content && !matches!(typed.code, 0 | 3) {
            found.push((Symptom::RestoreFails, None, format!("it exits with {}:\n{}", typed.code, typed.output)));
        }
        let circumstances = self.circumstances(state, versions);
        world.script.push(world.line(home, &typed.args));
        for (symptom, more, detail) in found {
            self.fail(world, symptom, circumstances.iter().copied().chain(more), detail);
        }
        world.script.pop();
        Ok(typed.code == 0)
    }

    pub fn has_lost_data(&self) -> bool {
        self.restores.has_lost_data
    }

    fn is_on(&self, checkpoint: &Checkpoint, target: &str) -> bool {
        self.restores.targets.get(&checkpoint.id).is_some_and(|targets| targets.contains(target))
    }

    /// Restores the kept checkpoints in the zone that `choose` leaves in the list. They come oldest first.
    pub fn restore_checkpoints(&mut self, world: &mut World, choose: impl FnOnce(&mut Vec<&Checkpoint>)) -> Result<()> {
        let state = world.state();
        let living = world.living_targets();
        let mut checkpoints = kept(&state);
        choose(&mut checkpoints);
        world.observe(&living, |world| {
            for checkpoint in checkpoints {
                let is_safe =
                    world.destroyed_targets.is_empty() || living.iter().any(|target| self.is_on(checkpoint, target));
                let versions = Vec::from_iter(versions_in(checkpoint));
                let is_complete =
                    self.restore(world, (FIRST_NODE, &state), &[&checkpoint.seq.to_string()], &versions, is_safe)?;
                self.restores.has_lost_data |= !is_safe && !is_complete;
            }
            Ok(())
        })
    }

    /// Restores the recovery points of sources that are in no other source, and have none inside.
    pub fn restore_points(&mut self, world: &mut World) -> Result<()> {
        let state = world.state();
        world.observe(&world.living_targets(), |world| {
            for (id, at_ms) in self.restores.points.clone() {
                let Some(path) = path_in(&state, id) else { continue };
                let meets = |other: &Path| other.starts_with(path) || path.starts_with(other);
                if state.sources_ever().all(|other| other.id == id || !meets(path_of(other))) {
                    let what = ["latest", &path.display().to_string(), "--at", &timestamp(at_ms)?.to_string()];
                    self.restore(world, (FIRST_NODE, &state), &what, &[(id, at_ms / MINUTE_MS)], true)?;
                }
            }
            Ok(())
        })
    }

    /// Recovers the zone from one target alone, and restores the checkpoints that it should have, and its newest.
    pub fn rehearse(&mut self, world: &mut World, target: &str) -> Result<()> {
        let state = world.state();
        let promised = Vec::from_iter(kept(&state).into_iter().filter(|checkpoint| self.is_on(checkpoint, target)));
        let home = world.home(RESCUE);
        world.observe(&[target.to_owned()], |world| {
            let args = world.recovery_args(target);
            let typed = world.inspect(RESCUE, &Vec::from_iter(args.iter().map(String::as_str)))?;
            world.script.push(world.line(RESCUE, &args));
            if !matches!(typed.code, 0 | 3) {
                if !promised.is_empty() {
                    self.fail(
                        world,
                        Symptom::NotRecovered,
                        [],
                        format!("it exits with {}:\n{}", typed.code, typed.output),
                    );
                }
                return Ok(());
            }
            let recovered = stored_state(&home)?;
            let there = kept(&recovered);
            for checkpoint in promised.iter().filter(|checkpoint| there.iter().all(|it| it.id != checkpoint.id)) {
                // A target learns of an undelete with the next backup.
                if !recovered.checkpoints.contains_key(&checkpoint.id) {
                    self.fail(
                        world,
                        Symptom::NotRecovered,
                        [],
                        format!("target {target} has lost checkpoint {}", checkpoint.seq),
                    );
                }
            }
            for (age, checkpoint) in there.into_iter().rev().enumerate() {
                let is_promised = promised.iter().any(|it| it.id == checkpoint.id);
                let versions = Vec::from_iter(versions_in(checkpoint));
                // The target does not know yet what was deleted since its last backup.
                let is_current = state
                    .checkpoints
                    .get(&checkpoint.id)
                    .is_some_and(|now| versions_in(now).eq(versions.iter().copied()));
                if is_current
                    && (is_promised || age == 0)
                    && self.restore(
                        world,
                        (RESCUE, &recovered),
                        &[&checkpoint.seq.to_string()],
                        &versions,
                        is_promised,
                    )?
                {
                    self.restores.targets.entry(checkpoint.id).or_default().insert(target.to_owned());
                }
            }
            Ok(())
        })?;
        if home.exists() {
            fs::remove_dir_all(home)?;
        }
        Ok(())
    }

    /// Checks that checkpoints hold the versions that they should, and notes the promises of a backup.
    pub(super) fn check_versions(&mut self, world: &World, change: &Change<'_>) {
        let state = &change.state;
        for checkpoint in state.history() {
            let before = change.state_before.checkpoints.get(&checkpoint.id).filter(|before| before.is_complete());
            for version in versions_in(checkpoint) {
                let is_changed =
                    before.is_some_and(|before| before.task(version.0).is_none_or(|task| version_of(task) != version));
                if is_changed || !self.readings.contains_key(&version) {
                    let path = path_in(state, version.0).unwrap_or(Path::new("a source"));
                    let detail = format!(
                        "checkpoint {} has another version of {} than was read for it",
                        checkpoint.seq,
                        path.display()
                    );
                    self.fail(world, Symptom::VersionWrong, [], detail);
                }
            }
        }
        self.note_excuses(world, change);
        if let Outcome::Recorded(points) = change.outcome
            && world.living_targets().iter().all(|target| world.is_healthy(target))
            && state.targets.values().all(|target| !target.paused && !target.leaving)
            && world.destroyed_targets.is_empty()
        {
            self.restores.points.extend(points);
        }
        if let Some(typed) = change.typed("backup")
            && typed.code == 0
            && !typed.has("--stop")
            && !typed.has("--synthetic")
            && change.state_before.running_all().is_empty()
        {
            self.check_backup(world, state, &typed.node, &typed.args);
        }
    }

    /// Withdraws the promises that a step has ended.
    fn note_excuses(&mut self, world: &World, change: &Change<'_>) {
        let Restores { targets, limited, has_write_only, points, .. } = &mut self.restores;
        *has_write_only |= change.state.sources.values().any(|source| source.write_only);
        for source in change.state.sources.values() {
            if !source.targets.is_empty() || source.copies.is_some() || source.priority < 0 {
                limited.insert(source.id);
            }
        }
        let lowers_copies = change
            .typed("source set")
            .is_some_and(|typed| ["--target", "--copies", "--priority"].iter().any(|option| typed.has(option)));
        if lowers_copies || change.did_any(&["target evacuate"]) || locations(&change.state) > 3 {
            targets.clear();
        }
        if change.is_recovery() {
            targets.retain(|id, _| change.state.checkpoints.contains_key(id));
        }
        points.retain(|(_, at_ms)| world.minute - at_ms / MINUTE_MS < 6 * DAY_MINUTES);
        if change.did_any(&["forget", "source", "recover", "erase", "node remove"])
            || !world.destroyed_targets.is_empty()
        {
            points.clear();
        }
    }

    /// A backup that exits with 0 has read its sources now, and each healthy target restores it alone.
    fn check_backup(&mut self, world: &World, state: &State, node: &str, args: &[String]) {
        let Some(newest) = state.history().rfind(|checkpoint| checkpoint.rewrite.is_none()) else { return };
        let named = Vec::from_iter(args.iter().filter(|arg| arg.starts_with('/')).map(Path::new));
        let own = state
            .sources
            .values()
            .filter(|source| world.node_id(node).is_some_and(|id| source.is_on(id)) && source.taken_ms.is_none());
        for source in own.filter(|source| named.is_empty() || named.contains(&path_of(source))) {
            if versions_in(newest).all(|version| version != (source.id, world.minute)) {
                self.fail(
                    world,
                    Symptom::VersionWrong,
                    [],
                    format!("the backup has not read {}", path_of(source).display()),
                );
            }
        }
        if locations(state) > 3 || versions_in(newest).any(|(source, _)| self.restores.limited.contains(&source)) {
            return;
        }
        let is_promised = |target: &&TargetRecord| {
            !target.paused && !target.leaving && target.terms.quota_bytes.is_none() && world.is_healthy(&target.name)
        };
        for target in state.targets.values().filter(is_promised) {
            // A carried version may be only on a target that is away.
            let are_all_there = state.targets.values().all(|other| world.is_healthy(&other.name));
            let has_all = versions_in(newest).all(|version| {
                are_all_there || version.1 == world.minute || self.is_promised_on(state, version, &target.name)
            });
            // Targets in one location share a copy. So do rotating disks, but the one that is plugged in must be complete.
            let has_twin = state.targets.values().any(|other| {
                let is_swapped_out =
                    target.swap_s.is_some() && other.swap_s.is_some() && !world.is_plugged(&other.name);
                other.id != target.id && other.domain == target.domain && !is_swapped_out
            });
            if has_all && world.destroyed_targets.is_empty() && !has_twin {
                self.restores.targets.entry(newest.id).or_default().insert(target.name.clone());
            }
        }
    }

    /// Whether a target must still have a version, so that a recovery from it finds that.
    pub(super) fn is_promised_on(&self, state: &State, version: Version, target: &str) -> bool {
        kept(state)
            .into_iter()
            .any(|checkpoint| self.is_on(checkpoint, target) && kept_in(checkpoint).any(|it| it == version))
    }
}

fn locations(state: &State) -> usize {
    BTreeSet::from_iter(state.targets.values().map(|target| &target.domain)).len()
}

/// The checkpoints that are not forgotten and hold something, oldest first.
fn kept(state: &State) -> Vec<&Checkpoint> {
    state.history().filter(|checkpoint| kept_in(checkpoint).next().is_some()).collect()
}
