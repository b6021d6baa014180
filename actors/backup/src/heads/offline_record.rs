//! An offline backup is made without the zone, so no state or head refers to it. It must still be found if its node is
//! lost. So it leaves a *record* on each target: a sector with the state that its restore needs (`docs/dev/format.md`
//! §8.3).
//!
//! No state has the key of a record, so that key is derived from the zone's secret and the file's id. A file that such
//! a key opens is certainly a record, and damage in it is reported. Any other unknown file is skipped.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_model::limits::EXPORT_LEN_MAX;
use zoneward_model::records::export::{export_state, import_state};
use zoneward_model::records::{Copy, CopyState, State};
use zoneward_sectors::crypto::Secret32;
use zoneward_sectors::format::encryption::RecordKeys;
use zoneward_sectors::format::frames::FrameWriter;
use zoneward_sectors::format::header::Header;
use zoneward_sectors::format::pax;
use zoneward_sectors::format::sector_reader::{ExpectedSector, SectorIn, SectorReadError, SectorReader, read_header};
use zoneward_sectors::format::sector_writer::{SectorFacts, SectorWriteError, SectorWriter};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{CheckpointId, CopyId, NodeId, SectorId, TargetId};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_sectors::keys::zone_keys::ZoneKeys;
use zoneward_sectors::pack::IndexJson;
use zoneward_targets::{BeginOptions, Target};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::storage::copy_reader::{CopyInput, to_io};
use zoneward_zone::util::clock::now_ms;

use super::system::class_for;
use crate::copies::new_copy::{TargetOut, mint_header};
use crate::copies::unwrapped;

#[derive(Debug)]
pub(crate) struct OfflineRecord {
    pub state: State,
    /// The node that signed its header.
    pub sealer: NodeId,
    /// Its own file, to be deleted after the import.
    pub file: Copy,
}

pub(crate) fn write(
    zone: &Zone,
    target: &dyn Target,
    checkpoint: CheckpointId,
    state: &State,
) -> Result<(), ZoneError> {
    let mut json = Vec::new();
    let mut tar = Vec::new();
    export_state(state, &mut json).map_err(SectorWriteError::Io)?;
    let record = Some(add_member(&mut tar, ".zoneward/side/state.json", &json));
    let copy = CopyId::random();
    let sector = SectorId::random();
    let keys = zone.keys();
    let dek = keys.record_deks(copy).into_iter().next().ok_or(ZoneError::State { what: "the zone secret" })?;
    let header = mint_header(zone, (target.id(), copy), class_for(zone.state(), tar.len() as u64), &dek);
    let (catalogs, above, accounts) = Default::default();
    let index = IndexJson { format: 1, sector, catalogs, system: None, record, above, accounts, starts: Vec::new() };
    let index = serde_json::to_vec(&index).map_err(|_| ZoneError::State { what: "the index cannot be written" })?;
    target.versioning().lock_for(crate::copies::bucket_locks::lock_s(zone.state()));
    let how = BeginOptions { urgent: true, is_new: true, ..BeginOptions::default() };
    let incoming = target.begin(keys.alias(target.id()), copy, how)?;
    incoming.never_resumed();
    let out = TargetOut::new(incoming, None);
    let write = || -> Result<(), ZoneError> {
        let packer = zone.node();
        let epoch = keys.epoch();
        let created_ms = now_ms();
        // With `system: true`, a released `recover` would take the record for the zone's state.
        let facts = SectorFacts { zone: keys.zone(), sector, checkpoint, packer, epoch, system: false, created_ms };
        let mut frames = FrameWriter::new(3).map_err(SectorWriteError::Io)?;
        let mut writer = SectorWriter::begin(facts, &header, RecordKeys::derive(&dek, &header), out.clone(), None)?;
        writer.add_tar(&mut frames, &tar)?;
        let done = writer.finish(&mut frames, &index)?;
        fsx::point("record:before");
        out.seal(done.file_len)?;
        fsx::point("record:after");
        Ok(())
    };
    write().inspect_err(|_| out.abandon())
}

/// The data key in the header that the state has of a copy, if the owner's key opens it.
pub fn owners_dek(owner: &OwnerKeys, copy: &Copy) -> Option<Secret32> {
    unwrapped(owner, &Header::from_used(&STANDARD.decode(&copy.header).ok()?).ok()?)
}

/// Reads a file that the state does not know. `None` if it is no record of this zone. The owner's keys also open a
/// record that was sealed under a secret which `keys` lack.
pub(crate) fn read(
    (keys, owner): (&ZoneKeys, Option<&OwnerKeys>),
    owner_sign_public: &[u8; 32],
    target: &dyn Target,
    (copy, stored_len): (CopyId, u64),
) -> Result<Option<OfflineRecord>, SectorReadError> {
    let id: TargetId = target.id();
    let alias = keys.alias(target.id());
    let input: Arc<dyn SectorIn> = Arc::new(CopyInput::new(target.reader(alias, copy).map_err(to_io)?));
    let header = read_header(&*input)?;
    if (header.core().copy, header.core().alias) != (copy, alias) {
        return Ok(None);
    }
    let derived = keys.record_deks(copy).into_iter().find(|dek| header.check_commitment(dek).is_ok());
    let is_record = derived.is_some();
    let dek = match (derived, owner) {
        (Some(dek), _) => Some(dek),
        (None, Some(owner)) => unwrapped(owner, &header),
        (None, None) => None,
    };
    let Some(dek) = dek else { return Ok(None) };
    let sealer = header.verify(owner_sign_public)?.node;
    let reader = match SectorReader::open(input, &header, owner_sign_public, &dek, &ExpectedSector::default()) {
        // The owner's keys open any sector, such as the newest system data, which no state lists.
        Err(e) if e.is_damage() && !is_record => return Ok(None),
        opened => opened?,
    };
    let index = serde_json::from_slice::<IndexJson>(&reader.index_json()?).ok();
    let Some((offset, len)) = index.and_then(|index| index.record) else {
        return if is_record { Err(SectorReadError::Other("its index lists no record")) } else { Ok(None) };
    };
    let state = import_state(&reader.read_tar(offset, len, EXPORT_LEN_MAX)?);
    let state = state.map_err(|_| SectorReadError::Other("its state cannot be read"))?;
    let file = Copy::new(copy, reader.trailer().sector, (id, alias), (STANDARD.encode(header.used()), header.hash()));
    let file = Copy { state: CopyState::Abandoned, stored_len, ..file };
    Ok(Some(OfflineRecord { state, sealer, file }))
}

/// Adds a member to a tar stream. Returns the offset and the length of its content.
fn add_member(tar: &mut Vec<u8>, name: &str, content: &[u8]) -> (u64, u64) {
    pax::append_simple(tar, name, content.len() as u64);
    let at = tar.len() as u64;
    tar.extend_from_slice(content);
    tar.resize(tar.len() + pax::padding(content.len() as u64), 0);
    (at, content.len() as u64)
}
