//! Writes the two things that a recovery needs besides the owner's key (`docs/dev/format.md` §6 and §8).
//!
//! The *system sector* holds the zone's state, its secrets and the nodes' settings. The *head* is a small file on each
//! target that names the newest system sector. A majority of the voters signs it.
//!
//! A target gets a head only after it has the system sector that the head names. [`publish`] is the only function that
//! writes heads, and it first compares the present one with the record ([`freshness`](super::freshness)).

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zoneward_base::message::Text;
use zoneward_model::commands::Command;
use zoneward_model::health::restorable::RestorableBackups;
use zoneward_model::limits::HANDOVERS_MAX;
use zoneward_model::planning::plan::{TargetCapacities, Work, plan_for};
use zoneward_model::records::heads::{
    Electorate, Handover, HeadSignature, SignatureMode, assenting, is_majority, signers, speakers,
};
use zoneward_model::records::{Head, State};
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::format::encryption::stored_id;
use zoneward_sectors::format::frames::FrameWriter;
use zoneward_sectors::format::sector_writer::{FinishedSector, SectorFacts, SectorWriter};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{CheckpointId, Digest, NodeId, SectorId, TargetId};
use zoneward_sectors::pack::{IndexJson, IndexSystem};
use zoneward_targets::ObjectName;
use zoneward_zone::Zone;
use zoneward_zone::device_records::DeviceRecords;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::files;
use zoneward_zone::keys::sealed_key;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::dropped;
use zoneward_zone::util::parallel;

use crate::copies::first_target::first_target;
use crate::copies::new_copy::{mint_copy, record_stripes};
use crate::heads::base::{self, IndexBase, SystemIndex};
use crate::heads::freshness::{read_head, verify_before_write};
use crate::heads::headchain::{HeadCopy, HeadPayload, PointerFile, SignatureChain, SignedTargetLag, TargetLag};
use crate::heads::settings;
use crate::heads::system_tar::{StateMember, SystemTarWriter};

/// The priority of system data: above all else.
const SYSTEM_PRIORITY: i32 = 50;
/// The format of a system sector's index. The rescue scripts of releases up to 0.4.0 refuse it.
const INDEX_FORMAT: u32 = 2;

/// Packs the zone's state into a system sector on the first target.
pub(crate) fn write_system(zone: &mut Zone, checkpoint: CheckpointId) -> Result<(), ZoneError> {
    write_system_to(zone, checkpoint, first_target(zone)?)
}

