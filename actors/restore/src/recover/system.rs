//! Reads a zone's state and secrets from a target with only the owner's keys. In a recovery there is no state directory
//! yet that could say which sector holds them.
//!
//! A head names the system sector. Without a head, every sector is opened, and the state of the highest rank wins. A
//! system sector may hold only a difference, whose base is then looked up too.
//!
//! The target is not trusted. A sector counts only if a node that the owner certified has signed it, and its state
//! belongs to this owner and this target. Sectors that do not open may cost a target only [`WASTE_MAX`] in all.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_backup::heads::base::{IndexBase, SystemIndex};
use zoneward_backup::heads::headchain::HeadPayload;
use zoneward_base::message::Text;
use zoneward_model::health::stripes;
use zoneward_model::limits::EXPORT_LEN_MAX;
use zoneward_model::membership::roster;
use zoneward_model::records::State;
use zoneward_model::records::export::{import_difference, import_state};
use zoneward_sectors::crypto::Secret32;
use zoneward_sectors::format::header::Header;
use zoneward_sectors::format::sector_reader::{ExpectedSector, SectorIn, SectorReadError, SectorReader, read_header};
use zoneward_sectors::ids::{CopyId, NodeId, SectorId, TargetId, ZoneAlias};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_sectors::keys::zone_keys::{ZoneKeys, ZoneSecrets};
use zoneward_sectors::pack::IndexSystem;
use zoneward_targets::Target;
use zoneward_zone::device_records::DeviceRecords;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::files;
use zoneward_zone::storage::copy_reader::{CopyInput, to_io};
use zoneward_zone::util::log::chain;

use super::RecoverError;

/// The size limit of a zone secret, in bytes.
const SECRET_LEN_MAX: u64 = 1 << 16;

/// The total timeout for the sectors of one target that do not open. A listing can be forged, and each entry can take a
/// full request timeout.
pub(crate) const WASTE_MAX: Duration = Duration::from_secs(60);

pub(crate) struct OpenTarget {
    pub name: String,
    pub alias: ZoneAlias,
    pub target: Arc<dyn Target>,
    /// Time spent on sectors that did not open.
    pub wasted: Cell<Duration>,
}

impl OpenTarget {
    pub fn new(name: String, alias: ZoneAlias, target: Arc<dyn Target>) -> Self {
        Self { name, alias, target, wasted: Cell::default() }
    }
}

pub(crate) type RecoveryTargets = BTreeMap<TargetId, OpenTarget>;

pub(super) struct SystemData {
    pub state: State,
    pub secret: ZoneSecrets,
    pub notices: Option<zeroize::Zeroizing<Vec<u8>>>,
    pub devices: DeviceRecords,
    pub time_ms: u64,
    pub sealer: NodeId,
}

/// Opens a sector with the owner's key. A node that the owner certified must have signed its header. With `exact`, the
/// header must name this copy, which rules out a relayed one.
pub(crate) fn open_sector(
    open: &OpenTarget,
    copy: CopyId,
    owner: &OwnerKeys,
    expected: &ExpectedSector,
    exact: bool,
) -> Result<(Header, Secret32, SectorReader), SectorReadError> {
    let input: Arc<dyn SectorIn> = Arc::new(CopyInput::new(open.target.reader(open.alias, copy).map_err(to_io)?));
    let header = read_header(&*input)?;
    let core = header.core();
    if exact && (core.copy != copy || core.alias != open.alias) {
        return Err(SectorReadError::Other("its header belongs to a different copy"));
    }
    header.verify(owner.public().sign_public())?;
    let dek = owner
        .unwrap(&core.owner_fingerprint, header.wrapped(), &core.label().0)
        .map_err(|_| SectorReadError::Other("its key is not encrypted for this owner"))?;
    let reader = SectorReader::open(input, &header, owner.public().sign_public(), &dek, expected)?;
    Ok((header, dek, reader))
}

