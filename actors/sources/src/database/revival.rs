//! Loads stored databases into a live server, and starts or drills a private copy.

use std::path::Path;

use zoneward_zone::errors::{WorkloadError, ZoneError};

use super::DatabaseServer;
use super::load::{Errors, Live, Part, into_source};
use super::private_copy::PrivateCopy;
use super::stored::Stored;
use crate::revival::{
    Drill, Load, NEEDS_DATABASE, NO_DATABASE, NOT_STARTABLE, Restored, Revival, Reviver, Running, Unrevived, Warned,
    unloadable,
};
use crate::shared::scratch::Scratch;
use crate::shared::tool::Patience;
use crate::{Here, admit};

impl Reviver for DatabaseServer {
    fn restore_into(&self, revival: &Revival<'_>, load: &Load<'_>) -> Result<Warned<Restored>, Unrevived> {
        let (server, new_name) = load.destination(revival)?;
        let database = revival.inside();
        if database.is_empty() && (load.table.is_some() || !new_name.is_empty()) {
            return Err(unloadable(if load.table.is_some() { NEEDS_DATABASE } else { NO_DATABASE }));
        }
        let zone = revival.zone;
        let (checkpoint, source) = revival.held()?;
        let to = zone.state().source_on(zone.node(), server.as_bytes());
        let to = &admit(Here::of(zone), to.ok_or_else(|| Unrevived::NoServer(server.into()))?)?;
        let new_name = if new_name.is_empty() { database } else { new_name };
        let part = (!database.is_empty()).then_some(Part { database, new_name, table: load.table });
        let stored = Stored::open(zone, checkpoint, source, revival.read.clone())?;
        let live = Live { home: zone.home.dir(), source: to, is_own: to.id == source.id, room: load.room };
        let mut loaded = into_source(&stored, part, live, &revival.progress.stop).map_err(|e| match e {
            WorkloadError::Failed(_) => Unrevived::Rejected(e.of(&to.path)),
            e => e.of(&to.path).into(),
        })?;
        let warnings = std::mem::take(&mut loaded.warnings);
        Ok((Restored::Databases(loaded), warnings))
    }

    fn start(&self, revival: &Revival<'_>, dir: &Path) -> Result<Warned<Running>, Unrevived> {
        start_with(revival, |stored| PrivateCopy::start(stored, dir, revival.is_own(), &revival.progress.stop))
    }

    fn start_temporary(&self, revival: &Revival<'_>, scratch: &Scratch) -> Result<Warned<Running>, Unrevived> {
        start_with(revival, |stored| PrivateCopy::temporary(stored, scratch, Errors::Skip, &revival.progress.stop))
    }

    fn drill(&self, drill: &Drill<'_>) -> Result<usize, ZoneError> {
        let stored = Stored::open(drill.zone, drill.checkpoint, drill.source, drill.read.clone())?;
        let task = drill.checkpoint.tasks.iter().find(|task| task.source == drill.source.id);
        // A dump may have two digits for each byte, and a history two bases.
        let len_min = task.map_or(0, |task| task.stats.bytes / 2);
        test_with_room(drill, &stored, len_min).map_err(|e| e.of(&drill.source.path))
    }
}

fn start_with(
    revival: &Revival<'_>,
    start: impl FnOnce(&Stored) -> Result<PrivateCopy, WorkloadError>,
) -> Result<Warned<Running>, Unrevived> {
    if !revival.inside().is_empty() {
        return Err(NOT_STARTABLE);
    }
    let (checkpoint, source) = revival.held()?;
    let stored = Stored::open(revival.zone, checkpoint, source, revival.read.clone())?;
    let mut copy = Box::new(start(&stored).map_err(|e| e.of(&source.path))?);
    let warnings = std::mem::take(&mut copy.warnings);
    Ok((Running::Server(copy), warnings))
}

fn test_with_room(drill: &Drill<'_>, stored: &Stored, len_min: u64) -> Result<usize, WorkloadError> {
    let scratch = Scratch::new(drill.zone.node())?;
    scratch.check_room(len_min)?;
    let (tested, seen) = scratch.watched(&drill.patience.stop, |stop| -> Result<usize, WorkloadError> {
        let patience = Patience { silence: drill.patience.silence, stop: stop.clone() };
        let drill = Drill { read: drill.read.clone(), patience, ..*drill };
        let copy = PrivateCopy::temporary(stored, &scratch, Errors::Fail, stop)?;
        let tables = copy.check_tables(stored)?;
        drill.own_test(copy.socket().as_ref(), None).unwrap_or(Ok(())).map(|()| tables)
    });
    tested.map_err(|e| seen.unwrap_or(e))
}