pub(super) fn write_system_to(zone: &mut Zone, checkpoint: CheckpointId, target: TargetId) -> Result<(), ZoneError> {
    zoneward_zone::keys::secrets::demand_newest(zone)?;
    dropped("save this node's settings", settings::note_own(zone));
    let state = zone.shared_state();
    let member = StateMember { state: &state, difference: base::next_difference(zone, &state, target)? };
    let state_len = member.count_bytes().map_err(zoneward_zone::home::io_at("export", &zone.home.state()))?;
    if state_len > zoneward_model::limits::EXPORT_LEN_MAX {
        return Err(ZoneError::Sector(t!(
            "the zone metadata exceeds 1 GiB, which is too large to read during recovery: forget old checkpoints"
        )));
    }
    let secret = zone.keys().secrets().to_json();
    // A file that cannot be read is a problem of its own, and stops no backup.
    let notices = files::NOTICES.read(zone.home.dir()).ok().map(zeroize::Zeroizing::new);
    let records = DeviceRecords::read(zone.home.dir());
    let settings_digest = settings::digest(&state, &records, notices.as_deref().map(Vec::as_slice));
    let devices = records.to_json();
    let sector = settings::stamped(zone, SectorId::random(), settings_digest);
    let rest_len = secret.len() + devices.len() + notices.as_ref().map_or(0, |bytes| bytes.len());
    let class_log2 = class_for(&state, state_len + rest_len as u64);
    let copies = zone.state().targets.len().clamp(1, 255) as u8;
    fsx::point("system:before");
    zone.propose(Command::OpenSector {
        sector,
        checkpoint,
        class_log2,
        system: true,
        copies_wanted: copies,
        targets: Default::default(),
        assigned: Default::default(),
        min_priority: SYSTEM_PRIORITY,
        write_only: false,
        form: Some(member.form()),
    })?;
    let minted = mint_copy(zone, sector, class_log2, target)?;
    let facts = SectorFacts {
        zone: zone.keys().zone(),
        sector,
        checkpoint,
        packer: zone.node(),
        epoch: zone.keys().epoch(),
        system: true,
        created_ms: now_ms(),
    };
    let write = || -> Result<FinishedSector, ZoneError> {
        let mut frames = FrameWriter::new(3).map_err(zoneward_sectors::format::sector_writer::SectorWriteError::Io)?;
        let mut writer = SectorWriter::begin(facts, &minted.header, minted.keys, minted.out.clone(), None)?;
        let mut tar = SystemTarWriter::new(&mut writer, &mut frames);
        let system = Some(IndexSystem {
            state: tar.add_with(member.name(), state_len, |out| member.write(out))?,
            secret: tar.add(".zoneward/system/zone-secret.json", &secret)?,
            notices: match notices {
                Some(bytes) => Some(tar.add(".zoneward/system/notices.json", &bytes)?),
                None => None,
            },
            devices: Some(tar.add(".zoneward/system/devices.json", &devices)?),
        });
        tar.finish()?;
        let common = IndexJson {
            format: INDEX_FORMAT,
            sector,
            catalogs: Vec::new(),
            system,
            record: None,
            above: Vec::new(),
            accounts: Default::default(),
            starts: Vec::new(),
        };
        let index = SystemIndex { common, base: member.difference.as_ref().map(|it| IndexBase::of(&state, it.base)) };
        let json = serde_json::to_vec(&index).map_err(|_| ZoneError::State { what: "the index cannot be written" })?;
        let done = writer.finish(&mut frames, &json)?;
        fsx::point("system-seal:before");
        minted.out.seal(done.file_len)?;
        fsx::point("system-seal:after");
        Ok(done)
    };
    let done = match write() {
        Ok(done) => done,
        Err(e) => {
            minted.out.abandon();
            zone.propose(Command::AbandonSector { sector })?;
            return Err(e);
        }
    };
    zone.propose(Command::SealSector {
        sector,
        raw_id: done.raw_id,
        raw_len: done.raw_len,
        tar_len: done.tar_len,
        index: done.index,
        seek_table: done.seek_table,
        entries: 0,
        parts: Vec::new(),
        refs: BTreeMap::new(),
        copy: minted.copy,
        stored_len: done.file_len,
        stored_id: done.pieces.as_deref().map(stored_id),
    })?;
    record_stripes(zone, minted.copy, &minted.out, done.file_len)?;
    fsx::point("system:after");
    Ok(())
}

/// The class of a sector that holds a tar stream of about this length.
pub(super) fn class_for(state: &State, tar_len: u64) -> u8 {
    let min = state.zone.as_ref().map_or(31, |z| z.sector_min_log2);
    min.max((tar_len + (64 << 10)).next_power_of_two().trailing_zeros() as u8)
}

/// The ids by which a head names the newest sealed system sector.
fn newest_system_ids(state: &State) -> Option<(SectorId, Digest, CheckpointId)> {
    let newest = zoneward_model::planning::plan::newest_system(state)?;
    Some((newest.id, newest.raw_id?, newest.checkpoint))
}