/// Opens a listed sector. `None` if it is another owner's or too damaged, or if the target has used up [`WASTE_MAX`].
pub(crate) fn any_sector(
    open: &OpenTarget,
    copy: CopyId,
    owner: &OwnerKeys,
    exact: bool,
) -> Option<(Header, Secret32, SectorReader)> {
    if open.wasted.get() > WASTE_MAX {
        return None;
    }
    let begun = Instant::now();
    let opened = open_sector(open, copy, owner, &ExpectedSector::default(), exact).ok();
    if opened.is_none() {
        open.wasted.set(open.wasted.get() + begun.elapsed());
    }
    opened
}

/// Reads the zone metadata that a head names, from any reachable copy.
pub(super) fn read_system(
    opened: &RecoveryTargets,
    head: &HeadPayload,
    owner: &OwnerKeys,
) -> Result<SystemData, RecoverError> {
    let mut why = t!("it is stored on other targets");
    for named in &head.copies {
        let Some(open) = opened.get(&named.target) else { continue };
        let expected = ExpectedSector {
            sector: Some(head.sector),
            raw_id: Some(head.raw_id),
            header_hash: Some(named.header_hash),
        };
        let sector = open_sector(open, named.copy, owner, &expected, true).map_err(RecoverError::from);
        match sector.and_then(|(header, _, reader)| system_in(&header, &reader, open, opened, owner)) {
            done @ (Ok(_) | Err(RecoverError::WrongMarker { .. })) => return done,
            Err(e) => why = t!("{}: {}", open.name, chain(&e)),
        }
    }
    // A copy that was rebuilt since the head was written has another name, and is recognized by its content.
    for open in opened.values() {
        for (copy, _) in open.target.list(open.alias).map(|l| l.sectors).unwrap_or_default() {
            let Some((header, _, reader)) = any_sector(open, copy, owner, true) else { continue };
            let trailer = reader.trailer();
            if (trailer.sector, trailer.raw_id) == (head.sector, head.raw_id) {
                match system_in(&header, &reader, open, opened, owner) {
                    done @ (Ok(_) | Err(RecoverError::WrongMarker { .. })) => return done,
                    Err(e) => why = t!("{}: {}", open.name, chain(&e)),
                }
            }
        }
    }
    Err(RecoverError::Unreadable { n: head.n, why })
}

pub(crate) fn read_state(
    opened: &RecoveryTargets,
    head: &HeadPayload,
    owner: &OwnerKeys,
) -> Result<State, RecoverError> {
    Ok(read_system(opened, head, owner)?.state)
}

/// Whether a target's `files` include the system sector that a head names, and that sector's base.
pub(super) fn has_system_data(
    open: &OpenTarget,
    files: &BTreeMap<SectorId, CopyId>,
    head: &HeadPayload,
    owner: &OwnerKeys,
) -> bool {
    let Some(copy) = files.get(&head.sector) else { return false };
    let Some((_, _, reader)) = any_sector(open, *copy, owner, true) else { return false };
    match members_of(&reader) {
        Ok((_, Some(base))) => files.contains_key(&base.sector),
        Ok((_, None)) => true,
        Err(_) => false,
    }
}

/// The highest-ranking zone metadata among all sectors of a target. Used when no head is usable.
pub(super) fn search(open: &OpenTarget, owner: &OwnerKeys) -> Result<SystemData, RecoverError> {
    search_beside(open, owner, &State::default(), Duration::ZERO)?.0.ok_or(RecoverError::NothingFound)
}

/// Like [`search`], but with little `time` for the sectors that a state knows as content. Also returns whether all
/// sectors were opened.
pub(super) fn search_beside(
    open: &OpenTarget,
    owner: &OwnerKeys,
    state: &State,
    time: Duration,
) -> Result<(Option<SystemData>, bool), RecoverError> {
    let mut best: Option<SystemData> = None;
    let is_whole = each_candidate(open.target.list(open.alias)?.sectors, state, time, |copy| {
        let Some((header, _, reader)) = any_sector(open, copy, owner, true) else { return Ok(()) };
        if !reader.trailer().system {
            return Ok(());
        }
        let system = match system_in(&header, &reader, open, &RecoveryTargets::new(), owner) {
            Ok(system) if system.is_by_member() => system,
            Err(e @ RecoverError::WrongMarker { .. }) => return Err(e),
            Ok(_) | Err(_) => return Ok(()),
        };
        let is_best = best.as_ref().is_none_or(|known| system.rank() > known.rank());
        if is_best {
            best = Some(system);
        }
        Ok(())
    })?;
    Ok((best, is_whole))
}

