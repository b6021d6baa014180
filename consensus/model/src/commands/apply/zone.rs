//! Creates the zone's own record and changes its settings. A zone begins at the previous feature level.

use std::collections::BTreeSet;

use zoneward_base::ids::Digest;

use super::{ApplyResult, Refusal, StateChange, StateRow, name_ok};
use crate::commands::Command;
use crate::records::ZoneRecord;

pub fn create(change: &mut StateChange<'_>, command: &Command) -> ApplyResult {
    let Command::CreateZone {
        zone,
        name,
        owner_fingerprint,
        owner_public,
        owner_sign_public,
        sector_min_log2,
        sector_max_log2,
        zstd_level,
        secret_epoch,
    } = command
    else {
        return Err(Refusal::Unknown("the command"));
    };
    if change.state.zone.is_some() {
        return Err(Refusal::ZoneExists);
    }
    name_ok(name)?;
    classes_ok(*sector_min_log2, *sector_max_log2)?;
    zstd_level_ok(*zstd_level)?;
    change.state.zone = Some(ZoneRecord {
        id: *zone,
        name: name.clone(),
        created_ms: change.now,
        owner_fingerprint: *owner_fingerprint,
        owner_public: owner_public.clone(),
        owner_sign_public: owner_sign_public.clone(),
        sector_min_log2: *sector_min_log2,
        sector_max_log2: *sector_max_log2,
        zstd_level: *zstd_level,
        // Earlier releases began at level 1. No replica applies their entry (`migrate::begins_old_log`).
        feature_level: crate::commands::BASE_LEVEL,
        awaits_upgrade: false,
        secret_epoch: *secret_epoch,
        secret_check: None,
        secret_stale: false,
        secret_next: None,
        owner_files: Vec::new(),
        owner_file_by: None,
        generation: 0,
        vouched: None,
        credit_ms: 0,
        owner_words: 0,
        last_word: None,
        former_nodes: Default::default(),
        parallel: false,
        separate: false,
        roster: None,
        cut_off: Vec::new(),
        mandates: Vec::new(),
        awaited: BTreeSet::new(),
        overtaken: BTreeSet::new(),
        departure: None,
        reunion: None,
        alarms: Vec::new(),
        erasures: Vec::new(),
        parts_due: Default::default(),
        given_up: 0,
        journals: Default::default(),
    });
    change.rows.insert(StateRow::Zone);
    Ok(())
}

pub fn set(
    change: &mut StateChange<'_>,
    name: Option<&str>,
    sector_min_log2: Option<u8>,
    zstd_level: Option<i32>,
) -> ApplyResult {
    let zone = change.state.zone.as_mut().ok_or(Refusal::NoZone)?;
    if let Some(name) = name {
        name_ok(name)?;
    }
    let sector_min_log2 = sector_min_log2.unwrap_or(zone.sector_min_log2);
    classes_ok(sector_min_log2, zone.sector_max_log2)?;
    if let Some(level) = zstd_level {
        zstd_level_ok(level)?;
    }
    if let Some(name) = name {
        zone.name = name.to_owned();
    }
    zone.sector_min_log2 = sector_min_log2;
    zone.zstd_level = zstd_level.unwrap_or(zone.zstd_level);
    change.rows.insert(StateRow::Zone);
    Ok(())
}

pub fn set_owner_key(change: &mut StateChange<'_>, fingerprint: Digest, public: &str) -> ApplyResult {
    let zone = change.state.zone.as_mut().ok_or(Refusal::NoZone)?;
    zone.owner_fingerprint = fingerprint;
    zone.owner_public = public.to_owned();
    change.rows.insert(StateRow::Zone);
    Ok(())
}

fn classes_ok(min: u8, max: u8) -> ApplyResult {
    if (12..=36).contains(&min) && min <= max && max <= 36 { Ok(()) } else { Err(Refusal::Range("the sector class")) }
}

fn zstd_level_ok(level: i32) -> ApplyResult {
    if (1..=19).contains(&level) { Ok(()) } else { Err(Refusal::Range("the compression level")) }
}
