//! Some sources should get new files regularly, such as a folder that another program writes its dumps to. If that
//! program stops, backups still succeed. So each backup records whether it has found a new or changed file.
//!
//! The figures of a scan cannot tell: they count folders, whose time moves with each excluded file, and all files of a
//! full backup. So the new catalog is compared with the last one.

use zoneward_model::records::CheckpointKind;
use zoneward_sectors::catalog::CatalogError;
use zoneward_sectors::ids::{CheckpointId, SourceId};
use zoneward_sectors::tree::entry::{Entry, EntryKind, path_cmp};
use zoneward_zone::Zone;
use zoneward_zone::catalogs::CatalogsError;
use zoneward_zone::errors::ZoneError;

/// Whether a source expects new files, and this checkpoint has one.
pub(super) fn is_fed(zone: &Zone, checkpoint: CheckpointId, source: SourceId) -> Result<bool, ZoneError> {
    let state = zone.state();
    let is_expected = state.sources.get(&source).is_some_and(|source| source.expect_every_s.is_some());
    let task = state.checkpoints.get(&checkpoint).and_then(|c| c.tasks.iter().find(|task| task.source == source));
    let last = state.base_chain(source, CheckpointKind::Incremental);
    let Some(task) = task else { return Ok(false) };
    if !is_expected || task.layers == last {
        return Ok(false);
    }
    let opener = zone.opener();
    let catalogs = zone.catalogs(&opener);
    Ok(has_news(catalogs.entries(&last)?, catalogs.entries(&task.layers)?).map_err(CatalogsError::from)?)
}

/// Whether `now` has a file that `then` lacks, or has with another size or time. Both are in path order.
fn has_news(
    mut then: impl Iterator<Item = Result<Entry, CatalogError>>,
    now: impl Iterator<Item = Result<Entry, CatalogError>>,
) -> Result<bool, CatalogError> {
    let mut old = then.next().transpose()?;
    for entry in now {
        let entry = entry?;
        while let Some(passed) = &old
            && path_cmp(&passed.path, &entry.path).is_lt()
        {
            old = then.next().transpose()?;
        }
        let is_file = matches!(entry.meta.kind, EntryKind::File | EntryKind::HardLink);
        let is_unchanged = match &old {
            Some(old) => {
                old.path == entry.path && old.meta.size == entry.meta.size && old.meta.mtime == entry.meta.mtime
            }
            None => false,
        };
        if is_file && !is_unchanged {
            return Ok(true);
        }
    }
    Ok(false)
}