/// Visits each listed copy that the state does not know as content, and then the others while the `time` lasts. The
/// small ones come first, because zone metadata is small. `false` if some were skipped.
fn each_candidate(
    listed: Vec<(CopyId, u64)>,
    state: &State,
    time: Duration,
    mut visit: impl FnMut(CopyId) -> Result<(), RecoverError>,
) -> Result<bool, RecoverError> {
    let sector_of = |copy| state.copies.get(&copy).and_then(|c| state.sectors.get(&c.sector));
    let (mut content, others): (Vec<_>, Vec<_>) =
        listed.into_iter().partition(|(copy, _)| sector_of(*copy).is_some_and(|s| !s.system));
    for (copy, _) in others {
        visit(copy)?;
    }
    content.sort_by_key(|(_, len)| *len);
    let begun = Instant::now();
    for (copy, _) in content {
        if begun.elapsed() >= time {
            return Ok(false);
        }
        visit(copy)?;
    }
    Ok(true)
}

/// The state and the zone's secret in a system sector, if they match each other, the owner and their location. The base
/// of a difference may also come from `others`.
pub(super) fn system_in(
    header: &Header,
    reader: &SectorReader,
    open: &OpenTarget,
    others: &RecoveryTargets,
    owner: &OwnerKeys,
) -> Result<SystemData, RecoverError> {
    let target = open.target.id();
    let alias = open.alias;
    let sealer = header.verify(owner.public().sign_public()).map_err(SectorReadError::from)?.node;
    let bad = |what: &Text| RecoverError::State(what.to_owned());
    // Whoever has this copy's key can forge its tags. Only the leaves tie its bytes to the head.
    let reader = &reader.comparing_plain()?;
    let (at, base) = members_of(reader)?;
    let base = match base {
        Some(base) => Some(read_base(&base, open, others, owner)?),
        None => None,
    };
    let state = state_in(reader, at, base)?;
    let secret = zeroize::Zeroizing::new(reader.read_tar(at.secret.0, at.secret.1, SECRET_LEN_MAX)?);
    let secret = ZoneSecrets::from_json(&secret).map_err(ZoneError::from)?;
    let zone = state.zone.as_ref().ok_or_else(|| bad(&t!("it describes no zone")))?;
    if STANDARD.decode(&zone.owner_sign_public).ok().as_deref() != Some(&owner.public().sign_public()[..]) {
        return Err(bad(&t!("it belongs to a different owner")));
    }
    roster::check(&state, false).map_err(|e| RecoverError::State(Text::of(&e)))?;
    let keys = ZoneKeys::derive(zone.id, secret.clone(), zone.secret_epoch);
    if keys.alias(target) != alias {
        return Err(match state.targets.keys().find(|id| keys.alias(**id) == alias) {
            Some(right) => RecoverError::WrongMarker { found: target, right: *right },
            None => bad(&t!("it belongs to a different storage location")),
        });
    }
    // Unreadable notification channels do not fail a recovery. Empty bytes tell the caller that they are lost.
    let read = |(offset, len)| reader.read_tar(offset, len, files::NOTICES.len_max).unwrap_or_default().into();
    let stored = at.devices.and_then(|(offset, len)| reader.read_tar(offset, len, files::DEVICE_RECORDS.len_max).ok());
    let mut devices = DeviceRecords::default();
    // Unreadable node records do not fail it either. A node without a record counts as one of an older release.
    devices
        .merge(serde_json::from_slice(&stored.unwrap_or_default()).unwrap_or_default(), owner.public().sign_public());
    Ok(SystemData {
        state,
        secret,
        notices: at.notices.map(read),
        devices,
        time_ms: reader.trailer().created_ms,
        sealer,
    })
}

