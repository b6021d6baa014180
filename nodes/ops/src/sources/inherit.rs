//! A source inside a folder source stores the same data, and so does a database server that runs there. So both take
//! the folder's restrictions: write-only, and the choice of targets. Only a command for the inner source itself lifts
//! them.

use zoneward_base::message::Text;
use zoneward_model::records::{Source, State};
use zoneward_sectors::ids::NodeId;
use zoneward_sources::companions::{folder_of, was_found_in};
use zoneward_sources::discovery::{self, RunningDatabase};
use zoneward_sources::excludes::restricted::{is_stricter, path_in, place_in};

use super::{ChangeSource, SourceSettings};
use crate::OpContext;
use crate::errors::Failure;
use crate::text::units::show_path;

fn is_restricted(source: &Source) -> bool {
    source.write_only || !source.targets.is_empty()
}

/// Gives a new source the restrictions of the sources around it.
pub(super) fn restrict_new(state: &State, source: &mut Source) {
    let restricted = state.sources.values().filter(|outer| is_restricted(outer));
    let mut around = Vec::from_iter(restricted.filter(|outer| place_in(state, outer, source).is_some()));
    around.sort_by_key(|outer| std::cmp::Reverse(outer.path.len()));
    for outer in around {
        source.write_only |= outer.write_only;
        if source.targets.is_empty() {
            source.targets = outer.targets.clone();
        }
    }
}

/// Passes a folder's new settings on to the sources inside it. Returns a note for each that has changed.
pub(super) fn follow_folder(cx: &OpContext, before: Option<&Source>, folder: &Source) -> Result<Vec<Text>, Failure> {
    let state = cx.state();
    let is_tightened = is_restricted(folder) && before.is_none_or(|before| is_stricter(folder, before));
    let has_new_patterns = before.is_some_and(|before| before.excludes != folder.excludes);
    let mut notes = Vec::new();
    for inner in state.sources.values() {
        let is_own_database = was_found_in(inner, folder);
        if is_own_database && has_new_patterns && is_excluded(&state, cx.me(), inner) {
            super::remove(cx, inner.id, None)?;
            let name = show_path(&inner.path);
            notes.push(t!("the source {name} was removed, because its data is now excluded. Its backups are kept"));
            continue;
        }
        let settings = match before {
            // A stricter folder in between may have restricted the database, and that must stay.
            Some(before) if is_own_database && !has_stricter_folder(&state, folder) => {
                changes_of(before, folder, inner)
            }
            _ if is_tightened && (is_own_database || is_inside(&state, cx.me(), inner, folder)) => {
                restrictions_of(folder, inner)
            }
            _ => continue,
        };
        if settings.write_only.is_some() || settings.targets.is_some() || settings.copies.is_some() {
            super::change(cx, ChangeSource { id: inner.id, readers: None, settings, seen: None })?;
            let name = show_path(&inner.path);
            notes.push(t!("the source {name} is inside this one, and has inherited its settings"));
        }
    }
    Ok(notes)
}

fn has_stricter_folder(state: &State, folder: &Source) -> bool {
    state.sources.values().any(|inner| path_in(state, folder, inner).is_some())
}

/// The changed settings of a folder. One in which the database differed was chosen for it, and stays.
fn changes_of(before: &Source, folder: &Source, database: &Source) -> SourceSettings {
    let mut settings = SourceSettings::default();
    if folder.write_only != before.write_only && database.write_only == before.write_only {
        settings.write_only = Some(folder.write_only);
    }
    if folder.targets != before.targets && database.targets == before.targets {
        settings.targets = Some(folder.targets.iter().copied().collect());
    }
    if folder.copies != before.copies && database.copies == before.copies {
        settings.copies = Some(folder.copies);
    }
    settings
}

/// The restrictions of a folder that a source inside it lacks. A folder keeps the targets that were chosen for it.
fn restrictions_of(folder: &Source, inner: &Source) -> SourceSettings {
    let mut settings = SourceSettings::default();
    if folder.write_only && !inner.write_only {
        settings.write_only = Some(true);
    }
    let takes_targets = inner.targets.is_empty() || (inner.is_database() && !inner.targets.is_subset(&folder.targets));
    if !folder.targets.is_empty() && takes_targets {
        settings.targets = Some(folder.targets.iter().copied().collect());
    }
    settings
}

fn is_inside(state: &State, me: NodeId, inner: &Source, folder: &Source) -> bool {
    if folder_of(state, inner).is_none() {
        return place_in(state, folder, inner).is_some();
    }
    server_of(me, inner).is_some_and(|server| server.folder_source(state, me).is_some_and(|it| it.id == folder.id))
}

/// Whether a database's server runs, and no folder source reads its data.
fn is_excluded(state: &State, me: NodeId, database: &Source) -> bool {
    server_of(me, database).is_some_and(|server| server.folder_source(state, me).is_none())
}

fn server_of(me: NodeId, database: &Source) -> Option<RunningDatabase> {
    discovery::servers_now().into_iter().find(|server| database.is_on(me) && server.is_dumped_by(database))
}
