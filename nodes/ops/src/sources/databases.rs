//! Adds the database servers that run inside folder sources, and keeps their settings in step with those folders.

use zoneward_consensus::model::{Source, State};
use zoneward_sectors::ids::{NodeId, SourceId};
use zoneward_sources::excludes::restricted::is_stricter;
use zoneward_sources::{ReadingDevice, companions, discovery, found_databases};

use super::{ChangeSource, ChangedSource, SourceSettings};
use crate::OpContext;
use crate::errors::Failure;

/// Makes a source of each server in these folders that this device can read.
pub fn add_found(cx: &OpContext, folders: &[SourceId]) -> Result<Vec<ChangedSource>, Failure> {
    let state = cx.state();
    let here = ReadingDevice { home: cx.home(), state: &state, node: cx.me() };
    let mut added = Vec::new();
    found_databases::add_each(here, folders, &cx.stop(), |source| -> Result<(), Failure> {
        for command in found_databases::commands(&source) {
            cx.propose(command)?;
        }
        added.push(ChangedSource::added(source));
        Ok(())
    })?;
    Ok(added)
}

/// Passes a folder's new settings on to the databases in it that were added automatically.
pub(super) fn follow_folder(cx: &OpContext, before: Option<&Source>, folder: &Source) -> Result<(), Failure> {
    let state = cx.state();
    for database in state.sources.values() {
        let Some(found_in) = companions::folder_of(&state, database) else { continue };
        let settings = match before {
            Some(before) if found_in.id == folder.id => changes_of(before, folder, database),
            _ if is_stricter(folder, database) && runs_in(&state, cx.me(), database, folder) => {
                restrictions_of(folder, database)
            }
            _ => continue,
        };
        if settings.write_only.is_some() || settings.targets.is_some() || settings.copies.is_some() {
            super::change(cx, ChangeSource { id: database.id, readers: None, settings, seen: None })?;
        }
    }
    Ok(())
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

/// The restrictions of a source that was added around a server later, inside the folder in which that was found.
fn restrictions_of(folder: &Source, database: &Source) -> SourceSettings {
    let mut settings = SourceSettings::default();
    if folder.write_only {
        settings.write_only = Some(true);
    }
    if !folder.targets.is_empty() {
        settings.targets = Some(folder.targets.iter().copied().collect());
    }
    if database.copies.is_none() {
        settings.copies = Some(folder.copies);
    }
    settings
}

fn runs_in(state: &State, me: NodeId, database: &Source, folder: &Source) -> bool {
    let servers = discovery::servers_now();
    let mut own = servers.iter().filter(|server| database.is_on(me) && server.is_dumped_by(database));
    own.any(|server| server.folder_source(state, me).is_some_and(|source| source.id == folder.id))
}