fn members_of(reader: &SectorReader) -> Result<(IndexSystem, Option<IndexBase>), RecoverError> {
    let bad = |what: &Text| RecoverError::State(what.to_owned());
    let index: SystemIndex =
        serde_json::from_slice(&reader.index_json()?).map_err(|_| bad(&t!("its index is not the expected JSON")))?;
    match index.common.system {
        Some(at) if reader.trailer().system => Ok((at, index.base)),
        _ => Err(bad(&t!("it is not a metadata sector"))),
    }
}

fn state_in(reader: &SectorReader, at: IndexSystem, base: Option<State>) -> Result<State, RecoverError> {
    let json = reader.read_tar(at.state.0, at.state.1, EXPORT_LEN_MAX)?;
    let bad = |e: std::io::Error| RecoverError::State(Text::of(&e));
    let Some(base) = base else { return import_state(&json).map_err(bad) };
    let mut state = import_difference(base, &json).map_err(bad)?;
    stripes::skip_unrecorded_keys(&mut state);
    Ok(state)
}

/// The full state that a difference builds on, from any readable copy.
fn read_base(
    base: &IndexBase,
    here: &OpenTarget,
    others: &RecoveryTargets,
    owner: &OwnerKeys,
) -> Result<State, RecoverError> {
    let read = |open: &OpenTarget, copy: CopyId| {
        let (_, _, reader) = any_sector(open, copy, owner, true)?;
        if reader.trailer().sector != base.sector || reader.trailer().raw_id != base.raw_id {
            return None;
        }
        let reader = reader.comparing_plain().ok()?;
        state_in(&reader, members_of(&reader).ok()?.0, None).ok()
    };
    for open in std::iter::once(here).chain(others.values().filter(|open| open.alias != here.alias)) {
        let mut named = base.copies.iter().filter(|named| named.target == open.target.id());
        if let Some(state) = named.find_map(|named| read(open, named.copy)) {
            return Ok(state);
        }
        for (copy, len) in open.target.list(open.alias).map(|listing| listing.sectors).unwrap_or_default() {
            let may_be_later_copy = len == base.stored_len && base.copies.iter().all(|named| named.copy != copy);
            if may_be_later_copy && let Some(state) = read(open, copy) {
                return Ok(state);
            }
        }
    }
    Err(RecoverError::State(t!("it depends on sector {}, which is missing or damaged", base.sector)))
}

pub(super) fn keys_of(system: &SystemData) -> Result<ZoneKeys, RecoverError> {
    let zone = system.state.zone.as_ref().ok_or_else(|| RecoverError::State(t!("it describes no zone")))?;
    Ok(ZoneKeys::derive(zone.id, system.secret.clone(), zone.secret_epoch))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn without_time_only_sectors_that_may_hold_a_state_are_opened() {
        let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../sectors/tests/golden/releases/0.1.0/zone.redb");
        let copy = tempfile::NamedTempFile::new().unwrap();
        std::fs::copy(kept, copy.path()).unwrap();
        let state = zoneward_consensus::store::Store::read_only(copy.path()).unwrap();
        let is_system = |copy: &CopyId| state.sectors[&state.copies[copy].sector].system;
        let (unknown, stored) = (CopyId([7; 16]), state.copies.values().filter(|c| c.is_stored()));
        let listed: Vec<(CopyId, u64)> = stored.map(|c| (c.id, c.stored_len)).chain([(unknown, 1 << 40)]).collect();
        let visited = |time| {
            let mut all = Vec::new();
            let visit = |copy| {
                all.push(copy);
                Ok(())
            };
            (each_candidate(listed.clone(), &state, time, visit).unwrap(), all)
        };
        let first: Vec<CopyId> = listed.iter().map(|l| l.0).filter(|c| *c == unknown || is_system(c)).collect();
        assert_eq!(visited(Duration::ZERO), (false, first));
        let (is_whole, all) = visited(Duration::MAX);
        assert_eq!((is_whole, all.len()), (true, listed.len()));
    }
}
