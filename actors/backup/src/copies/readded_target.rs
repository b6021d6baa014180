//! A target that was removed from the zone and added again still has its files, but the state has forgotten those
//! copies and their keys. This module registers them again, so that they need not be uploaded again.
//!
//! Each file's header still has its key, wrapped for the owner. A file counts only if a node of the zone signed that
//! header, and its trailer names a sector that the state still has. A single command records it as stored, because a
//! copy that a crash left open would be deleted.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_model::commands::Command;
use zoneward_model::planning::offline_backup::import::OfflineImportBatch;
use zoneward_model::records::Copy;
use zoneward_sectors::format::sector_reader::{ExpectedSector, SectorIn, SectorReadError, SectorReader, read_header};
use zoneward_sectors::ids::{CopyId, TargetId};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_targets::Target;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::storage::copy_reader::{CopyInput, to_io};

use crate::copies::unwrapped;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct RediscoveredCopies {
    /// Copies that were registered again.
    pub taken: u64,
    /// Files that may be such copies, and cannot be opened.
    pub unopened: u64,
}

/// The files of a target that the state does not know.
pub fn unknown_on(zone: &Zone, id: TargetId) -> Result<Vec<CopyId>, ZoneError> {
    let Some(target) = zone.target(id) else { return Ok(Vec::new()) };
    let listed = target.list(zone.keys().alias(id))?.sectors.into_iter().map(|(copy, _)| copy);
    Ok(listed.filter(|copy| !zone.state().copies.contains_key(copy)).collect())
}

/// Records each unknown file of a target that is a copy of a sector which the target lacks. It is idempotent.
pub fn take(zone: &mut Zone, id: TargetId, owner: &OwnerKeys) -> Result<RediscoveredCopies, ZoneError> {
    let mut done = RediscoveredCopies::default();
    let Some(target) = zone.target(id).cloned() else { return Ok(done) };
    for copy in unknown_on(zone, id)? {
        match open(zone, &*target, copy, owner) {
            Ok(Some(found)) => {
                zone.propose(Command::Adopt {
                    parcel: Box::new(OfflineImportBatch { found: vec![found], ..OfflineImportBatch::default() }),
                })?;
                if zone.state().copies.contains_key(&copy) {
                    done.taken += 1;
                }
            }
            Ok(None) => {}
            Err(e) if e.is_damage() => done.unopened += 1,
            Err(e) => return Err(e.into()),
        }
    }
    Ok(done)
}

/// Verifies a file, and makes the record of its copy. `None` if the zone has no use for the file.
fn open(zone: &Zone, target: &dyn Target, copy: CopyId, owner: &OwnerKeys) -> Result<Option<Copy>, SectorReadError> {
    let alias = zone.keys().alias(target.id());
    let input: Arc<dyn SectorIn> = Arc::new(CopyInput::new(target.reader(alias, copy).map_err(to_io)?));
    let header = read_header(&*input)?;
    let dek = unwrapped(owner, &header).ok_or(SectorReadError::Key)?;
    let reader = SectorReader::open(input, &header, owner.public().sign_public(), &dek, &ExpectedSector::default())?;
    let trailer = reader.trailer();
    let Some(sector) = zone.state().sectors.get(&trailer.sector) else { return Ok(None) };
    let has_same_content = sector.raw_id == Some(trailer.raw_id);
    if !sector.is_sealed() || sector.system || !has_same_content {
        return Ok(None);
    }
    if (header.core().copy, header.core().alias) != (copy, alias) {
        return Err(SectorReadError::Other("its header belongs to a different copy"));
    }
    let new = Copy::new(copy, trailer.sector, (target.id(), alias), (STANDARD.encode(header.used()), header.hash()));
    let sealed_dek = STANDARD.encode(zone.keys().seal_dek(copy, &dek));
    Ok(Some(Copy { sealed_dek, stored_len: reader.layout().file_len(), ..new }))
}
