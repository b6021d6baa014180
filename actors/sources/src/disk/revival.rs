//! Writes a stored image onto a device, or serves it. A machine's disks come back this way too.

use std::path::Path;

use zoneward_consensus::workloads::Workload;
use zoneward_zone::errors::WorkloadError;

use super::{Disk, IMAGE, onto};
use crate::revival::{Load, NO_IMAGE, NOT_STARTABLE, Restored, Revival, Reviver, Running, Unrevived, Warned, split};
use crate::shared::image::inside::InnerPath;
use crate::shared::image::started::Started;
use crate::shared::image::stored::StoredImages;

impl Reviver for Disk {
    fn restore_into(&self, revival: &Revival<'_>, load: &Load<'_>) -> Result<Warned<Restored>, Unrevived> {
        let image = image_in(revival).filter(|_| load.into.starts_with('/') && load.table.is_none()).ok_or(NO_IMAGE)?;
        let (checkpoint, source) = revival.held()?;
        let stored = StoredImages::open(revival.zone, checkpoint, source)?;
        let warnings = onto::restore(&stored, image, Path::new(load.into), load.overwrite, revival.progress);
        Ok((Restored::Disk, warnings.map_err(|e| e.of(&source.path))?))
    }

    fn start(&self, revival: &Revival<'_>, dir: &Path) -> Result<Warned<Running>, Unrevived> {
        let image = image_in(revival).ok_or(NOT_STARTABLE)?;
        Started::revive(revival, |stored| Started::disk(stored, image, dir, &revival.progress.stop))
    }
}

/// The one image that a name means: that of a disk, or one of a machine's.
fn image_in<'a>(revival: &Revival<'a>) -> Option<&'a str> {
    let whole = matches!(split(revival.stored), Some((Workload::Disk, _, ""))).then_some(IMAGE);
    whole.or_else(|| {
        InnerPath::parse(revival.stored.as_bytes()).filter(|path| path.rest.is_empty()).map(|path| path.image)
    })
}

impl Started {
    pub(crate) fn revive(
        revival: &Revival<'_>,
        start: impl FnOnce(StoredImages) -> Result<Self, WorkloadError>,
    ) -> Result<Warned<Running>, Unrevived> {
        let (checkpoint, source) = revival.held()?;
        let stored = StoredImages::open(revival.zone, checkpoint, source)?;
        let mut copy = Box::new(start(stored).map_err(|e| e.of(&source.path))?);
        let warnings = std::mem::take(&mut copy.warnings);
        Ok((Running::Images(copy), warnings))
    }
}
