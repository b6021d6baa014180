//! Old backups have to be deleted, but a mistake or an intruder must not be able to delete the good ones. This module
//! says when forgetting needs the owner, when a forgotten checkpoint may leave, and which sectors are then garbage.
//!
//! Forgetting only marks a checkpoint. Its grace period runs on trusted time, which no single node and no change of a
//! clock can speed up. Once the grace period is over, the checkpoint leaves the state when the next one is stored, and
//! with it the sectors that nothing else needs. The file of each copy is deleted when its target shows a head that no
//! longer leads to it. If a layer does not list its sectors, all content stays. `apply` uses these rules, so every
//! release must get the same answers.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use zoneward_base::ids::{CheckpointId, LayerId, SectorId, SourceId};

use crate::planted::{Bug, planted};
use crate::records::{Checkpoint, Forgotten, RawSector, State, Task, TaskState, TaskStats};
use crate::retention::alarms::{AlarmCause, AlarmEvidence, AlarmFinding};
use crate::retention::versions::VersionRef;

/// The rules of retention. `daily` keeps the newest checkpoint of each of that many days; the others work the same way.
/// A checkpoint stays if any rule keeps it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RetentionPolicy {
    pub last: u32,
    pub hourly: u32,
    pub daily: u32,
    pub weekly: u32,
    pub monthly: u32,
    pub yearly: u32,
    /// Keeps all checkpoints of this many seconds before the newest one.
    pub within_s: u64,
    /// Keeps all checkpoints with one of these tags.
    pub tags: BTreeSet<String>,
}

impl RetentionPolicy {
    /// True if any rule keeps something. Rules that keep nothing are a mistake.
    pub fn keep_something(&self) -> bool {
        let counts = [self.last, self.hourly, self.daily, self.weekly, self.monthly, self.yearly];
        counts.iter().any(|n| *n > 0) || self.within_s > 0 || !self.tags.is_empty()
    }
}

/// The retention of one source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SourceRetention {
    /// The zone's policy applies.
    Inherit,
    KeepAll,
    Rules(RetentionPolicy),
}

/// Percent of the bytes that may be dropped at once without the owner.
pub const MUCH_PERCENT: u64 = 30;

/// Why only the owner may forget a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RetentionHold {
    /// No other checkpoint of this source is left that was verified after it was stored.
    LastVerified(SourceId),
    /// Too much would no longer be needed: `gone` of `of` bytes.
    Much { gone: u64, of: u64 },
    /// The checkpoint is from before a mass change of this source, and pinned.
    Pinned(MassChange),
    /// An alarm of this source holds the checkpoint.
    Alarm(SourceId),
}

/// A checkpoint in which most files of a source changed at once. An intruder's encryption looks like that, and so does
/// a person who sorts their photos.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MassChange {
    pub source: SourceId,
    /// Number of the checkpoint.
    pub seq: u64,
    /// Files that were changed or are gone; `of` is the number of all files. For a dump or an image, these are percent
    /// and 100.
    pub files: u64,
    pub of: u64,
}

/// The number of checkpoints that are pinned before a mass change.
const PINNED: usize = 3;
/// How long they are pinned, in trusted time, ms.
pub const PINNED_MS: u64 = 30 * 24 * 3_600_000;
/// In a source with fewer files, many changes at once mean nothing.
pub const FILES_MIN: u64 = 20;

/// How a task's warning begins if most files of its source are gone. `N of M` follows.
pub const MOST_GONE: &str = "most stored files are gone: ";

/// How the warning begins if most data of a dump or an image has changed or gone. The percent follows.
pub const MOST_CHANGED: &str = "most stored data has changed or gone: ";

/// The changed files and all files, if a task has a mass change. The packer's finding overrides the figures.
fn changed(task: &Task) -> Option<(u64, u64)> {
    match task.stats.finding.as_deref() {
        Some(AlarmFinding::Undone | AlarmFinding::Moved) => None,
        Some(AlarmFinding::Suspect { evidence: AlarmEvidence { cause: AlarmCause::Changed, files, of }, .. }) => {
            Some((*files, *of))
        }
        _ => most_changed(&task.stats),
    }
}

