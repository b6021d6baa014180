//! Writes a stored image onto a device, describes a machine that boots it, or serves it. One disk of a stored machine
//! is restored this way too. [`super::onto`] decides whether a device may be overwritten.

use std::path::Path;

use zoneward_base::message::Text;
use zoneward_model::sources::workloads::Workload;
use zoneward_zone::errors::WorkloadError;

use super::{IMAGE, onto};
use crate::kinds::shared::image::RAW;
use crate::kinds::shared::image::about_disk::DiskAbout;
use crate::kinds::shared::image::about_machine::{Machine, MachineDrive};
use crate::kinds::shared::image::inside::InnerPath;
use crate::kinds::shared::image::started::StartedImages;
use crate::kinds::shared::image::stored::StoredImages;
use crate::restore_request::{LoadRequest, NO_IMAGE, NOT_STARTABLE, WorkloadRestore, WorkloadRestoreError, split};

/// The memory of a machine that is made of a disk.
const MEMORY_LEN: u64 = 2 << 30;

/// Whether a disk's image is to become a new machine. That is so if the destination is no path.
pub(crate) fn becomes_machine(workload_restore: &WorkloadRestore<'_>, load: &LoadRequest<'_>) -> bool {
    image_in(workload_restore) == Some(IMAGE) && !load.into.starts_with('/')
}

/// Writes one image onto a device, or into a file. Returns the warnings.
pub(crate) fn write_image(
    workload_restore: &WorkloadRestore<'_>,
    load: &LoadRequest<'_>,
) -> Result<Vec<Text>, WorkloadRestoreError> {
    let image = image_in(workload_restore).ok_or(NO_IMAGE)?;
    if !load.into.starts_with('/') || load.table.is_some() {
        return Err(NO_IMAGE);
    }
    let (stored, source) = workload_restore.images()?;
    let warnings = onto::restore(&stored, image, Path::new(load.into), load.overwrite, workload_restore.progress);
    Ok(warnings.map_err(|e| e.of(&source.path))?)
}

/// Serves one image over NBD. All writes stay in the folder `dir`.
pub(crate) fn start(workload_restore: &WorkloadRestore<'_>, dir: &Path) -> Result<StartedImages, WorkloadRestoreError> {
    let image = image_in(workload_restore).ok_or(NOT_STARTABLE)?;
    let (stored, source) = workload_restore.images()?;
    let copy =
        StartedImages::disk(stored, image, dir, &workload_restore.progress.stop).map_err(|e| e.of(&source.path))?;
    Ok(copy)
}

/// A plain machine that boots a stored disk. Every system has drivers for its SATA.
pub(crate) fn machine_around(stored: &StoredImages) -> Result<Machine, WorkloadError> {
    let DiskAbout { sector_size, layout, .. } = stored.about()?;
    let is_pc = cfg!(target_arch = "x86_64");
    let has_boot_partition = layout.table == "gpt" && layout.partitions.iter().any(|it| it.content == "vfat");
    let name = IMAGE.trim_end_matches(RAW).into();
    let bus = if is_pc { "sata" } else { "virtio" }.into();
    Ok(Machine {
        arch: std::env::consts::ARCH.into(),
        board: if is_pc { "q35" } else { "virt" }.into(),
        memory: MEMORY_LEN,
        cpus: 2,
        disks: vec![MachineDrive { name, bus, sector_size, ..MachineDrive::default() }],
        wants_uefi: has_boot_partition || !is_pc,
        ..Machine::default()
    })
}

/// The one image that a name means: that of a disk, or one of a machine's.
fn image_in<'a>(workload_restore: &WorkloadRestore<'a>) -> Option<&'a str> {
    if matches!(split(workload_restore.stored), Some((Workload::Disk, _, ""))) {
        return Some(IMAGE);
    }
    let path = InnerPath::parse(workload_restore.stored.as_bytes())?;
    if path.rest.is_empty() { Some(path.image) } else { None }
}
