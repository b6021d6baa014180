//! Creates a new machine from a stored one, and starts or drills a test instance.
//!
//! A restore never replaces a machine, so `--overwrite` is refused here. A test instance writes only to its own folder.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use zoneward_model::sources::workloads::Workload;
use zoneward_zone::errors::{WorkloadError, ZoneError};

use super::boot::{self, Reboot, check_booted};
use super::new_machine::RestoredMachine;
use crate::kinds::shared::image::about_machine::Machine;
use crate::kinds::shared::image::started::StartedImages;
use crate::kinds::shared::image::stored::StoredImages;
use crate::kinds::shared::scratch::Scratch;
use crate::restore_request::{DrillRequest, LoadRequest, NO_IMAGE, WorkloadRestore, WorkloadRestoreError, split};

const RETRY: Duration = Duration::from_millis(500);

/// Runs a whole machine. All writes stay in the folder `dir`.
pub(crate) fn start(workload_restore: &WorkloadRestore<'_>, dir: &Path) -> Result<StartedImages, WorkloadRestoreError> {
    let (stored, source) = workload_restore.images()?;
    let copy =
        boot::start(stored, dir, Reboot::Allowed, &workload_restore.progress.stop).map_err(|e| e.of(&source.path))?;
    Ok(copy)
}

/// Returns the number of the machine's disks.
pub(crate) fn drill(drill: &DrillRequest<'_>) -> Result<usize, ZoneError> {
    let stored = StoredImages::open(drill.zone, drill.checkpoint, drill.source)?;
    boot_and_test(drill, stored).map_err(|e| e.of(&drill.source.path))
}

/// Defines the machine that `load` names. `describe` supplies its description.
pub(crate) fn new_machine(
    workload_restore: &WorkloadRestore<'_>,
    load: &LoadRequest<'_>,
    describe: fn(&StoredImages) -> Result<Machine, WorkloadError>,
) -> Result<RestoredMachine, WorkloadRestoreError> {
    let Some((Workload::Vm, destination, "")) = split(load.into) else { return Err(NO_IMAGE) };
    if load.overwrite || load.table.is_some() {
        return Err(NO_IMAGE);
    }
    let name = destination.rsplit('/').next().ok_or(NO_IMAGE)?;
    let (stored, source) = workload_restore.images()?;
    let machine = describe(&stored).map_err(|e| e.of(&source.path))?;
    let revived =
        RestoredMachine::start((stored, machine), source, name, load.as_stored, &workload_restore.progress.stop);
    Ok(revived.map_err(|e| e.of(&source.path))?)
}

/// Nothing signals that a guest has booted, so the test is repeated until the source's time limit.
fn boot_and_test(drill: &DrillRequest<'_>, stored: StoredImages) -> Result<usize, WorkloadError> {
    let timeouts = &drill.timeouts;
    let scratch = Scratch::new(drill.zone.node())?;
    let mut copy = boot::start(stored, &scratch.folder(), Reboot::Ends, &timeouts.stop)?;
    let since = Instant::now();
    loop {
        let tested =
            drill.own_test(&copy.socket, copy.console.as_deref()).unwrap_or_else(|| check_booted(&copy, timeouts));
        if let Some(failed_read) = copy.stored.take_failure() {
            return Err(failed_read.into());
        }
        match tested {
            _ if timeouts.stop.load(Ordering::Relaxed) => return Err(WorkloadError::Stopped),
            Err(_) if !copy.runs()? => {
                return Err(WorkloadError::Failed(t!(
                    "the virtual machine found nothing to boot, rebooted, or powered off"
                )));
            }
            Err(WorkloadError::Failed(_)) if since.elapsed() < timeouts.silence => std::thread::sleep(RETRY),
            tested => return tested.map(|()| copy.overlays.len()),
        }
    }
}
