//! Keeps the goals of sectors in line with their sources and the zone's targets, from feature level 7.
//!
//! After each command that can change them, a sector has the [third copy](crate::planning::third_copies) and the
//! [assigned targets](crate::planning::assigned_targets) of all sources that need it. The planner then makes the missing
//! copies. A lower goal deletes none.

use std::collections::{BTreeMap, BTreeSet};

use zoneward_base::ids::{NodeId, SectorId, SourceId, TargetId};

use crate::commands::Command;
use crate::commands::apply::{StateChange, StateRow};
use crate::limits::COPIES_MAX;
use crate::planning::assigned_targets::Assigner;
use crate::planning::third_copies::{LEVEL, NOTICE_MS};
use crate::records::{Source, State};
use crate::sources::target_choice::{TargetChoice, copies_within};

/// The facts from before a command that [`update`] compares with.
pub(super) struct Before {
    level: u32,
    copies: BTreeMap<SourceId, u8>,
    /// The target that the command adds, or gives another location.
    placed: Option<TargetId>,
}

impl Before {
    /// `None` if the command cannot change a goal.
    pub fn of(state: &State, command: &Command) -> Option<Self> {
        let placed = match command {
            Command::AddTarget { target, .. } => Some(*target),
            Command::EditTarget { target, domain: Some(domain), .. }
                if state.targets.get(target).is_some_and(|known| known.domain.as_ref() != Some(domain)) =>
            {
                Some(*target)
            }
            Command::Upgrade { .. }
            | Command::EditTarget { .. }
            | Command::RemoveTarget { .. }
            | Command::SetSwap { .. }
            | Command::PutSource { .. }
            | Command::RemoveSource { .. }
            | Command::PutUser { .. }
            | Command::RemoveUser { .. }
            | Command::OpenCheckpoint { .. }
            | Command::RunSchedule { .. }
            | Command::StoreCheckpoint { .. }
            | Command::RevertPrune { .. }
            | Command::Adopt { .. } => None,
            _ => return None,
        };
        Some(Self::now(state, placed))
    }

    fn now(state: &State, placed: Option<TargetId>) -> Self {
        let copies = all_sources(state).map(|source| (source.id, state.copies_wanted(source))).collect();
        Self { level: state.feature_level(), copies, placed }
    }

    fn copies_of(&self, state: &State, source: &Source) -> u8 {
        self.copies.get(&source.id).copied().unwrap_or_else(|| state.copies_wanted(source))
    }
}

fn all_sources(state: &State) -> impl Iterator<Item = &Source> {
    state.sources.values().chain(state.former.values())
}

pub(super) fn update(change: &mut StateChange<'_>, before: &Before) {
    if change.state.feature_level() < LEVEL {
        return;
    }
    update_notice(change, before);
    record_refusal(change);
    let state = &*change.state;
    let assigned =
        BTreeMap::from_iter(all_sources(state).filter_map(|source| Some((source.id, assign(state, source, before)?))));
    if assigned != state.policy.assigned_targets {
        change.state.policy.assigned_targets = assigned;
        change.rows.insert(StateRow::Policy);
    }
    update_sectors(change, before);
}

/// The state as it would be if the notice of third copies ended now.
pub(crate) fn after_notice(state: &State) -> State {
    let mut after = state.clone();
    let now = state.policy.third_copies_from_ms.unwrap_or(0);
    let rows = &mut BTreeSet::new();
    let mut change = StateChange { state: &mut after, rows, now, node: NodeId([0; 16]), index: 0, lease: None };
    update(&mut change, &Before::now(state, None));
    after
}

/// Gives two copies to the removed sources that could have a third now, and go without because all others do. Otherwise
/// the next new source would begin their upload unannounced.
fn record_refusal(change: &mut StateChange<'_>) {
    let state = &*change.state;
    if state.policy.third_copies_from_ms.is_some() {
        return;
    }
    let is_refused = |source: &&Source| {
        let has_third_location = state.locations_of(&source.targets) >= usize::from(COPIES_MAX);
        state.has_default_copies(source) && has_third_location && !state.uses_every_target(source)
    };
    for id in Vec::from_iter(state.former.values().filter(is_refused).map(|source| source.id)) {
        if let Some(source) = change.state.former.get_mut(&id) {
            source.copies = Some(source.copies_configured());
            change.rows.insert(StateRow::Former(id));
        }
    }
}

