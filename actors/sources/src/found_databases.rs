//! The files of a running database server are inconsistent when they are read one by one. So a server whose data is in
//! a folder source becomes a source of its own, with the folder's write-only setting, targets and copies.
//!
//! This node's consent to read the folder counts for the server, because both give the same data. The address comes
//! from this node's own processes, never from the zone's state.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use zoneward_model::commands::Command;
use zoneward_model::records::Source;
use zoneward_model::sources::consistency::ReadOptions;
use zoneward_model::sources::workloads::DrillsChange;
use zoneward_sectors::ids::SourceId;
use zoneward_zone::errors::ZoneError;

use crate::companions::database_id;
use crate::consent::allowed;
use crate::discovery::{self, RunningDatabase};
use crate::{ReadingDevice, admit, probe};

/// The timeout for a server, in seconds. The backup of the folder may be waiting.
const PROBE_S: u32 = 30;

/// Finds the servers in these folder sources that need a source, and calls `add` for each that lets this node log in.
/// For the others, `status` has the problem `database-in-folder`.
pub fn add_each<E: From<ZoneError>>(
    here: ReadingDevice<'_>,
    folders: &[SourceId],
    stop: &Arc<AtomicBool>,
    mut add: impl FnMut(Source) -> Result<(), E>,
) -> Result<(), E> {
    let servers = discovery::servers_now();
    for server in &servers {
        let Some(source) = source_for(here, folders, server, &servers) else { continue };
        allowed::allow_workload(here.home, here.node, &source).map_err(ZoneError::from)?;
        let impatient =
            Source { reading: ReadOptions { limit_s: PROBE_S, ..source.reading.clone() }, ..source.clone() };
        match probe(here, &impatient, stop) {
            Ok(_) => add(source)?,
            Err(_) => {
                tracing::info!(scheme = source.kind_name(), "a database server in a folder cannot be read");
                allowed::disallow_workload(here.home, &source).map_err(ZoneError::from)?;
            }
        }
    }
    Ok(())
}

fn source_for(
    here: ReadingDevice<'_>,
    folders: &[SourceId],
    server: &RunningDatabase,
    all: &[RunningDatabase],
) -> Option<Source> {
    let ReadingDevice { state, node: me, .. } = here;
    let folder = server.folder_source(state, me).filter(|folder| folders.contains(&folder.id))?;
    let was_removed = state.former.values().any(|source| source.is_on(me) && server.is_dumped_by(source));
    if server.is_covered(state, me) || was_removed || !server.is_trusted() || admit(here, folder).is_err() {
        return None;
    }
    let name = server.free_name(state, me, all).into_bytes();
    let id = database_id(folder.id, &name);
    if state.source_ever(id).is_some() {
        // Another server had this name, and its backups must stay its own.
        return None;
    }
    Some(Source {
        priority: folder.priority,
        copies: folder.copies,
        targets: folder.targets.clone(),
        write_only: folder.write_only,
        reading: ReadOptions { from: Some(server.from()), ..ReadOptions::default() },
        ..Source::new(id, name, vec![me])
    })
}

/// The commands that add such a source. As after `source add`, only root drills it without being asked.
pub fn commands(source: &Source) -> Vec<Command> {
    let mut all = vec![Command::PutSource { source: source.clone() }];
    if rustix::process::geteuid().is_root() {
        all.push(Command::Drills { source: source.id, change: DrillsChange::Switch { on: true } });
    }
    all
}
