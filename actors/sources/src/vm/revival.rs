//! Makes a new machine of a stored one, and starts or drills a private copy.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use zoneward_consensus::workloads::Workload;
use zoneward_zone::errors::{WorkloadError, ZoneError};

use super::Vm;
use super::boot::{Reboot, check_booted};
use super::machine::Machine;
use super::new_machine::Revived;
use crate::disk::Disk;
use crate::revival::{Drill, Load, NO_IMAGE, Restored, Revival, Reviver, Running, Unrevived, Warned, split};
use crate::shared::image::started::Started;
use crate::shared::image::stored::StoredImages;
use crate::shared::scratch::Scratch;

/// The pause between two tests of a guest that boots.
const RETRY: Duration = Duration::from_millis(500);

impl Reviver for Vm {
    fn restore_into(&self, revival: &Revival<'_>, load: &Load<'_>) -> Result<Warned<Restored>, Unrevived> {
        if !revival.inside().is_empty() {
            return Disk.restore_into(revival, load);
        }
        new_machine(revival, load, Machine::stored)
    }

    fn start(&self, revival: &Revival<'_>, dir: &Path) -> Result<Warned<Running>, Unrevived> {
        if !revival.inside().is_empty() {
            return Disk.start(revival, dir);
        }
        Started::revive(revival, |stored| Started::machine(stored, dir, Reboot::Allowed, &revival.progress.stop))
    }

    fn drill(&self, drill: &Drill<'_>) -> Result<usize, ZoneError> {
        let stored = StoredImages::open(drill.zone, drill.checkpoint, drill.source)?;
        boot_and_test(drill, stored).map_err(|e| e.of(&drill.source.path))
    }
}

/// Defines the machine that `load` names. `describe` tells what it is made of.
pub(crate) fn new_machine(
    revival: &Revival<'_>,
    load: &Load<'_>,
    describe: fn(&StoredImages) -> Result<Machine, WorkloadError>,
) -> Result<Warned<Restored>, Unrevived> {
    let new = match split(load.into) {
        Some((Workload::Vm, new, "")) if !load.overwrite && load.table.is_none() => new.rsplit('/').next(),
        _ => None,
    };
    let new = new.ok_or(NO_IMAGE)?;
    let (checkpoint, source) = revival.held()?;
    let stored = StoredImages::open(revival.zone, checkpoint, source)?;
    let machine = describe(&stored)
        .and_then(|machine| Revived::start((stored, machine), source, new, load.as_stored, &revival.progress.stop));
    let mut machine = Box::new(machine.map_err(|e| e.of(&source.path))?);
    let warnings = std::mem::take(&mut machine.warnings);
    Ok((Restored::Machine(machine), warnings))
}

/// Nothing says when a guest has booted, so the test is repeated until the source's time limit.
fn boot_and_test(drill: &Drill<'_>, stored: StoredImages) -> Result<usize, WorkloadError> {
    let patience = &drill.patience;
    let scratch = Scratch::new(drill.zone.node())?;
    let mut copy = Started::machine(stored, &scratch.folder(), Reboot::Ends, &patience.stop)?;
    let since = Instant::now();
    loop {
        let tested =
            drill.own_test(&copy.socket, copy.console.as_deref()).unwrap_or_else(|| check_booted(&copy, patience));
        copy.stored.take_failure().map_or(Ok(()), Err)?;
        match tested {
            _ if patience.stop.load(Ordering::Relaxed) => return Err(WorkloadError::Stopped),
            Err(_) if !copy.runs()? => {
                return Err(WorkloadError::Failed(
                    "the machine found nothing to boot, restarted, or switched itself off".into(),
                ));
            }
            Err(WorkloadError::Failed(_)) if since.elapsed() < patience.silence => std::thread::sleep(RETRY),
            tested => return tested.map(|()| copy.overlays.len()),
        }
    }
}
