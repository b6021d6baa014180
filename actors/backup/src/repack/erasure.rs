//! Carries out erasures (`zoneward_model::retention::erasure`). Prunes do the work. This module decides when they may,
//! asks for them, and verifies the result.
//!
//! The layers of a source build on each other, so a path leaves all of them or none: an erasure waits while any of its
//! sources has a catalog that cannot be rewritten, or data that is not in a catalog yet.

pub mod preview;
mod targets;

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::records::State;
use zoneward_model::retention::erasure::{Erasure, ErasureStep};
use zoneward_model::retention::retention_policy;
use zoneward_sectors::ids::{SectorId, SourceId, TargetId};
use zoneward_zone::Zone;
use zoneward_zone::cache::{self, TrimEffort};
use zoneward_zone::errors::ZoneError;

pub use self::targets::check_targets;
use super::erased_paths::ErasedPaths;
use super::runs::LayerRuns;
use super::{RepackView, examine, staying};
use crate::journal::survey;

/// The most prunes in a row for one erasure. Then it waits for the next backup.
const PRUNES_MAX: usize = 4;
const STUCK: &str = "a prune could not free all sectors that hold it. To see why: zoneward prune --apply --owner";

/// Adds the paths of the erasures that a prune can carry out now. Such a prune waits for rotating disks.
pub(super) fn with_due_paths(mut view: RepackView) -> RepackView {
    let due = Vec::from_iter(view.state.erasures().iter().filter(|erasure| erasure.is_due(&view.state)));
    if due.is_empty() {
        return view;
    }
    let runs = LayerRuns::of(staying(&view.state));
    let free = due.into_iter().filter(|erasure| obstacles(&view, &runs, erasure).is_empty());
    view.erased = ErasedPaths(free.flat_map(|erasure| erasure.order.paths.clone()).collect());
    if !view.erased.is_empty() {
        view.unavailable = view.unavailable.awaiting_rotation(&view.state);
    }
    view
}

/// The reasons why an erasure cannot begin.
fn obstacles(view: &RepackView, runs: &LayerRuns, erasure: &Erasure) -> Vec<Text> {
    let state = &view.state;
    let sources = erasure.order.sources();
    let own = LayerRuns::of_chains(runs.chains.iter().filter(|(source, ..)| sources.contains(source)));
    let mut all = Vec::new();
    let is_own = |chain: &[_]| chain.iter().filter_map(|id| state.layers.get(id)).any(|l| sources.contains(&l.source));
    for node in BTreeSet::from_iter(view.held.iter().filter(|(_, chain)| is_own(chain)).map(|(node, _)| *node)) {
        all.push(t!(
            "node {} is offline, and may have made backups of it: switch it on, or remove it",
            state.label(node)
        ));
    }
    if !view.closed(&own).is_empty() {
        all.push(t!("its source is write-only. Stop the daemon, and run: zoneward prune --apply --with-owner-key"));
    }
    let (fixed, mut blocking) = view.layers_fixed_for_targets(&own, &view.unavailable.awaiting_rotation(state));
    if !fixed.is_empty() {
        if blocking.is_empty() {
            blocking.extend(state.targets.keys().filter(|target| view.unavailable.contains(**target)));
        }
        all.push(needs_targets(state, &blocking));
    }
    let older = state.running_all().into_iter().filter(|checkpoint| checkpoint.started_ms <= erasure.ordered_ms);
    for checkpoint in older.filter(|checkpoint| checkpoint.reads().any(|source| sources.contains(&source))) {
        all.push(t!("checkpoint {} may still store it, and is not finished: zoneward backup", checkpoint.seq));
    }
    if sources.iter().any(|source| has_older_moments(state, erasure, *source)) {
        all.push(t!("its latest recovery points are not in a checkpoint yet: zoneward backup"));
    }
    all
}

fn needs_targets(state: &State, targets: &BTreeSet<TargetId>) -> Text {
    let names = state.target_names(targets).join(", ");
    t!("target {names} holds these backups, and must be online and up to date: connect it, or remove it")
}

/// Whether a continuous source may have recovery points from before the order that only a journal has.
fn has_older_moments(state: &State, erasure: &Erasure, source: SourceId) -> bool {
    if !state.sources.contains_key(&source) {
        return false;
    }
    let bases = state.bases(source);
    let older = bases.iter().filter(|(_, task, _)| task.as_of_ms <= erasure.ordered_ms);
    let older = BTreeSet::from_iter(older.map(|(_, _, base)| base.id));
    let newest = state.newest_task(source).and_then(|task| task.base.as_ref());
    let mut runs = state.journals().flat_map(|(_, journal)| &journal.runs);
    newest.is_some_and(|base| older.contains(&base.id))
        || runs.any(|run| run.source == source && run.waits && older.contains(&run.base))
}

