//! Copies of sectors on targets: where they go, and how they are made and kept.

pub mod bucket_locks;
pub mod copy_sector;
pub(crate) mod first_target;
pub mod found_again;
pub(crate) mod hashing;
pub mod keyless;
pub mod listing;
pub mod new_copy;
pub(crate) mod relay;
pub(crate) mod removal;
pub mod target_capacity;

use zoneward_sectors::crypto::Secret32;
use zoneward_sectors::header::Header;
use zoneward_sectors::owner::OwnerKeys;

/// Random segments read of a copy that is not read whole. With its tables, some 20 MiB a week for each copy; the rest is
/// left to the reading of everything now and then.
pub const SAMPLES: u64 = zoneward_consensus::audits::SAMPLES;

/// The data key in a header, if the owner's key opens it.
pub(crate) fn unwrapped(owner: &OwnerKeys, header: &Header) -> Option<Secret32> {
    owner.unwrap(&header.core().owner_fingerprint, header.wrapped(), &header.core().label().0).ok()
}

/// Any number below `n`.
pub(crate) fn any_of(n: u64) -> u64 {
    let mut b = [0u8; 8];
    zoneward_sectors::crypto::fill_random(&mut b);
    u64::from_le_bytes(b) % n.max(1)
}