/// A state that came from a target does not list the system sector that held it. A head for the newest one that it
/// lists would hide the last backup, or the last settings. So this rewrites the system data.
fn catch_up(zone: &mut Zone) -> Result<(), ZoneError> {
    let state = zone.state();
    let Some(newest) = state.newest().map(|checkpoint| checkpoint.id) else { return Ok(()) };
    if !is_taken_over(state) {
        return Ok(());
    }
    if let Some((sector, _, checkpoint)) = newest_system_ids(state)
        && checkpoint == newest
        && settings::are_in(zone, sector)
    {
        return Ok(());
    }
    write_system(zone, newest)
}

/// Whether a state came from a target, and has had no head of its own since.
pub(crate) fn is_taken_over(state: &State) -> bool {
    let Some(head) = &state.head else { return false };
    !state.sectors.contains_key(&head.sector)
}

#[derive(Debug, Default)]
pub struct Publication {
    /// False if the target turned out to need other work first. The next plan has that work.
    pub is_written: bool,
    /// The message for the user, if the target was rolled back.
    pub warning: Option<Text>,
}

/// Publishes the newest head on one target, making the head first if it does not exist yet.
pub(crate) fn publish(zone: &mut Zone, target: TargetId, takes: &TargetCapacities) -> Result<Publication, ZoneError> {
    catch_up(zone)?;
    let (sector, raw_id, checkpoint) =
        newest_system_ids(zone.state()).ok_or_else(|| ZoneError::Sector(t!("there is no metadata sector yet")))?;
    let base = zone.state().sectors.get(&sector).and_then(|system| system.base);
    if let Some(base) = base {
        base::probe(zone, base, target)?;
    }
    if !zone.state().has_system(target, sector) {
        // The copy is planned next, and then the head again.
        return Ok(Publication::default());
    }
    let voters = zone.voters();
    if is_behind(zone.state(), sector, &voters) {
        let given_up = zone.left_behind().map(|head| (head.n, head.payload_hash));
        zone.propose(next_head(zone.state(), (sector, raw_id, checkpoint), voters, given_up)?)?;
    }
    let head = zone.state().head.clone().ok_or(ZoneError::State { what: "the head record is missing" })?;
    let pointer = signed(zone, &head)?;
    put_head(zone, target, (&head, pointer), takes)
}

/// Replaces the head on a target, unless that one is newer. Collecting signatures can outlast the lease, and another
/// node may have published meanwhile.
pub(crate) fn put_head(
    zone: &mut Zone,
    target: TargetId,
    (head, mut pointer): (&Head, PointerFile),
    takes: &TargetCapacities,
) -> Result<Publication, ZoneError> {
    let alias = zone.keys().alias(target);
    let opened = zone.target(target).cloned().ok_or_else(|| ZoneError::NoTarget(t!("it is unreachable")))?;
    let (present, faults) =
        parallel::both(|| read_head(opened.as_ref(), alias), || sealed_key::faults(zone, target, opened.as_ref()));
    let check = verify_before_write(zone, target, opened.as_ref(), present)?;
    opened.versioning().lock_for(crate::copies::bucket_locks::lock_s(zone.state()));
    sealed_key::put_back(zone, target, opened.as_ref(), faults)?;
    let has_newer = zone.state().targets.get(&target).and_then(|record| record.pointer).is_some_and(|it| it.n > head.n);
    if has_newer || check.is_corrected && !plan_for(zone.state(), takes).contains(&Work::Publish { target }) {
        return Ok(Publication { is_written: false, warning: check.warning });
    }
    let record = zone.state().shown_with(head, target, takes);
    if let Some(record) = &record {
        pointer.behind = signed_behind(zone, head, target, record)?;
    }
    let bytes =
        serde_json::to_vec(&pointer).map_err(|_| ZoneError::State { what: "the head record cannot be written" })?;
    crate::copies::new_copy::keep_reserve(zone, opened.as_ref(), alias);
    fsx::point("publish:before");
    opened.put_object(alias, ObjectName::Pointer, &bytes)?;
    fsx::point("publish:after");
    zone.propose(Command::PublishedPointer { target, n: head.n, hash: sha256(&[&bytes]), shown: record })?;
    Ok(Publication { is_written: true, warning: check.warning })
}

