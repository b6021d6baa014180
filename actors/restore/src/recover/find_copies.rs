//! A state is written before its last copies are made, and copies may have been lost or rebuilt since. So the list of
//! copies in a recovered state is out of date. This file corrects it from each target's listing.
//!
//! A recorded copy that is missing, or has another length, is marked as lost. A listed file is adopted only if the
//! owner's key opens it, and it holds a sealed sector that the state knows. A target that cannot be listed keeps its
//! records.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_backup::heads::offline_record::owners_dek;
use zoneward_model::records::{Copy, CopyState, RelayOrigin, State};
use zoneward_sectors::ids::{CopyId, SectorId, TargetId};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_sectors::keys::zone_keys::ZoneKeys;

use super::system::{RecoveryTargets, any_sector};

/// The file of each sector on a target, including the sectors that the state does not know.
pub(super) type SectorFiles = BTreeMap<SectorId, CopyId>;

/// Makes the state's list of copies agree with the opened targets. Returns the sectors of each one that was listed.
pub(super) fn adopt(
    state: &mut State,
    opened: &RecoveryTargets,
    owner: &OwnerKeys,
    keys: &ZoneKeys,
) -> BTreeMap<TargetId, SectorFiles> {
    let mut all_files = BTreeMap::<TargetId, SectorFiles>::new();
    return_keys(state, owner, keys);
    for (target, open) in opened {
        let Ok(listing) = zoneward_backup::copies::listing::of(state, &*open.target, open.alias) else { continue };
        let listed: BTreeMap<CopyId, u64> = listing.sectors.into_iter().collect();
        let is_stored_here = |copy: &Copy| copy.target == *target && copy.is_stored();
        for copy in state.copies.select_mut(is_stored_here) {
            if listed.get(&copy.id) != Some(&copy.stored_len) {
                copy.state = CopyState::Lost;
            }
        }
        let mut sectors_here: BTreeSet<SectorId> =
            state.copies.values().filter(|copy| is_stored_here(copy)).map(|copy| copy.sector).collect();
        let files = all_files.entry(*target).or_default();
        for (copy, stored_len) in listed {
            if let Some(record) = state.copies.get(&copy)
                && !record.is_open()
            {
                if !record.is_damaged_or_lost() {
                    files.insert(record.sector, copy);
                }
                continue;
            }
            let Some((header, dek, reader)) = any_sector(open, copy, owner, false) else { continue };
            let trailer = reader.trailer();
            files.insert(trailer.sector, copy);
            let Some(sector) = state.sectors.get(&trailer.sector) else { continue };
            if !sector.is_sealed() || sector.raw_id != Some(trailer.raw_id) {
                continue;
            }
            let core = header.core();
            let named = RelayOrigin { copy: core.copy, alias: core.alias };
            // The state may know these bytes: from the copy that was relayed, or from this one while it was open.
            let same_header = state.copies.of(trailer.sector).filter(|other| other.header_hash == header.hash());
            let stored_id = same_header
                .filter(|other| other.named() == named && other.stored_len == stored_len)
                .find_map(|other| other.stored_id);
            // The zone must keep no key to a write-only sector. But without a key it needs the stored id to check it.
            let is_keyless = sector.write_only && stored_id.is_some();
            // Only a relayed copy may have the header of another one, and only keyless copies are relayed.
            let is_relayed = named.copy != copy || named.alias != open.alias;
            if is_relayed && !is_keyless {
                continue;
            }
            let is_first_here = sectors_here.insert(trailer.sector);
            if !is_first_here {
                continue;
            }
            let sealed_dek = if is_keyless { String::new() } else { STANDARD.encode(keys.seal_dek(copy, &dek)) };
            let place = (*target, open.alias);
            let record = Copy {
                state: CopyState::Stored,
                sealed_dek,
                stored_len,
                stored_id,
                relayed: if is_relayed { Some(named) } else { None },
                opened_ms: trailer.created_ms,
                stored_ms: trailer.created_ms,
                ..Copy::new(copy, trailer.sector, place, (STANDARD.encode(header.used()), header.hash()))
            };
            state.copies.insert(copy, record);
        }
    }
    all_files
}

/// System data has no keys of write-only sectors, even while their copies still lack stored ids. Such copies get their
/// keys back from their headers, until they have been read.
fn return_keys(state: &mut State, owner: &OwnerKeys, keys: &ZoneKeys) {
    for copy in state.copies.select_mut(|copy| !copy.is_open() && copy.is_unverifiable()) {
        if let Some(dek) = owners_dek(owner, copy) {
            copy.sealed_dek = STANDARD.encode(keys.seal_dek(copy.id, &dek));
        }
    }
}
