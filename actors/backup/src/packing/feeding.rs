//! Tells whether a backup has found a new or changed file, for a source that expects some.
//!
//! The figures of a scan cannot: they count folders, whose time moves with each excluded file, and all of a full backup.

use zoneward_consensus::model::CheckpointKind;
use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::entry::{Entry, Kind, path_cmp};
use zoneward_sectors::ids::{CheckpointId, SourceId};
use zoneward_zone::Zone;
use zoneward_zone::catalogs::CatalogsError;
use zoneward_zone::errors::ZoneError;

pub(super) fn is_fed(zone: &Zone, checkpoint: CheckpointId, source: SourceId) -> Result<bool, ZoneError> {
    let state = zone.state();
    let is_expected = state.sources.get(&source).is_some_and(|source| source.expect_every_s.is_some());
    let task = state.checkpoints.get(&checkpoint).and_then(|c| c.tasks.iter().find(|task| task.source == source));
    let last = state.base_chain(source, CheckpointKind::Incremental);
    let Some(task) = task.filter(|task| is_expected && task.layers != last) else { return Ok(false) };
    let opener = zone.opener();
    let catalogs = zone.catalogs(&opener);
    Ok(has_news(catalogs.entries(&last)?, catalogs.entries(&task.layers)?).map_err(CatalogsError::from)?)
}

fn has_news(
    mut then: impl Iterator<Item = Result<Entry, CatalogError>>,
    now: impl Iterator<Item = Result<Entry, CatalogError>>,
) -> Result<bool, CatalogError> {
    let mut old = then.next().transpose()?;
    for entry in now {
        let entry = entry?;
        while old.as_ref().is_some_and(|old| path_cmp(&old.path, &entry.path).is_lt()) {
            old = then.next().transpose()?;
        }
        let is_same = |old: &Entry| {
            (&old.path, old.meta.size, old.meta.mtime) == (&entry.path, entry.meta.size, entry.meta.mtime)
        };
        if matches!(entry.meta.kind, Kind::File | Kind::HardLink) && !old.as_ref().is_some_and(is_same) {
            return Ok(true);
        }
    }
    Ok(false)
}