/// The files that a task found changed, or removed while others were added, and all files; if those are most.
pub fn most_changed(stats: &TaskStats) -> Option<(u64, u64)> {
    // A part does not count all files. A mass change of a whole backup is never stored in parts.
    if stats.is_part() {
        return None;
    }
    let files_before = stats.files.saturating_add(stats.removed).saturating_sub(stats.new_files);
    let replaced = stats.removed.min(stats.new_files);
    let affected = stats.changed_files.saturating_add(replaced).min(files_before);
    if files_before >= FILES_MIN && affected > files_before / 2 { Some((affected, files_before)) } else { None }
}

/// The files that a task found gone, and all files; if those are nine in ten, and nobody allowed that. The numbers come
/// from the task's warning, because its figures count excluded files as gone too.
fn vanished(checkpoint: &Checkpoint, task: &Task) -> Option<(u64, u64)> {
    if checkpoint.allow_empty {
        return None;
    }
    let mut words =
        task.warnings.iter().rev().find_map(|warning| warning.english().strip_prefix(MOST_GONE))?.split([' ', '.']);
    let files: u64 = words.next()?.parse().ok()?;
    let of: u64 = words.nth(1)?.parse().ok()?;
    if of >= FILES_MIN && files >= of - of / 10 { Some((files, of)) } else { None }
}

/// The percent of its data that a task found changed or gone, and 100; if its packer saw a mass change.
fn rewritten(task: &Task) -> Option<(u64, u64)> {
    let percent = task
        .warnings
        .iter()
        .rev()
        .find_map(|warning| warning.english().strip_prefix(MOST_CHANGED))?
        .split(' ')
        .next()?;
    Some((percent.parse().ok()?, 100))
}

/// Each dump changes all its files, so their number says nothing.
fn counts_files(state: &State, task: &Task) -> bool {
    match state.source_ever(task.source) {
        Some(source) => !source.is_dumped(),
        None => true,
    }
}

/// Mass changes of the last 30 days, the oldest first.
pub fn sudden(state: &State) -> Vec<MassChange> {
    changes(state, |checkpoint, task| {
        if let Some(percent) = rewritten(task) {
            return Some(percent);
        }
        let files = changed(task).or_else(|| vanished(checkpoint, task))?;
        if counts_files(state, task) { Some(files) } else { None }
    })
}

/// The recent readings of a source for which `figures` reports a mass change. Synthetic and imported checkpoints have
/// none.
fn changes(state: &State, figures: impl Fn(&Checkpoint, &Task) -> Option<(u64, u64)>) -> Vec<MassChange> {
    let credit_ms = state.credit_ms();
    let mut found = Vec::new();
    for checkpoint in state.history() {
        let is_recent = credit_ms.saturating_sub(checkpoint.credit_ms) < PINNED_MS;
        if !is_recent || checkpoint.rewrite.is_some() || checkpoint.taken_ms.is_some() {
            continue;
        }
        for task in &checkpoint.tasks {
            if task.state == TaskState::Done
                && let Some((files, of)) = figures(checkpoint, task)
            {
                found.push(MassChange { source: task.source, seq: checkpoint.seq, files, of });
            }
        }
    }
    found
}

/// The checkpoints that only the owner may forget, each with its reason. Every release must find the same ones. So
/// without a record of their alarm, files that only vanished pin nothing, and neither do dumps and images.
pub fn pinned(state: &State) -> BTreeMap<CheckpointId, RetentionHold> {
    let mut all = BTreeMap::new();
    for alarm in state.alarm_records() {
        all.extend(alarm.held.iter().map(|id| (*id, RetentionHold::Alarm(alarm.source))));
    }
    all.extend(before(state, pinning(state)).into_iter().map(|(id, change)| (id, RetentionHold::Pinned(change))));
    all
}

