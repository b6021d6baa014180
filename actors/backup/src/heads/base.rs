//! Most system sectors hold only a delta from a full one, their *base*. If the base is lost, no such
//! head can be recovered.
//!
//! Hundreds of heads may depend on one base, and a zone without a daemon audits nothing. So the base is probed before
//! each delta is written, and on each target before a head depends on it. If the first probe fails, the full state is
//! written instead.

use std::io::ErrorKind;

use serde::{Deserialize, Serialize};
use zoneward_model::commands::Command;
use zoneward_model::planning::plan::stored_len;
use zoneward_model::records::system_data::NextDifference;
use zoneward_model::records::{Copy, CopyState, RawSector, State};
use zoneward_sectors::format::sector_reader::SectorReadError;
use zoneward_sectors::ids::{Digest, SectorId, TargetId};
use zoneward_sectors::pack::IndexJson;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::failure_log;

use super::headchain::HeadCopy;

#[derive(Serialize, Deserialize)]
pub struct SystemIndex {
    #[serde(flatten)]
    pub common: IndexJson,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base: Option<IndexBase>,
}

/// How the reader of a delta finds its base.
#[derive(Serialize, Deserialize)]
pub struct IndexBase {
    pub sector: SectorId,
    pub raw_id: Digest,
    /// The copies that existed when the delta was written. Later ones are found by their length.
    pub copies: Vec<HeadCopy>,
    pub stored_len: u64,
}

impl IndexBase {
    pub(super) fn of(state: &State, base: &RawSector) -> Self {
        let named = |c: &Copy| HeadCopy { target: c.target, copy: c.id, header_hash: c.header_hash };
        Self {
            sector: base.id,
            raw_id: base.raw_id.unwrap_or_default(),
            copies: state.copies.of(base.id).filter(|c| c.is_stored()).map(named).collect(),
            stored_len: stored_len(state, base.id),
        }
    }
}

/// The delta that is due in `state`, if its base can be read on this target.
pub(super) fn next_difference<'a>(
    zone: &mut Zone,
    state: &'a State,
    target: TargetId,
) -> Result<Option<NextDifference<'a>>, ZoneError> {
    let is_reached = |id: TargetId| {
        if zone.target(id).is_some() {
            return true;
        }
        let Some(known) = state.targets.get(&id) else { return false };
        known.reached_by.iter().any(|node| *node != zone.node())
    };
    let Some(next) = state.next_difference(target, is_reached) else { return Ok(None) };
    let is_readable = probe(zone, next.base.id, target)?;
    Ok(if is_readable { Some(next) } else { None })
}

/// True if a target's copy of a base is readable and looks right. A missing or damaged one is reported to the zone.
pub(super) fn probe(zone: &mut Zone, base: SectorId, target: TargetId) -> Result<bool, ZoneError> {
    let copy = zone.state().copies.of(base).find(|c| c.target == target && c.is_stored()).cloned();
    let Some(copy) = copy else { return Ok(false) };
    let Err(e) = read_sample(zone, &copy) else { return Ok(true) };
    let verdict = match &e {
        // An unplugged disk has lost nothing.
        SectorReadError::Io(io) if io.kind() == ErrorKind::NotFound => {
            let is_there = zone.target(target).is_some_and(|opened| opened.upkeep().repair().is_ok());
            if is_there { Some(CopyState::Lost) } else { None }
        }
        SectorReadError::Key => None,
        _ if e.is_damage() => Some(CopyState::Damaged),
        _ => None,
    };
    failure_log::failed("read the base of the zone metadata", &ZoneError::from(e));
    if let Some(state) = verdict {
        zone.propose(Command::MarkCopy { copy: copy.id, state })?;
    }
    Ok(false)
}

/// Checks header and length. On a local disk, where reading is free, also the end and one random segment.
fn read_sample(zone: &Zone, copy: &Copy) -> Result<(), SectorReadError> {
    let opener = zone.opener_with(None);
    let len = opener.sealed(copy)?.len()?;
    if len != copy.stored_len {
        return Err(SectorReadError::Length(len));
    }
    let is_disk = zone.state().targets.get(&copy.target).is_some_and(|t| t.is_disk());
    if is_disk
        && let Some(disk) = zone.target(copy.target)
        && disk.connection().through().is_none()
    {
        let reader = opener.copy(copy)?.1.comparing(opener.fingerprint_key())?;
        let segment = crate::copies::any_of(reader.layout().segments());
        reader.read_segment(segment, &mut Vec::new(), &mut vec![0; reader.layout().segment_len(segment)])?;
    }
    Ok(())
}
