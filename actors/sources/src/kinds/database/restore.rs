//! Loads stored databases into a live server, and starts or drills a test instance.
//!
//! This module checks the request and opens the backup; [`super::live_load`] decides what may be changed in the server.
//! The destination is named by its source, which must be admitted on this node: a load uses that source's address and
//! password.

use std::path::Path;

use zoneward_model::records::Source;
use zoneward_zone::errors::{WorkloadError, ZoneError};

use super::live_load::into_source;
use super::load::{DatabasePart, LiveServer, LoadErrors, LoadReport};
use super::private_copy::TestInstance;
use super::stored::StoredDump;
use crate::kinds::shared::scratch::Scratch;
use crate::kinds::shared::tool::WaitLimits;
use crate::restore_request::{
    DrillRequest, LoadRequest, NEEDS_DATABASE, NO_DATABASE, NOT_STARTABLE, WorkloadRestore, WorkloadRestoreError,
    unloadable,
};
use crate::{Admitted, ReadingDevice};

/// Loads a whole server, one database or one table. `admit` admits the source of the destination.
pub(crate) fn restore_into(
    workload_restore: &WorkloadRestore<'_>,
    load: &LoadRequest<'_>,
    admit: impl FnOnce(ReadingDevice<'_>, &Source) -> Result<Admitted, ZoneError>,
) -> Result<LoadReport, WorkloadRestoreError> {
    let (server, new_name) = load.destination(workload_restore)?;
    let part = wanted_part(workload_restore.inside(), new_name, load.table)?;
    let zone = workload_restore.zone;
    let (checkpoint, source) = workload_restore.held()?;
    let Some(destination) = zone.state().source_on(zone.node(), server.as_bytes()) else {
        return Err(WorkloadRestoreError::NoServer(server.into()));
    };
    let destination = admit(ReadingDevice::of(zone), destination)?;
    let stored = StoredDump::open(zone, checkpoint, source, workload_restore.read.clone())?;
    let live = LiveServer {
        home: zone.home.dir(),
        source: &destination,
        is_own: destination.id == source.id,
        room: load.room,
    };
    into_source(&stored, part, live, &workload_restore.progress.stop).map_err(|e| match e {
        WorkloadError::Failed(_) => WorkloadRestoreError::Rejected(e.of(&destination.path)),
        e => e.of(&destination.path).into(),
    })
}

/// The one database that a load names, or `None` for the whole server. A name that was not given is empty.
fn wanted_part<'a>(
    database: &'a str,
    new_name: &'a str,
    table: Option<&'a str>,
) -> Result<Option<DatabasePart<'a>>, WorkloadRestoreError> {
    if !database.is_empty() {
        let new_name = if new_name.is_empty() { database } else { new_name };
        return Ok(Some(DatabasePart { database, new_name, table }));
    }
    if table.is_some() {
        return Err(unloadable(NEEDS_DATABASE));
    }
    if !new_name.is_empty() {
        return Err(unloadable(NO_DATABASE));
    }
    Ok(None)
}

pub(crate) fn start(workload_restore: &WorkloadRestore<'_>, dir: &Path) -> Result<TestInstance, WorkloadRestoreError> {
    start_with(workload_restore, |stored| {
        TestInstance::start(stored, dir, workload_restore.is_own(), &workload_restore.progress.stop)
    })
}

pub(crate) fn start_temporary(
    workload_restore: &WorkloadRestore<'_>,
    scratch: &Scratch,
) -> Result<TestInstance, WorkloadRestoreError> {
    start_with(workload_restore, |stored| {
        TestInstance::temporary(stored, scratch, LoadErrors::Skip, &workload_restore.progress.stop)
    })
}

fn start_with(
    workload_restore: &WorkloadRestore<'_>,
    start: impl FnOnce(&StoredDump) -> Result<TestInstance, WorkloadError>,
) -> Result<TestInstance, WorkloadRestoreError> {
    if !workload_restore.inside().is_empty() {
        return Err(NOT_STARTABLE);
    }
    let (checkpoint, source) = workload_restore.held()?;
    let stored = StoredDump::open(workload_restore.zone, checkpoint, source, workload_restore.read.clone())?;
    let copy = start(&stored).map_err(|e| e.of(&source.path))?;
    Ok(copy)
}

/// Returns the number of tables in the test instance.
pub(crate) fn drill(drill: &DrillRequest<'_>) -> Result<usize, ZoneError> {
    let stored = StoredDump::open(drill.zone, drill.checkpoint, drill.source, drill.read.clone())?;
    let task = drill.checkpoint.tasks.iter().find(|task| task.source == drill.source.id);
    // A dump may have two digits for each byte, and a history two bases.
    let len_min = task.map_or(0, |task| task.stats.bytes / 2);
    test_with_space(drill, &stored, len_min).map_err(|e| e.of(&drill.source.path))
}

/// Tests an instance in a temporary folder that has space for `len_min` bytes. The test ends early if that disk gets
/// too full.
fn test_with_space(drill: &DrillRequest<'_>, stored: &StoredDump, len_min: u64) -> Result<usize, WorkloadError> {
    let scratch = Scratch::new(drill.zone.node())?;
    scratch.check_space(len_min)?;
    let (tested, danger) = scratch.watched(&drill.timeouts.stop, |stop| -> Result<usize, WorkloadError> {
        let timeouts = WaitLimits { silence: drill.timeouts.silence, stop: stop.clone() };
        let drill = DrillRequest { read: drill.read.clone(), timeouts, ..*drill };
        let copy = TestInstance::temporary(stored, &scratch, LoadErrors::Fail, stop)?;
        let tables = copy.check_tables(stored)?;
        if let Some(own_test) = drill.own_test(copy.socket().as_ref(), None) {
            own_test?;
        }
        Ok(tables)
    });
    tested.map_err(|e| danger.unwrap_or(e))
}