/// Tells a recovery for which sources it may take an older backup from this target.
fn signed_behind(
    zone: &Zone,
    head: &Head,
    target: TargetId,
    shown: &RestorableBackups,
) -> Result<Option<SignedTargetLag>, ZoneError> {
    let mut sources = shown.behind.clone();
    if shown.is_full {
        // Such a source will never be complete, so a recovery should restore the files that are there.
        sources.retain(|_, seq| *seq > 0);
    }
    if sources.is_empty() {
        return Ok(None);
    }
    let text = serde_json::to_string(&TargetLag { alias: zone.keys().alias(target), sources });
    let text = text.map_err(|_| ZoneError::State { what: "the head record cannot be written" })?;
    let by = HeadSignature {
        certificate: STANDARD.encode(zone.identity().certificate().to_bytes()),
        signature: STANDARD.encode(zone.signer().sign(&SignedTargetLag::message(&head.payload, &text))),
    };
    Ok(Some(SignedTargetLag { text, by }))
}

/// Publishes a head after the owner began a generation, where no daemon does. Only targets that hold the newest system
/// data can show it. Returns the names of the targets that did not get it.
pub fn publish_all(zone: &mut Zone) -> Vec<String> {
    if let Err(e) = catch_up(zone) {
        zoneward_zone::util::failure_log::failed("write the zone metadata", &e);
        return zone.state().targets.values().map(|t| t.name.clone()).collect();
    }
    let Some((sector, ..)) = newest_system_ids(zone.state()) else { return Vec::new() };
    let mut behind = Vec::new();
    for target in zone.state().targets.values().cloned().collect::<Vec<_>>() {
        if target.paused || !zone.state().has_system(target.id, sector) {
            behind.push(target.name);
            continue;
        }
        let published = publish(zone, target.id, &TargetCapacities::default());
        if !published.as_ref().is_ok_and(|done| done.is_written) {
            behind.push(target.name);
        }
        dropped("publish a head record", published);
    }
    behind
}

/// Whether a new head is needed: the newest one names another system sector, another generation or other voters.
fn is_behind(state: &State, sector: SectorId, voters: &BTreeSet<NodeId>) -> bool {
    let generation = state.zone.as_ref().map_or(0, |z| z.generation);
    let Some(head) = &state.head else { return true };
    let Some(electorate) = Electorate::of(&head.payload) else { return true };
    head.sector != sector || electorate.generation != generation || electorate.voters != *voters
}

/// The command for the next head, in the name of these voters. It follows both the state's newest head and the one that
/// the owner has `given_up` (its number and hash).
fn next_head(
    state: &State,
    (sector, raw_id, checkpoint): (SectorId, Digest, CheckpointId),
    voters: BTreeSet<NodeId>,
    given_up: Option<(u64, Digest)>,
) -> Result<Command, ZoneError> {
    let copies = state.copies.values().filter(|c| c.sector == sector && c.is_stored());
    let own = state.head.as_ref().map(|head| (head.n, head.payload_hash));
    let (last_n, previous) = match (own, given_up) {
        (Some(own), Some(given_up)) => own.max(given_up),
        (Some(only), None) | (None, Some(only)) => only,
        (None, None) => (0, Digest([0; 32])),
    };
    let n = last_n.checked_add(1).ok_or(ZoneError::State { what: "the head record numbers are exhausted" })?;
    let payload = HeadPayload {
        n,
        previous,
        sector,
        raw_id,
        copies: copies.map(|c| HeadCopy { target: c.target, copy: c.id, header_hash: c.header_hash }).collect(),
        checkpoint,
        time_ms: now_ms(),
        generation: state.zone.as_ref().map_or(0, |z| z.generation),
        voters,
    };
    let text = serde_json::to_string(&payload);
    let payload = text.map_err(|_| ZoneError::State { what: "the head record cannot be written" })?;
    Ok(Command::PublishHead { n, payload_hash: sha256(&[payload.as_bytes()]), payload, sector, checkpoint })
}