/// Begins the notice of third copies with the upgrade, and ends it when its time has passed.
fn update_notice(change: &mut StateChange<'_>, before: &Before) {
    let state = &*change.state;
    let from_ms = if before.level < LEVEL {
        let has_upload = state.newest().is_some() && all_sources(state).any(|source| state.gets_third_copy(source));
        has_upload.then(|| change.now.saturating_add(NOTICE_MS))
    } else {
        state.policy.third_copies_from_ms.filter(|from_ms| *from_ms > change.now)
    };
    if from_ms != state.policy.third_copies_from_ms {
        change.state.policy.third_copies_from_ms = from_ms;
        change.rows.insert(StateRow::Policy);
    }
}

/// A source's targets after the command. `None` if it has a copy on every target, or no backup yet.
fn assign(state: &State, source: &Source, before: &Before) -> Option<TargetChoice> {
    let count = usize::from(state.copies_wanted(source));
    if state.locations_of(&source.targets) <= count {
        return None;
    }
    let is_stored = |id| state.checkpoints.get(id).is_none_or(|checkpoint| checkpoint.is_complete());
    if !state.layers.values().any(|layer| layer.source == source.id && is_stored(&layer.checkpoint)) {
        return None;
    }
    let assigner = Assigner::new(state, source);
    // An upgrade must upload nothing unannounced, so it may assign fewer targets than the source has copies.
    if before.level < LEVEL {
        return Some(assigner.complete(count));
    }
    let count_before = usize::from(before.copies_of(state, source));
    // Whoever lowers the number wants no further upload.
    if count < count_before {
        return Some(assigner.fill(assigner.complete(count), count));
    }
    let Some(old) = state.policy.assigned_targets.get(&source.id) else {
        return Some(assigner.fill(TargetChoice::new(), count));
    };
    let kept = assigner.still_valid(old);
    if let Some(placed) = before.placed
        && !assigner.spans_sites(&kept)
    {
        let anew = assigner.fill(TargetChoice::new(), count);
        if anew.contains(&placed) && assigner.spans_sites(&anew) {
            return Some(anew);
        }
    }
    if kept.len() < old.len() || count > count_before { Some(assigner.fill(kept, count)) } else { Some(kept) }
}

/// What the sources that need a sector ask of it.
#[derive(Default)]
struct Goal {
    assigned: TargetChoice,
    most_copies: u8,
    /// The number of copies of one of them has just changed, or follows the number of targets.
    is_open: bool,
}

fn update_sectors(change: &mut StateChange<'_>, before: &Before) {
    let state = &*change.state;
    let special =
        state.sectors_placed(|it| it.is_content && (it.copies_wanted >= COPIES_MAX || !it.assigned.is_empty()));
    let wants_three = all_sources(state).any(|source| state.copies_wanted(source) >= COPIES_MAX);
    if special.is_empty() && !wants_three && state.policy.assigned_targets.is_empty() {
        return;
    }
    let mut goals: BTreeMap<SectorId, Goal> = special.into_iter().map(|id| (id, Goal::default())).collect();
    for source in all_sources(state) {
        let copies = state.copies_wanted(source);
        let is_open = state.uses_every_target(source) || copies != before.copies_of(state, source);
        let assigned = state.policy.assigned_targets.get(&source.id);
        for sector in state.sectors_of_source(source).iter().filter_map(|id| state.sectors.get(id)) {
            let goal = goals.entry(sector.id).or_default();
            // A sector keeps the restriction of the source that stored it.
            goal.assigned.extend(assigned.into_iter().flatten().filter(|id| state.is_chosen(&sector.targets, **id)));
            let possible = copies_within(&sector.targets, copies);
            goal.most_copies = goal.most_copies.max(possible);
            goal.is_open |= is_open;
        }
    }
    for (id, goal) in goals {
        let Some(sector) = change.state.sectors.get(&id) else { continue };
        // A running backup has not named all sectors of its sources yet.
        if change.state.checkpoints.get(&sector.checkpoint).is_some_and(|checkpoint| checkpoint.is_running()) {
            continue;
        }
        let copies = match goal.most_copies {
            _ if !goal.is_open => sector.copies_wanted,
            COPIES_MAX.. => COPIES_MAX,
            _ => sector.copies_wanted.min(COPIES_MAX - 1),
        };
        if (copies != sector.copies_wanted || goal.assigned != sector.assigned)
            && let Some(sector) = change.state.sectors.get_mut(&id)
        {
            sector.copies_wanted = copies;
            sector.assigned = goal.assigned;
            change.rows.insert(StateRow::Sector(id));
        }
    }
}