/// A value that changes when [`advance`] may get further than before. `None` if it has nothing to do.
pub fn situation(state: &State) -> Option<u64> {
    let mut hash = DefaultHasher::new();
    let mut has_work = false;
    for erasure in state.erasures() {
        let is_due = erasure.is_due(state);
        let deleted = Vec::from_iter(targets::awaiting_proof(state, erasure));
        has_work |= is_due || !deleted.is_empty();
        (erasure.order.id, is_due, deleted).hash(&mut hash);
    }
    if !has_work || state.rewriting().is_some() {
        return None;
    }
    (state.next_seq, state.newest().map(|newest| newest.id)).hash(&mut hash);
    for target in state.targets.values() {
        (&target.reached_by, target.paused).hash(&mut hash);
    }
    Some(hash.finish())
}

/// Verifies the erasures that are due, or records what they wait for, and checks the targets of verified ones. Returns
/// true if one of them needs a prune.
pub fn advance(zone: &mut Zone) -> Result<bool, ZoneError> {
    if situation(zone.state()).is_none() {
        return Ok(false);
    }
    survey::record_all(zone)?;
    let mut needs_prune = false;
    for erasure in zone.state().erasures().to_vec() {
        if !erasure.is_due(zone.state()) {
            continue;
        }
        let id = erasure.order.id;
        let view = RepackView::of(zone);
        let newest = zone.state().newest().map(|newest| newest.id);
        let waits_for = match next_step(&view, &erasure)? {
            NextStep::Verified => {
                // It is refused if a checkpoint was stored meanwhile. The next call examines that too.
                zone.chore(|authority| authority.offer(Command::Erase { step: ErasureStep::Verified { id, newest } }))?;
                cache::trim(zone, TrimEffort::IfDue);
                continue;
            }
            NextStep::Prune => {
                needs_prune = true;
                Vec::new()
            }
            NextStep::Wait(reasons) => reasons,
        };
        if waits_for != erasure.waits_for {
            zone.propose(Command::Erase { step: ErasureStep::Waiting { id, waits_for } })?;
        }
    }
    check_targets(zone)?;
    Ok(needs_prune)
}

enum NextStep {
    Wait(Vec<Text>),
    Prune,
    Verified,
}

fn next_step(view: &RepackView, erasure: &Erasure) -> Result<NextStep, ZoneError> {
    let state = &view.state;
    let obstacles = obstacles(view, &LayerRuns::of(staying(state)), erasure);
    if !obstacles.is_empty() {
        return Ok(NextStep::Wait(obstacles));
    }
    let mut found = examine::for_erasure(view, &ErasedPaths(erasure.order.paths.clone()))?;
    // A prune deletes a sector that nothing needs without reading it.
    let needed = retention_policy::needed(state, staying(state));
    found.holding.extend(found.unread.keys().filter(|sector| !needed.unknown && !needed.sectors.contains(sector)));
    let is_stuck = prunes_in_a_row(state, erasure) >= PRUNES_MAX;
    if !found.holding.is_empty() {
        return Ok(if is_stuck { NextStep::Wait(vec![STUCK.into()]) } else { NextStep::Prune });
    }
    let Some((sector, why)) = found.unread.first_key_value() else { return Ok(NextStep::Verified) };
    Ok(NextStep::Wait(vec![unread_reason(view, *sector, why)]))
}

fn prunes_in_a_row(state: &State, erasure: &Erasure) -> usize {
    let last_backup =
        state.history().rfind(|checkpoint| checkpoint.rewrite.is_none()).map_or(0, |checkpoint| checkpoint.seq);
    let prunes = state.checkpoints.values().filter(|c| c.is_prune() && c.started_ms >= erasure.ordered_ms);
    prunes.filter(|prune| prune.seq > last_backup).count()
}

fn unread_reason(view: &RepackView, sector: SectorId, why: &Text) -> Text {
    let stored = view.state.copies.of(sector).filter(|copy| copy.is_stored());
    let holders = BTreeSet::from_iter(stored.map(|copy| copy.target));
    if !holders.is_empty() && holders.is_subset(&view.absent) {
        return needs_targets(&view.state, &holders);
    }
    if !view.opener.has_key(sector) {
        return t!(
            "only the owner can examine some sectors. Stop the daemon, and run: zoneward prune --apply --with-owner-key"
        );
    }
    t!("sector {sector} may hold it, and cannot be read: {why}. To repair it: zoneward check")
}