/// The mass changes that pin checkpoints.
fn pinning(state: &State) -> Vec<MassChange> {
    changes(state, |_, task| if counts_files(state, task) { changed(task) } else { None })
}

/// Like [`pinned`], for the tasks of the source that each alarm or mass change concerns.
pub(crate) fn pinned_tasks(state: &State) -> BTreeMap<VersionRef, RetentionHold> {
    let mut all = BTreeMap::new();
    for alarm in state.alarm_records() {
        for id in &alarm.held {
            all.insert(VersionRef { source: alarm.source, checkpoint: *id }, RetentionHold::Alarm(alarm.source));
        }
    }
    for change in pinning(state) {
        for id in before(state, vec![change]).into_keys() {
            all.insert(VersionRef { source: change.source, checkpoint: id }, RetentionHold::Pinned(change));
        }
    }
    all
}

/// The checkpoints before mass changes. Every policy keeps them.
pub fn spared(state: &State) -> BTreeMap<CheckpointId, MassChange> {
    before(state, sudden(state))
}

/// The further checkpoints that every policy keeps for alarms. These include the ones that show a mass change, because
/// the change would be forgotten with them.
pub fn held_for_alarms(state: &State) -> BTreeSet<CheckpointId> {
    let suspect = BTreeSet::from_iter(sudden(state).iter().map(|change| change.seq));
    let showing = state.checkpoints.values().filter(|c| suspect.contains(&c.seq)).map(|c| c.id);
    state.alarm_records().flat_map(|alarm| &alarm.held).copied().chain(showing).collect()
}

/// The last [`PINNED`] checkpoints before each change that are not forgotten and have content of its source.
fn before(state: &State, changes: Vec<MassChange>) -> BTreeMap<CheckpointId, MassChange> {
    let mut out = BTreeMap::new();
    for change in changes {
        let has_content =
            |task: &Task| task.source == change.source && !task.layers.is_empty() && task.forgotten.is_none();
        let mut count = 0;
        for checkpoint in state.checkpoints.before(change.seq, CheckpointId::default()) {
            if checkpoint.forgotten.is_some() || !checkpoint.tasks.iter().any(has_content) {
                continue;
            }
            out.entry(checkpoint.id).or_insert(change);
            // A prune only repeats another checkpoint.
            if !checkpoint.is_prune() {
                count += 1;
            }
            if count == PINNED {
                break;
            }
        }
    }
    out
}

/// Everything that checkpoints need: their layers, and the sectors that these name.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ReferencedData {
    pub layers: BTreeSet<LayerId>,
    pub sectors: BTreeSet<SectorId>,
    /// True if a layer does not list its sectors. Then any sector may be needed.
    pub unknown: bool,
}

impl ReferencedData {
    /// True unless this sector is known to be unneeded.
    pub(crate) fn may_include(&self, sector: SectorId) -> bool {
        self.unknown || self.sectors.contains(&sector)
    }
}

/// Everything that these checkpoints need, including sectors that are being written for them. This is quickest if they
/// come in the order of their numbers, since each repeats most of the one before.
pub fn needed<'a>(state: &State, checkpoints: impl Iterator<Item = &'a Checkpoint>) -> ReferencedData {
    let mut earlier_tasks: &[Task] = &[];
    let mut out = ReferencedData::default();
    for checkpoint in checkpoints {
        for (at, task) in checkpoint.tasks.iter().enumerate() {
            match earlier_tasks.get(at) {
                Some(earlier) if task.shares(earlier) => {}
                Some(earlier) => out.layers.extend(task.layers.iter().skip(task.layers_in_common(earlier))),
                None => out.layers.extend(&task.layers),
            }
        }
        earlier_tasks = &checkpoint.tasks;
        out.layers.extend(checkpoint.folds.iter().flat_map(|fold| &fold.layers));
        if checkpoint.is_running() {
            // Its packer may still read layers that a full one replaced in the chain.
            out.layers.extend(state.layers.of(checkpoint.id).map(|layer| layer.id));
            out.sectors.extend(state.sectors.of(checkpoint.id).map(|s| s.id));
        }
        if let Some(rewrite) = &checkpoint.rewrite {
            out.layers.extend(rewrite.chains.iter().flat_map(|rebased| &rebased.new));
        }
    }
    for layer in out.layers.iter().filter_map(|id| state.layers.get(id)) {
        out.sectors.extend(layer.parts.iter().map(|p| p.sector));
        match &layer.refs {
            Some(_) if zoneward_base::planted::is("NeededSectorPruned") => {}
            Some(refs) => out.sectors.extend(refs),
            None => out.unknown = true,
        }
    }
    out
}

