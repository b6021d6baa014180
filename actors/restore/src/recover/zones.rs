//! Finds out whose zone is stored under an alias, if its current key files do not tell.

use std::sync::Arc;

use zoneward_sectors::format::sector_reader::read_header;
use zoneward_sectors::ids::{CopyId, ZoneAlias};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_targets::{ObjectName, Target, TargetError};
use zoneward_zone::keys::sealed_key::KEY_LEN_MAX;
use zoneward_zone::storage::copy_reader::CopyInput;

/// The most headers that are read to learn a zone's owner. The first one is enough, unless it is damaged.
const HEADERS_MAX: usize = 8;

/// The replaced key files that the target still keeps, the newest first.
pub fn replaced_keys(target: &dyn Target, alias: ZoneAlias) -> Result<Vec<Vec<u8>>, TargetError> {
    let mut keys = Vec::new();
    for name in [ObjectName::OwnerKey, ObjectName::SecondOwnerKey] {
        for bytes in target.versioning().replaced_objects(alias, name, KEY_LEN_MAX)? {
            if !keys.contains(&bytes) {
                keys.push(bytes);
            }
        }
    }
    Ok(keys)
}

/// Whether a zone is this owner's: a node that the owner certified has signed the header of one of its first sectors.
pub fn is_owners(target: &Arc<dyn Target>, alias: ZoneAlias, owner: &OwnerKeys) -> Result<bool, TargetError> {
    let is_signed = |copy: CopyId| {
        let Ok(reader) = target.reader(alias, copy) else { return false };
        let input = CopyInput::new(reader);
        let Ok(header) = read_header(&input) else { return false };
        header.verify(owner.public().sign_public()).is_ok()
    };
    Ok(target.list(alias)?.sectors.iter().take(HEADERS_MAX).any(|(copy, _)| is_signed(*copy)))
}
