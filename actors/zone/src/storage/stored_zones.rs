//! The first step of a recovery. A target may hold several zones, under opaque aliases. This file lists them with the
//! owner's sealed key files, so that the caller can try a passphrase or the 24 recovery words on each.
//!
//! Nothing on the target is trusted yet, so the number of zones and the size of each key file are limited.

use zoneward_sectors::ids::ZoneAlias;
use zoneward_sectors::keys::keyfile::OwnerKeyFile;
use zoneward_targets::{ObjectName, Op, Target, TargetError};

use crate::keys::sealed_key::KEY_LEN_MAX;

/// The most zones of one target whose keys are read: far above the limit of an account.
const ZONES_MAX: usize = 1000;

#[derive(Debug)]
pub struct ZoneOnTarget {
    pub alias: ZoneAlias,
    /// The owner's sealed key files as stored, possibly damaged, without duplicates.
    pub keys: Vec<Vec<u8>>,
}

impl ZoneOnTarget {
    /// The first key file that is not damaged.
    pub fn keyfile(&self) -> Option<OwnerKeyFile> {
        self.keys.iter().find_map(|bytes| OwnerKeyFile::from_bytes(bytes).ok())
    }
}

/// The zones on a target whose aliases start with `beginning`.
pub fn zones_on(target: &dyn Target, beginning: &str) -> Result<Vec<ZoneOnTarget>, TargetError> {
    let mut zones = target.list_zones()?;
    zones.retain(|z| z.to_string().starts_with(beginning));
    if zones.len() > ZONES_MAX {
        let what = format!("the zones on {}", target.describe());
        let len = zones.len() as u64;
        return Err(TargetError::TooLarge { op: Op::List, what, len, limit: ZONES_MAX as u64 });
    }
    let mut all = Vec::new();
    for alias in zones {
        let mut keys = Vec::new();
        let mut failed = None;
        for name in [ObjectName::OwnerKey, ObjectName::SecondOwnerKey] {
            match target.get_object(alias, name, KEY_LEN_MAX) {
                Ok(bytes) if keys.contains(&bytes) => {}
                Ok(bytes) => keys.push(bytes),
                // This zone's nodes wrote no such file. Another candidate may be theirs.
                Err(TargetError::NotFound { .. } | TargetError::TooLarge { .. } | TargetError::Foreign { .. }) => {}
                Err(e) => failed = failed.or(Some(e)),
            }
        }
        match failed {
            Some(e) if keys.is_empty() => return Err(e),
            _ => all.push(ZoneOnTarget { alias, keys }),
        }
    }
    Ok(all)
}