impl Forgotten {
    pub fn is_over(self, state: &State) -> bool {
        let forgotten_ms = state.credit_ms().saturating_sub(self.credit_ms);
        self.now || forgotten_ms >= u64::from(state.policy.grace_s) * 1000
    }
}

pub fn grace_is_over(state: &State, checkpoint: &Checkpoint) -> bool {
    checkpoint.forgotten.is_some_and(|mark| mark.is_over(state))
}

/// Forgotten checkpoints whose grace period is over. One on which a journal or the head of a slow target relies stays,
/// unless the owner asked for no grace period.
pub fn over(state: &State) -> Vec<CheckpointId> {
    let bases = state.under_journals();
    let under_heads = state.under_heads();
    let mut leaving = Vec::new();
    for checkpoint in state.checkpoints.values() {
        let Some(mark) = checkpoint.forgotten else { continue };
        if !checkpoint.is_complete() || !grace_is_over(state, checkpoint) {
            continue;
        }
        let is_relied_on = bases.contains(&checkpoint.id) || under_heads.contains(&checkpoint.seq);
        if mark.now || !is_relied_on {
            leaving.push(checkpoint.id);
        }
    }
    leaving
}

/// Why only the owner may forget these checkpoints; `None` if anybody may.
pub fn held_back(state: &State, ids: &[CheckpointId]) -> Option<RetentionHold> {
    held_back_with(state, ids, &BTreeSet::new())
}

/// Like [`held_back`], if these tasks of other checkpoints are forgotten too.
pub fn held_back_with(state: &State, ids: &[CheckpointId], tasks: &BTreeSet<VersionRef>) -> Option<RetentionHold> {
    let pinned = pinned(state);
    if let Some(hold) = ids.iter().find_map(|id| pinned.get(id)) {
        return Some(hold.clone());
    }
    if !tasks.is_empty()
        && let Some((_, hold)) = pinned_tasks(state).into_iter().find(|(task, _)| tasks.contains(task))
    {
        return Some(hold);
    }
    let asked = BTreeSet::from_iter(ids);
    let with_asked_task = BTreeSet::from_iter(tasks.iter().map(|task| task.checkpoint));
    let mut going = Vec::new();
    let mut staying = Vec::new();
    for checkpoint in state.history() {
        let is_asked = |task: &Task| tasks.contains(&VersionRef { source: task.source, checkpoint: checkpoint.id });
        if asked.contains(&checkpoint.id) {
            going.push(Cow::Borrowed(checkpoint));
            continue;
        }
        if with_asked_task.contains(&checkpoint.id) {
            going.push(checkpoint.without(|task| !is_asked(task)));
        }
        if checkpoint.forgotten.is_none() {
            staying.push(checkpoint.without(|task| task.forgotten.is_some() || is_asked(task)));
        }
    }
    let going = Vec::from_iter(going.iter().map(Cow::as_ref));
    let staying = Vec::from_iter(staying.iter().map(Cow::as_ref));
    if let Some(source) = last_verified(state, &going, &staying) {
        return Some(RetentionHold::LastVerified(source));
    }
    much(state, &staying)
}