/// The leader's command after the voters have changed: a new head for the same system data. The old voters can then
/// hand over while they are still there.
pub fn handover(state: &State, voters: &BTreeSet<NodeId>) -> Option<Command> {
    let head = state.head.as_ref()?;
    let sector = state.sectors.get(&head.sector)?;
    let (newest_sector, ..) = newest_system_ids(state)?;
    // A newer system sector brings a head of its own.
    if newest_sector != head.sector || !is_behind(state, head.sector, voters) {
        return None;
    }
    next_head(state, (head.sector, sector.raw_id?, head.checkpoint), voters.clone(), None).ok()
}

fn handovers_of(state: &State) -> &[Handover] {
    state.head.as_ref().map_or(&[], |h| &h.handovers)
}

/// Collects the signatures of a head. It needs a majority of its voters. If the voters have changed, a majority of the
/// former ones signs too, and so hands over.
pub(crate) fn signed(zone: &mut Zone, head: &Head) -> Result<PointerFile, ZoneError> {
    let electorate = Electorate::of(&head.payload).ok_or(ZoneError::State { what: "the head record" })?;
    let own = |how: SignatureMode| (zone.node(), STANDARD.encode(zone.signer().sign(&how.message(&head.payload))));
    let mut signatures = Vec::from_iter(zone.assent(&electorate.voters).map(own));
    // The owner may have begun another generation since this head was made. That signature does not cover this head.
    let is_current = zone.state().zone.as_ref().is_some_and(|z| z.generation == electorate.generation);
    let former_voters = if is_current { speakers(zone.state()) } else { None };
    let asked: BTreeSet<NodeId> = former_voters.iter().flatten().chain(&electorate.voters).copied().collect();
    let others: Vec<NodeId> = asked.into_iter().filter(|id| *id != zone.node()).collect();
    signatures.extend(zone.cosigned(&others, head));
    let signed_by = signers(zone.state(), &head.payload, &signatures);
    let seconded_by = assenting(zone.state(), SignatureMode::Second, &head.payload, &signatures);
    let seconds: Vec<_> = signatures.iter().filter(|(node, _)| seconded_by.contains(node)).cloned().collect();
    signatures.retain(|(node, _)| signed_by.contains(node));
    if !is_majority(&electorate.voters, &signed_by) {
        return Err(ZoneError::Unsigned { n: head.n, by: signed_by.len(), of: electorate.voters.len() });
    }
    // If too few former voters are left, the head has only its signatures until they return or the owner approves
    // again. So has a head whose handover does not fit in the pointer. Backups continue in both cases.
    let has_space = handovers_of(zone.state()).len() < HANDOVERS_MAX;
    let handed_over = match &former_voters {
        Some(former) if *former == electorate.voters => true,
        Some(former) if is_majority(former, &signed_by) && has_space => {
            zone.propose(Command::HandOver { n: head.n, signatures: signatures.clone() })?;
            true
        }
        _ => false,
    };
    let state = zone.state();
    let named = |(node, signature): &(NodeId, String)| {
        let certificate = state.nodes.get(node)?.certificate.clone();
        Some(HeadSignature { certificate, signature: signature.clone() })
    };
    let mut vouched = None;
    if handed_over
        && let Some(record) = &state.zone
        && let Some(word) = &record.vouched
        && word.generation == electorate.generation
    {
        vouched = Some(SignatureChain::of(record.id, word, handovers_of(state)));
    }
    Ok(PointerFile {
        format: 2,
        payload: head.payload.clone(),
        signatures: signatures.iter().chain(&seconds).filter_map(named).collect(),
        mandates: if vouched.is_none() { state.mandates().to_vec() } else { Vec::new() },
        vouched,
        behind: None,
    })
}
