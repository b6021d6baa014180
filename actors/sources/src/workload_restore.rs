//! Restores the backup of a workload to a running state. As files, a dump or a disk image is of little use: it must be
//! loaded into a server, written onto a device, or started.
//!
//! This module hands each request to the kind that can do it, and refuses all others. A load (`restore --into`) creates
//! something new, and replaces live data only as [`LoadRequest::overwrite`] and [`DroppableDatabases`] allow. A start
//! and a drill run a test instance. A backup can hold programs, so a drill that no local user requested needs this
//! node's consent.

use std::mem::take;
use std::path::Path;

use zoneward_model::sources::consistency::ReadOptions;
use zoneward_model::sources::workloads::Workload;
use zoneward_sectors::restore::RestoreReport;
use zoneward_zone::errors::{WorkloadError, ZoneError};

use crate::consent::allowed;
use crate::kinds::database::load::LoadReport;
use crate::kinds::database::private_copy::TestInstance;
use crate::kinds::shared::image::started::StartedImages;
use crate::kinds::shared::image::stored::StoredImages;
use crate::kinds::shared::scratch::Scratch;
use crate::kinds::vm::new_machine::RestoredMachine;
use crate::kinds::{database, disk, docker, vm};
pub use crate::restore_request::{
    DrillRequest, DroppableDatabases, LoadRequest, ONLY_DISKS, StoredFiles, WithWarnings, WorkloadRestore,
    WorkloadRestoreError, split,
};
use crate::restore_request::{NOT_STARTABLE, OTHER_KIND, unloadable};
use crate::{ReadingDevice, admit, require_allowed, source_path};

/// Who chose the source of a drill. A backup can hold programs, so no other node may decide that this one loads it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrillChooser {
    /// A user who typed its name on this node.
    Person,
    /// The zone's state, which any node can change. The source must be allowed here.
    Zone,
}

/// A running test instance.
pub enum RunningCopy {
    Server(Box<TestInstance>),
    Images(Box<StartedImages>),
}

/// The result of `restore --into`.
pub enum RestoredWorkload {
    Disk,
    /// Its disks are still to be filled.
    Machine(Box<RestoredMachine>),
    Databases(LoadReport),
    Volumes(Vec<(String, RestoreReport)>),
}

impl WorkloadRestore<'_> {
    /// Loads databases into a live server or volumes into Docker, makes a new machine, or writes an image onto a disk.
    pub fn restore_into(&self, load: &LoadRequest<'_>) -> Result<WithWarnings<RestoredWorkload>, WorkloadRestoreError> {
        match self.workload() {
            Some(Workload::Database(_)) => {
                let mut loaded = database::restore::restore_into(self, load, admit)?;
                let warnings = take(&mut loaded.warnings);
                Ok((RestoredWorkload::Databases(loaded), warnings))
            }
            Some(Workload::Docker) => {
                let (volumes, warnings) = docker::restore::restore_into(self, load)?;
                Ok((RestoredWorkload::Volumes(volumes), warnings))
            }
            Some(Workload::Vm) if self.inside().is_empty() => {
                vm::restore::new_machine(self, load, StoredImages::machine).map(restored_machine)
            }
            // One image of a machine is restored like that of a disk.
            Some(Workload::Disk | Workload::Vm) if disk::restore::becomes_machine(self, load) => {
                vm::restore::new_machine(self, load, disk::restore::machine_around).map(restored_machine)
            }
            Some(Workload::Disk | Workload::Vm) => {
                let warnings = disk::restore::write_image(self, load)?;
                Ok((RestoredWorkload::Disk, warnings))
            }
            Some(Workload::Stream | Workload::Remote(_)) | None => {
                load.refuse_overwrite()?;
                Err(unloadable(OTHER_KIND))
            }
        }
    }

    /// Starts a test instance in a new folder.
    pub fn start(&self, dir: &Path) -> Result<WithWarnings<RunningCopy>, WorkloadRestoreError> {
        match self.workload() {
            Some(Workload::Database(_)) => database::restore::start(self, dir).map(running_server),
            Some(Workload::Vm) if self.inside().is_empty() => vm::restore::start(self, dir).map(running_images),
            Some(Workload::Disk | Workload::Vm) => disk::restore::start(self, dir).map(running_images),
            Some(Workload::Docker | Workload::Stream | Workload::Remote(_)) | None => Err(NOT_STARTABLE),
        }
    }

    /// Like [`Self::start`], for a throwaway database server. It runs in a temporary folder, as a separate user.
    pub fn start_temporary(&self, scratch: &Scratch) -> Result<WithWarnings<RunningCopy>, WorkloadRestoreError> {
        match self.workload() {
            Some(Workload::Database(_)) => database::restore::start_temporary(self, scratch).map(running_server),
            _ => Err(NOT_STARTABLE),
        }
    }
}

fn restored_machine(mut machine: RestoredMachine) -> WithWarnings<RestoredWorkload> {
    let warnings = take(&mut machine.warnings);
    (RestoredWorkload::Machine(Box::new(machine)), warnings)
}

fn running_server(mut copy: TestInstance) -> WithWarnings<RunningCopy> {
    let warnings = take(&mut copy.warnings);
    (RunningCopy::Server(Box::new(copy)), warnings)
}

fn running_images(mut copy: StartedImages) -> WithWarnings<RunningCopy> {
    let warnings = take(&mut copy.warnings);
    (RunningCopy::Images(Box::new(copy)), warnings)
}

impl DrillRequest<'_> {
    /// Starts a test instance, tests it, and removes it. Returns the number of its tables or disks.
    pub fn run(&self, chooser: DrillChooser) -> Result<usize, ZoneError> {
        let Self { zone, source, .. } = *self;
        if chooser == DrillChooser::Zone {
            require_allowed(ReadingDevice::of(zone), source, allowed::WorkloadUse::Drill)?;
        }
        let own_test = ReadOptions { drill: source.reading.drill.clone(), ..ReadOptions::default() };
        if let Some(what) = allowed::first_not_allowed(zone.home.dir(), source.id, &own_test)? {
            return Err(ZoneError::NotAllowed { path: source_path(source), what });
        }
        match source.workload() {
            Some(Workload::Database(_)) => database::restore::drill(self),
            Some(Workload::Vm) => vm::restore::drill(self),
            _ => Err(WorkloadError::Unfit(t!("it is not a database server")).of(&source.path)),
        }
    }
}
