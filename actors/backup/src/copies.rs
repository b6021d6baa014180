//! Makes, checks and deletes the copies of sectors on targets.
//!
//! A sector is packed once, straight onto one target (`first_target`, `new_copy`). Further copies are made from a
//! stored one: encrypted under a new key (`copy_sector`), or byte for byte if the zone has no key (`relay`). The state
//! records a copy before its first byte is sent, and counts it as stored only after the target has sealed it.

pub mod bucket_locks;
pub mod copy_sector;
pub(crate) mod first_target;
pub(crate) mod hashing;
pub mod keyless;
pub mod listing;
pub mod new_copy;
pub mod readded_target;
pub(crate) mod relay;
pub(crate) mod removal;
pub mod target_capacity;

use zoneward_sectors::crypto::Secret32;
use zoneward_sectors::format::header::Header;
use zoneward_sectors::keys::owner::OwnerKeys;

/// How many random segments an audit reads of a copy that it does not read in full. With the copy's tables, that is
/// some 20 MiB a week. The occasional full read covers the rest.
pub const SAMPLES: u64 = zoneward_model::health::audits::SAMPLES;

/// The data key in a header, if the owner's key opens it.
pub(crate) fn unwrapped(owner: &OwnerKeys, header: &Header) -> Option<Secret32> {
    owner.unwrap(&header.core().owner_fingerprint, header.wrapped(), &header.core().label().0).ok()
}

/// A random number below `n`.
pub(crate) fn any_of(n: u64) -> u64 {
    let mut bytes = [0u8; 8];
    zoneward_sectors::crypto::fill_random(&mut bytes);
    u64::from_le_bytes(bytes) % n.max(1)
}
