//! Corrects a recovered state's list of copies by what the targets hold.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_backup::heads::record::owners_dek;
use zoneward_consensus::model::{Copy, CopyState, Relayed, State};
use zoneward_sectors::ids::{CopyId, SectorId};
use zoneward_sectors::owner::OwnerKeys;
use zoneward_sectors::zonekeys::ZoneKeys;

use super::system::{Opened, any_sector};

/// Makes the state's list of copies that of the targets. The state was written before the last copies were made, and copies
/// may have been made anew since: what a target holds of a known sector counts, and what it does not hold does not.
pub(super) fn adopt(state: &mut State, opened: &Opened, owner: &OwnerKeys, keys: &ZoneKeys) {
    return_keys(state, owner, keys);
    for (target, o) in opened {
        let Ok(listing) = zoneward_backup::copies::listing::of(state, &*o.target, o.alias) else { continue };
        let listed: BTreeMap<CopyId, u64> = listing.sectors.into_iter().collect();
        for c in state.copies.select_mut(|c| c.target == *target && c.is_stored()) {
            if listed.get(&c.id) != Some(&c.stored_len) {
                c.state = CopyState::Lost;
            }
        }
        let here = |c: &&Copy| c.target == *target && c.is_stored();
        let mut held: BTreeSet<SectorId> = state.copies.values().filter(here).map(|c| c.sector).collect();
        for (copy, stored_len) in listed {
            if state.copies.get(&copy).is_some_and(|c| !c.is_open()) {
                continue;
            }
            let Some((header, dek, reader)) = any_sector(o, copy, owner, false) else { continue };
            let it = reader.trailer();
            let known = state.sectors.get(&it.sector).filter(|s| s.is_sealed() && s.raw_id == Some(it.raw_id));
            let Some(write_only) = known.map(|s| s.write_only) else { continue };
            let core = header.core();
            let named = Relayed { copy: core.copy, alias: core.alias };
            // A header of another copy is right only on what repeats that copy's bytes, and the state knows that copy.
            // The state may also have this very copy, as one that is begun.
            let alike = state.copies.of(it.sector).filter(|c| c.header_hash == header.hash());
            let relayed = Some(named).filter(|n| (n.copy, n.alias) != (copy, o.alias));
            let stored_id =
                alike.filter(|c| c.named() == named && c.stored_len == stored_len).find_map(|c| c.stored_id);
            if relayed.is_some() && !(write_only && stored_id.is_some()) {
                continue;
            }
            if !held.insert(it.sector) {
                continue;
            }
            // The zone is to have no key to what only the owner may read. But without a key it must know the bytes.
            let keyless = write_only && stored_id.is_some();
            let sealed_dek = if keyless { String::new() } else { STANDARD.encode(keys.seal_dek(copy, &dek)) };
            let record = Copy {
                state: CopyState::Stored,
                sealed_dek,
                stored_len,
                stored_id,
                relayed,
                opened_ms: it.created_ms,
                stored_ms: it.created_ms,
                ..Copy::new(copy, it.sector, (*target, o.alias), (STANDARD.encode(header.used()), header.hash()))
            };
            state.copies.insert(copy, record);
        }
    }
}

/// System data has no keys of write-only sectors, also while their copies still lack stored ids. Such copies get their keys
/// back from their headers, until they have been read.
fn return_keys(state: &mut State, owner: &OwnerKeys, keys: &ZoneKeys) {
    for c in state.copies.select_mut(|c| !c.is_open() && c.is_unverifiable()) {
        if let Some(dek) = owners_dek(owner, c) {
            c.sealed_dek = STANDARD.encode(keys.seal_dek(c.id, &dek));
        }
    }
}