/// A source that would lose its only verified checkpoint.
fn last_verified(state: &State, going: &[&Checkpoint], staying: &[&Checkpoint]) -> Option<SourceId> {
    let mut verified = Verified::new(state);
    let losing = verified.sources_in(going);
    if losing.is_empty() {
        return None;
    }
    let left = verified.sources_in(staying);
    losing.difference(&left).next().copied()
}

/// Finds the chains whose sectors were all checked after they were stored.
struct Verified<'a> {
    state: &'a State,
    /// Sectors with a stored copy that was found intact.
    sectors: BTreeSet<SectorId>,
    /// The results so far. Checkpoints repeat most of their chains.
    chains: BTreeMap<&'a [LayerId], bool>,
}

impl<'a> Verified<'a> {
    fn new(state: &'a State) -> Self {
        let mut sectors = BTreeSet::new();
        for copy in state.copies.values() {
            let was_checked = copy.verified_ms.is_some() || copy.audited_ms.is_some() || copy.read_ms.is_some();
            if copy.is_stored() && was_checked {
                sectors.insert(copy.sector);
            }
        }
        Self { state, sectors, chains: BTreeMap::new() }
    }

    /// The sources that have such a chain in one of these checkpoints.
    fn sources_in(&mut self, checkpoints: &[&'a Checkpoint]) -> BTreeSet<SourceId> {
        let mut sources = BTreeSet::new();
        for &checkpoint in checkpoints {
            for task in &checkpoint.tasks {
                if task.layers.is_empty() || sources.contains(&task.source) {
                    continue;
                }
                if self.has_chain(&task.layers) {
                    sources.insert(task.source);
                }
            }
        }
        sources
    }

    fn has_chain(&mut self, chain: &'a [LayerId]) -> bool {
        if let Some(known) = self.chains.get(&chain) {
            return *known;
        }
        let is_verified = chain.iter().all(|id| self.has_layer(*id));
        self.chains.insert(chain, is_verified);
        is_verified
    }

    /// A layer that is missing, or does not list its sectors, does not count.
    fn has_layer(&self, id: LayerId) -> bool {
        let Some(layer) = self.state.layers.get(&id) else { return false };
        let Some(refs) = &layer.refs else { return false };
        layer.parts.iter().map(|part| &part.sector).chain(refs).all(|sector| self.sectors.contains(sector))
    }
}

/// Whether forgetting would drop too much. Checkpoints that were marked earlier and still exist count too, because many
/// small steps are one large one.
pub(crate) fn much(state: &State, stays: &[&Checkpoint]) -> Option<RetentionHold> {
    let before = needed(state, state.history());
    let after = needed(state, stays.iter().copied());
    if after.unknown {
        return None;
    }
    let bytes = |id: &SectorId| state.sectors.get(id).map_or(0, |sector| sector.raw_len);
    let of: u64 = before.sectors.iter().map(bytes).sum();
    let gone: u64 = before.sectors.difference(&after.sectors).map(bytes).sum();
    if is_much(gone, of) { Some(RetentionHold::Much { gone, of }) } else { None }
}

fn is_much(gone_bytes: u64, all_bytes: u64) -> bool {
    u128::from(gone_bytes) * 100 > u128::from(all_bytes) * u128::from(MUCH_PERCENT)
}

/// Checkpoints that are complete or being made.
pub(crate) fn live(state: &State) -> impl Iterator<Item = &Checkpoint> {
    state.history().chain(state.running_all())
}

/// Sectors that nothing needs: no layer of a checkpoint, no head, and no checkpoint that is being made.
pub(crate) fn unneeded(state: &State, by_live: &ReferencedData) -> BTreeSet<SectorId> {
    if !state.is_parallel() && state.running().is_some() {
        return BTreeSet::new();
    }
    let mistaken = if planted(Bug::OpenCheckpointFreed) { Some(needed(state, state.history())) } else { None };
    let needed = mistaken.as_ref().unwrap_or(by_live);
    let replaced = state.replaced_systems();
    let garbage = state.sectors.values().filter(|sector| is_garbage(state, sector, needed, &replaced));
    garbage.map(|sector| sector.id).collect()
}

/// True if a sector may be deleted. `replaced_systems` has the system sectors that newer ones have replaced.
fn is_garbage(
    state: &State,
    sector: &RawSector,
    needed: &ReferencedData,
    replaced_systems: &BTreeSet<SectorId>,
) -> bool {
    let is_of_head = state.head.as_ref().is_some_and(|head| head.sector == sector.id);
    let awaits_adoption = state.zone.as_ref().is_some_and(|zone| zone.awaited.contains(&sector.id));
    if !sector.is_sealed() || is_of_head || awaits_adoption {
        return false;
    }
    if sector.system {
        return replaced_systems.contains(&sector.id);
    }
    !needed.may_include(sector.id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::{CheckpointKind, Head, SectorState};
    use crate::samples as s;

    fn zone_with_backup() -> State {
        let mut state = s::state_after(&s::begin());
        s::all_done(&mut state, &s::backup(1, CheckpointKind::Full, 1, true));
        state
    }

    #[test]
    fn a_sector_is_garbage_only_if_it_is_sealed_and_surely_unneeded() {
        let state = zone_with_backup();
        let id = s::sector(1);
        let content = state.sectors[&id].clone();
        let open = RawSector { state: SectorState::Open, ..content.clone() };
        let system = RawSector { system: true, ..content.clone() };
        let nothing = ReferencedData::default();
        let named = ReferencedData { sectors: BTreeSet::from([id]), ..ReferencedData::default() };
        let unknown = ReferencedData { unknown: true, ..ReferencedData::default() };
        let kept: BTreeSet<SectorId> = BTreeSet::new();
        let replaced = BTreeSet::from([id]);
        assert!(is_garbage(&state, &content, &nothing, &kept));
        assert!(!is_garbage(&state, &content, &named, &kept));
        assert!(!is_garbage(&state, &content, &unknown, &kept));
        assert!(!is_garbage(&state, &open, &nothing, &kept));
        assert!(!is_garbage(&state, &system, &nothing, &kept));
        assert!(is_garbage(&state, &system, &unknown, &replaced));

        let mut adopting = state.clone();
        adopting.zone.as_mut().unwrap().awaited.insert(id);
        assert!(!is_garbage(&adopting, &content, &nothing, &kept));
        let head = Head {
            n: 1,
            payload: String::new(),
            payload_hash: s::digest(1),
            sector: id,
            checkpoint: s::checkpoint(1),
            time_ms: 0,
            handovers: Vec::new(),
        };
        let published = State { head: Some(head), ..state };
        assert!(!is_garbage(&published, &system, &nothing, &replaced));
    }

    #[test]
    fn a_grace_ends_after_its_credited_time_or_at_once_if_the_owner_said_so() {
        let mut state = zone_with_backup();
        state.policy.grace_s = 10;
        state.zone.as_mut().unwrap().credit_ms = 15_000;
        let mut checkpoint = state.checkpoints[&s::checkpoint(1)].clone();
        assert!(!grace_is_over(&state, &checkpoint));
        for (credit_ms, now, is_over) in
            [(5_001, false, false), (5_000, false, true), (20_000, false, false), (15_000, true, true)]
        {
            checkpoint.forgotten = Some(Forgotten { at_ms: 0, credit_ms, now });
            assert_eq!(grace_is_over(&state, &checkpoint), is_over, "{credit_ms} {now}");
        }
    }

    #[test]
    fn more_than_30_percent_of_the_bytes_are_much() {
        for (gone, all, expected) in [(0, 0, false), (30, 100, false), (31, 100, true), (u64::MAX, u64::MAX, true)] {
            assert_eq!(is_much(gone, all), expected, "{gone} of {all}");
        }
    }
}
