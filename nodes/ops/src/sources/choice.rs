//! The checks and warnings around a source's choice of targets.

use zoneward_base::message::Text;
use zoneward_model::records::{Source, State, Task};
use zoneward_model::sources::target_choice::TargetChoice;
use zoneward_sectors::ids::TargetId;
use zoneward_sources::excludes::restricted::{self, EarlierCopies};
use zoneward_zone::Zone;

use crate::OpContext;
use crate::errors::{Failure, table};
use crate::targets::choice::unbound;
use crate::text::units::show_path;

/// Gives a source these targets, or all if the list is empty.
pub(super) fn choose(cx: &OpContext, source: &mut Source, asked: &[TargetId]) -> Result<(), Failure> {
    let state = cx.state();
    for (i, id) in asked.iter().enumerate() {
        let field = format!("/targets/{i}");
        let target = crate::targets::known(&state, *id).map_err(|e| e.at(&field, "no target has this id"))?;
        if target.leaving {
            let what = t!("target {} is being evacuated and accepts no new copies", target.name);
            return Err(Failure::new(table::CHANGE_REFUSED, &what).at(field, what));
        }
    }
    source.targets = asked.iter().copied().collect();
    Ok(())
}

/// The consequences of a source's new settings that a person may not expect.
pub(super) fn notes(state: &State, before: Option<&Source>, source: &Source) -> Vec<Text> {
    let path = show_path(&source.path);
    let copies = state.copies_wanted(source);
    let mut notes = Vec::new();
    let is_new = before.is_none_or(|old| old.targets != source.targets);
    let is_limited = copies < state.copies_wanted(&Source { targets: TargetChoice::new(), ..source.clone() });
    if is_limited && (is_new || before.is_some_and(|old| old.copies != source.copies)) {
        notes.push(t!("{path} gets one copy on each selected target, so only {copies} in total"));
    }
    let layers = state.layers.values().filter(|l| l.source == source.id).map(|l| &l.id);
    let own = if is_new { state.needed_by(layers).0 } else { Default::default() };
    for target in state.targets_with(&own).into_iter().filter(|t| !state.is_chosen(&source.targets, t.id)) {
        notes.push(t!("older data of {path} remains on target {} as long as a checkpoint needs it", target.name));
    }
    if !own.is_disjoint(&state.of_other_choice(source)) {
        notes.push(t!(
            "{path} shares stored data with sources that use other targets: its next backup will store that data again"
        ));
    }
    if is_new {
        notes.extend(unbound(state, source));
    }
    let is_stricter_now = is_new || before.is_some_and(|old| old.write_only != source.write_only);
    if is_stricter_now {
        notes.extend(notes_of_copies(source, restricted::earlier_copies(state, source, 0, &|_, _| None)));
    }
    notes
}

/// Names the checkpoints in which a source around this one may have stored its files under wider settings. This reads
/// their catalogs.
pub fn earlier_copies(zone: &Zone, source: &Source) -> Vec<Text> {
    let opener = zone.opener();
    let seeker = zone.catalogs(&opener).seeker();
    let holds =
        |task: &Task, path: &[u8]| Some(seeker.chain(zone.state(), &task.layers).ok()?.get(path).ok()?.is_some());
    notes_of_copies(source, restricted::earlier_copies(zone.state(), source, 0, &holds))
}

fn notes_of_copies(source: &Source, copies: Vec<EarlierCopies<'_>>) -> Vec<Text> {
    let path = show_path(&source.path);
    let note = |EarlierCopies { outer, first, last }| {
        t!(
            "checkpoints {first} to {last} of {} may contain {path} without its restrictions. Those copies remain \
             until you forget these checkpoints and prune",
            show_path(&outer.path)
        )
    };
    copies.into_iter().map(note).collect()
}

/// The choice that a source had before it was removed, as far as its targets stay.
pub(super) fn of_former(state: &State, new: &Source) -> TargetChoice {
    let former = predecessor(state, new);
    let stays = |id: &TargetId| state.targets.get(id).is_some_and(|t| !t.leaving);
    former.iter().flat_map(|s| &s.targets).copied().filter(stays).collect()
}

/// The removed source that a new one replaces.
pub(super) fn predecessor<'a>(state: &'a State, new: &Source) -> Option<&'a Source> {
    let tasks = state.history().rev().flat_map(|c| &c.tasks);
    tasks.filter_map(|t| state.former.get(&t.source)).find(|s| (&s.path, &s.nodes) == (&new.path, &new.nodes))
}
