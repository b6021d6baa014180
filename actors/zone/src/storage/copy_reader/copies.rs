//! Reads the copies of a sector, alone or as fallbacks for each other.
//!
//! Every copy of a sector may be damaged in a different place. All hold the same raw bytes under different keys, so a
//! reader that meets a damaged segment gets it from another copy, then continues with its own. A copy may even lack its
//! header or trailer: the zone's state has their content.
//!
//! Checks and audits must see the faults of one copy. They get no fallback, and try unresponsive targets too.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::{Mutex, MutexGuard};
use zoneward_base::message::Text;
use zoneward_model::records::{Copy as BackupCopy, CopyState, RawSector, RelayOrigin, State};
use zoneward_sectors::crypto::Secret32;
use zoneward_sectors::format::encryption::{SectorLayout, Trailer};
use zoneward_sectors::format::header::Header;
use zoneward_sectors::format::sector_reader::{
    ExpectedSector, OtherCopies, PrefetchGuard, ReadRecords, SEGMENTS_AHEAD, SectorIn, SectorReadError, SectorReader,
    SectorRecords, read_header,
};
use zoneward_sectors::ids::{CopyId, NodeId, SectorId, TargetId, ZoneAlias, ZoneId};
use zoneward_sectors::limits::SEGMENT_LEN;
use zoneward_sectors::restore::NoReadableCopy;

use super::circuit_breaker::{AskPolicy, BreakerInput, CircuitBreaker};
use super::{CopyInput, OPEN_MAX, OpenerContext, Targets, chain, staged, to_io};
use crate::storage::distance::TargetDistance;

/// The limit on messages about failed copies.
const REPORTED_MAX: usize = 100;
/// The retry delay for a fallback copy that could not be opened.
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// The facts about one copy, from the zone's state.
pub(super) struct KnownCopy {
    id: CopyId,
    target: TargetId,
    alias: ZoneAlias,
    state: CopyState,
    /// Empty: the zone has no key to it.
    sealed_dek: Vec<u8>,
    /// The copy id and alias in its header.
    named: RelayOrigin,
    expected: ExpectedSector,
    /// Base64 of its header.
    header: Box<str>,
    stored_len: u64,
    /// Each request to its target is billed.
    in_bucket: bool,
}

impl KnownCopy {
    /// Whether only the owner's key opens the copy.
    pub fn is_keyless(&self) -> bool {
        self.sealed_dek.is_empty()
    }

    /// The copy's header as the zone's state has it.
    fn minted_header(&self) -> Option<Header> {
        let header = Header::from_used(&STANDARD.decode(&*self.header).ok()?).ok()?;
        if self.expected.header_hash == Some(header.hash()) { Some(header) } else { None }
    }

    /// Reads the copy's header: it names this copy, or the one whose bytes this copy repeats.
    fn read_header(&self, input: &dyn SectorIn) -> Result<Header, SectorReadError> {
        let header = read_header(input)?;
        if header.core().copy != self.named.copy || header.core().alias != self.named.alias {
            return Err(SectorReadError::Other("its header belongs to a different copy"));
        }
        Ok(header)
    }
}

struct CopyFailures {
    /// The message of the last failure.
    why: Text,
    damage: bool,
    owner_only: bool,
    /// Wrong bytes were read from it at least once.
    wrong: bool,
}

#[derive(Default)]
struct CopyProblems {
    of: HashMap<CopyId, CopyFailures>,
    /// The message of each copy's first failure, until a caller takes it.
    told: Vec<Text>,
}

/// A fallback copy.
enum FallbackCopy {
    Open(Arc<SectorRecords>),
    /// It could not be opened at this time.
    Failed(Instant),
}

pub(super) struct SectorCopies {
    targets: Targets,
    timeouts: HashMap<TargetId, Arc<CircuitBreaker>>,
    pub context: OpenerContext,
    state: Arc<State>,
    spare: Mutex<HashMap<CopyId, FallbackCopy>>,
    troubles: Mutex<CopyProblems>,
    pub read_bytes: Arc<AtomicU64>,
}

/// Builds a sector's trailer, as far as the zone's state knows it.
fn trailer_of(zone: ZoneId, sector: &RawSector) -> Option<Trailer> {
    Some(Trailer {
        format: 1,
        raw_id: sector.raw_id?,
        raw_len: sector.raw_len,
        segments: SectorLayout::of_raw(sector.raw_len)?.segments(),
        sector: sector.id,
        zone,
        checkpoint: sector.checkpoint,
        packer: NodeId::default(),
        epoch: 0,
        tar_len: sector.tar_len,
        seek_table: sector.seek_table,
        index: sector.index,
        system: sector.system,
        created_ms: sector.created_ms,
    })
}

/// Announces the reads that open a sector: perhaps its header, then seek table and trailer. `trailer` is the expected
/// one.
fn announce_opening(input: &dyn SectorIn, copy: &KnownCopy, trailer: &Trailer, with_header: bool) -> PrefetchGuard {
    let layout = SectorLayout::of_raw(trailer.raw_len)?;
    let (at, len) = trailer.seek_table;
    let first_segment = at / SEGMENT_LEN as u64;
    let end_segment = at.saturating_add(len).div_ceil(SEGMENT_LEN as u64).min(layout.segments());
    // The first piece is the header, and the segments follow.
    let header = if with_header { Some(layout.piece(0)) } else { None };
    let seek_table = (first_segment..end_segment).map(|segment| layout.piece(segment + 1));
    // Nobody reads the leaves, but they join seek table and trailer into one request.
    let saves_request = copy.in_bucket && layout.leaves_len() <= SEGMENT_LEN;
    let leaves = if saves_request { Some(layout.leaves_at()..layout.trailer_at()) } else { None };
    let end = std::iter::once(layout.trailer_at()..layout.file_len());
    input.announce(&mut header.into_iter().chain(seek_table).chain(leaves).chain(end), SEGMENTS_AHEAD)
}

/// Whether a failure shows that a copy's stored bytes are wrong or truncated. A missing file does not.
fn shows_wrong_bytes(failure: &SectorReadError) -> bool {
    match failure {
        SectorReadError::Io(e) => e.kind() == io::ErrorKind::UnexpectedEof,
        // The fault is in the zone's own key to the copy.
        SectorReadError::Key => false,
        _ => failure.is_damage(),
    }
}

impl SectorCopies {
    pub fn new(state: &Arc<State>, targets: Targets, context: OpenerContext) -> Self {
        let timeouts = targets.keys().map(|id| (*id, Arc::default())).collect();
        Self {
            targets,
            timeouts,
            context,
            state: state.clone(),
            spare: Mutex::default(),
            read_bytes: Arc::default(),
            troubles: Mutex::default(),
        }
    }

    pub fn of(&self, sector: SectorId) -> Vec<KnownCopy> {
        let Some(sector) = self.state.sectors.get(&sector) else { return Vec::new() };
        let known = |copy: &BackupCopy| KnownCopy {
            id: copy.id,
            target: copy.target,
            alias: copy.alias,
            state: copy.state,
            sealed_dek: STANDARD.decode(&copy.sealed_dek).unwrap_or_default(),
            named: copy.named(),
            expected: ExpectedSector {
                sector: Some(copy.sector),
                raw_id: sector.raw_id,
                header_hash: Some(copy.header_hash),
            },
            header: copy.header.as_str().into(),
            stored_len: copy.stored_len,
            in_bucket: self.state.targets.get(&copy.target).is_some_and(|t| t.url.starts_with("s3")),
        };
        self.state.copies.of(sector.id).map(known).collect()
    }

    /// A sector's trailer, rebuilt from the state. It is used if no copy has an intact one.
    fn trailer(&self, sector: SectorId) -> Option<Trailer> {
        let zone = self.state.zone.as_ref().map(|zone| zone.id).unwrap_or_default();
        trailer_of(zone, self.state.sectors.get(&sector)?)
    }

    pub fn known(&self, record: &BackupCopy) -> Result<KnownCopy, SectorReadError> {
        let known = self.of(record.sector).into_iter().find(|copy| copy.id == record.id);
        known.ok_or(SectorReadError::Other("the zone has no record of this copy"))
    }

    /// Readable copies of a sector: the nearest first, those on unresponsive targets last.
    fn in_order(&self, sector: SectorId) -> Vec<KnownCopy> {
        let mut all = self.of(sector);
        all.retain(|copy| !matches!(copy.state, CopyState::Open | CopyState::Abandoned));
        // A copy that is known to be damaged comes last: some of it may still be read.
        all.sort_by_key(|copy| (copy.state != CopyState::Stored, self.is_silent(copy), self.distance(copy)));
        all
    }

    fn distance(&self, copy: &KnownCopy) -> TargetDistance {
        match self.targets.get(&copy.target) {
            Some(target) => TargetDistance::to(&**target, &self.state, self.context.node),
            // The state directory may have staged the copy of another node's disk.
            None if self.state.targets.get(&copy.target).is_some_and(|t| t.is_disk()) => TargetDistance::OwnDisk,
            None => TargetDistance::Server,
        }
    }

    fn is_silent(&self, copy: &KnownCopy) -> bool {
        self.timeouts.get(&copy.target).is_some_and(|p| p.is_silent())
    }

    /// A copy's stored bytes: from a private file, from its target, or from the spool. `policy` applies to the reads.
    fn input(&self, copy: &KnownCopy, policy: AskPolicy) -> Result<Arc<dyn SectorIn>, SectorReadError> {
        if let Some(file) = self.context.private.get(&copy.id) {
            return Ok(file.clone());
        }
        let Some(target) = self.targets.get(&copy.target) else {
            let staged =
                staged(&self.context.home, copy.id).ok_or_else(|| io::Error::other(t!("its target is unreachable")))?;
            return Ok(Arc::new(staged));
        };
        let open = || {
            target
                .reader(copy.alias, copy.id)
                .map(|reader| CopyInput::counting(reader, self.read_bytes.clone()))
                .map_err(to_io)
        };
        match self.timeouts.get(&copy.target) {
            Some(timeouts) if policy != AskPolicy::Always => {
                let input = timeouts.ask(AskPolicy::AfterPause, open)?;
                Ok(Arc::new(BreakerInput { input, timeouts: timeouts.clone(), policy }))
            }
            _ => Ok(Arc::new(open()?)),
        }
    }

    /// A copy's stored bytes, and the header that they begin with.
    fn begin(&self, copy: &KnownCopy, policy: AskPolicy) -> Result<(Arc<dyn SectorIn>, Header), SectorReadError> {
        let input = self.input(copy, policy)?;
        let header = copy.read_header(&*input)?;
        Ok((input, header))
    }

    /// The encrypted bytes of one copy. Only its header is verified.
    pub fn sealed(&self, copy: &KnownCopy) -> Result<Arc<dyn SectorIn>, SectorReadError> {
        let (input, header) = self.begin(copy, AskPolicy::Always)?;
        header.verify(&self.context.owner_sign_public)?;
        if let Some(minted_hash) = copy.expected.header_hash
            && minted_hash != header.hash()
        {
            return Err(SectorReadError::Other("its header differs from the one originally created"));
        }
        Ok(input)
    }

    /// A copy's data key: from the state, or from its header if only the owner can open it.
    fn dek(&self, copy: &KnownCopy, header: &Header) -> Result<Secret32, SectorReadError> {
        if !copy.is_keyless() {
            return self.context.keys.open_dek(copy.id, &copy.sealed_dek).map_err(|_| SectorReadError::Key);
        }
        let Some(owner) = &self.context.owner else { return Err(SectorReadError::OwnerOnly) };
        // Verify before the private key is used: anybody with the public key could have made this header.
        header.verify(&self.context.owner_sign_public)?;
        let core = header.core();
        owner
            .unwrap(&core.owner_fingerprint, header.wrapped(), &core.label().0)
            .map_err(|_| SectorReadError::Other("its key is not encrypted for this owner"))
    }

    /// Opens one copy, and verifies its header, key, trailer and seek table.
    pub fn open(&self, copy: &KnownCopy, policy: AskPolicy) -> Result<(Header, SectorReader), SectorReadError> {
        if copy.is_keyless() && self.context.owner.is_none() {
            return Err(SectorReadError::OwnerOnly);
        }
        let input = self.input(copy, policy)?;
        let trailer = copy.expected.sector.and_then(|sector| self.trailer(sector));
        // Checks and audits read the stored header. A reader of content saves that request where it is billed.
        let skips_stored_header = copy.in_bucket && policy != AskPolicy::Always;
        let minted = if skips_stored_header { copy.minted_header() } else { None };
        let _ahead = match &trailer {
            Some(trailer) => announce_opening(&*input, copy, trailer, minted.is_none()),
            None => None,
        };
        let header = match minted {
            Some(header) => header,
            None => copy.read_header(&*input)?,
        };
        let dek = self.dek(copy, &header)?;
        let reader = SectorReader::open(input, &header, &self.context.owner_sign_public, &dek, &copy.expected)?;
        Ok((header, reader))
    }

    /// The readable records of one copy, even if others are damaged.
    pub fn records(&self, copy: &KnownCopy, policy: AskPolicy) -> Result<SectorRecords, SectorReadError> {
        let (input, header) = match copy.minted_header() {
            Some(header) => (self.input(copy, policy)?, header),
            None => self.begin(copy, policy)?,
        };
        let dek = self.dek(copy, &header)?;
        let layout = SectorLayout::of_file(copy.stored_len).ok_or(SectorReadError::Length(copy.stored_len))?;
        Ok(SectorRecords::new(input, &header, &dek, layout))
    }

    /// The cached records of a fallback copy. `None` during the retry delay after a failure.
    fn spare(&self, copy: &KnownCopy) -> Option<Result<Arc<SectorRecords>, SectorReadError>> {
        match self.spare.lock().get(&copy.id) {
            Some(FallbackCopy::Open(records)) => return Some(Ok(records.clone())),
            Some(FallbackCopy::Failed(at)) if at.elapsed() < RETRY_AFTER => return None,
            _ => {}
        }
        // Without the lock: a slow target holds up only those who need it.
        let opened = self.records(copy, AskPolicy::AfterPause).map(Arc::new);
        let spare = match &opened {
            Ok(records) => FallbackCopy::Open(records.clone()),
            // The target's circuit breaker decides when to retry.
            Err(_) if self.is_silent(copy) => return Some(opened),
            Err(_) => FallbackCopy::Failed(Instant::now()),
        };
        let mut spares = self.spare.lock();
        if spares.len() >= OPEN_MAX {
            spares.clear();
        }
        spares.insert(copy.id, spare);
        Some(opened)
    }

    fn others(self: &Arc<Self>, sector: SectorId, copy: &KnownCopy) -> Arc<dyn OtherCopies> {
        Arc::new(FallbackReader { copies: self.clone(), sector, own: copy.id })
    }

    /// Opens a sector from the first copy that opens, or else pieces it together from the intact parts of all copies.
    pub fn any(self: &Arc<Self>, sector: SectorId) -> Result<SectorReader, NoReadableCopy> {
        let all = self.in_order(sector);
        for copy in &all {
            match self.open(copy, AskPolicy::UnlessSilent) {
                Ok((_, reader)) => return Ok(reader.with_others(self.others(sector, copy))),
                Err(e) => self.note(copy, &e),
            }
        }
        for copy in &all {
            if let Ok(joined) = self.join(sector, copy) {
                return Ok(joined);
            }
        }
        Err(self.nothing(sector, None))
    }

    /// Opens one copy, with a fallback to the others for its damaged parts.
    pub fn with_others(self: &Arc<Self>, sector: SectorId, copy: &KnownCopy) -> Result<SectorReader, SectorReadError> {
        match self.open(copy, AskPolicy::UnlessSilent) {
            Ok((_, reader)) => Ok(reader.with_others(self.others(sector, copy))),
            Err(e) if e.is_damage() => {
                self.note(copy, &e);
                self.join(sector, copy).map_err(|_| e)
            }
            Err(e) => Err(e),
        }
    }

    /// Opens a damaged copy with the trailer from the state, and a fallback to the others.
    fn join(self: &Arc<Self>, sector: SectorId, copy: &KnownCopy) -> Result<SectorReader, SectorReadError> {
        let trailer = self.trailer(sector).ok_or(SectorReadError::Other("it was never completely written"))?;
        SectorReader::join(self.records(copy, AskPolicy::UnlessSilent)?, self.others(sector, copy), trailer)
    }

    fn troubles(&self) -> MutexGuard<'_, CopyProblems> {
        self.troubles.lock()
    }

    /// Records a failure of a copy. Only its first failure yields a message.
    fn note(&self, copy: &KnownCopy, e: &SectorReadError) {
        let target = self.state.targets.get(&copy.target).map_or("", |t| &t.name);
        let why = t!("copy {} on target {target}: {}", copy.id, chain(e));
        if copy.state == CopyState::Stored {
            self.context.suspects.note(copy.id, e);
        }
        let mut wrong = shows_wrong_bytes(e);
        let mut troubles = self.troubles();
        if let Some(earlier) = troubles.of.get(&copy.id) {
            wrong |= earlier.wrong;
        } else if troubles.told.len() < REPORTED_MAX {
            troubles.told.push(why.clone());
        }
        troubles.of.insert(copy.id, CopyFailures { why, damage: e.is_damage(), owner_only: e.is_owner_only(), wrong });
    }

    /// Messages about the copies that have failed since the last call.
    pub fn take_reported(&self) -> Vec<Text> {
        std::mem::take(&mut self.troubles().told)
    }

    /// Copies of a sector of which wrong bytes were read.
    pub fn wrong(&self, sector: SectorId) -> Vec<CopyId> {
        let troubles = self.troubles();
        let all = self.state.copies.of(sector).map(|c| c.id);
        all.filter(|id| troubles.of.get(id).is_some_and(|issue| issue.wrong)).collect()
    }

    /// The error for a sector that no copy can supply. `failed` is the error of a read, if the sector was open.
    pub fn nothing(&self, sector: SectorId, failed: Option<&SectorReadError>) -> NoReadableCopy {
        let all = self.in_order(sector);
        let troubles = self.troubles();
        let known: Vec<&CopyFailures> = all.iter().filter_map(|copy| troubles.of.get(&copy.id)).collect();
        let mut why: Vec<Text> = known.iter().map(|t| t.why.clone()).collect();
        let mut damage = all.is_empty() || known.iter().any(|t| t.damage);
        let mut owner_only = known.iter().any(|t| t.owner_only);
        match failed {
            Some(e) if why.is_empty() => {
                damage = e.is_damage();
                owner_only = e.is_owner_only();
                why.push(chain(e));
            }
            None if all.is_empty() => why.push(t!("it has no stored copy")),
            _ => {}
        }
        let what = if failed.is_some() { "part of sector" } else { "sector" };
        NoReadableCopy {
            why: t!("cannot read {what:t} {sector}: {}", Text::join(why.iter(), "; ")),
            damage,
            owner_only,
        }
    }
}

/// The fallback for a reader of the copy `own`.
struct FallbackReader {
    copies: Arc<SectorCopies>,
    sector: SectorId,
    own: CopyId,
}

impl OtherCopies for FallbackReader {
    fn instead(&self, failed: SectorReadError, read: &mut ReadRecords<'_>) -> Result<(), SectorReadError> {
        let all = self.copies.in_order(self.sector);
        if let Some(own) = all.iter().find(|copy| copy.id == self.own) {
            self.copies.note(own, &failed);
        }
        for copy in &all {
            // The reader's own copy is retried only if its target is unresponsive: then it may have been skipped.
            let has_just_failed = copy.id == self.own && !self.copies.is_silent(copy);
            if has_just_failed {
                continue;
            }
            let Some(spare) = self.copies.spare(copy) else { continue };
            match spare.and_then(|records| read(&records)) {
                Ok(()) => return Ok(()),
                Err(e) => self.copies.note(copy, &e),
            }
        }
        Err(failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fault_in_the_stored_bytes_counts_as_wrong_bytes() {
        for (failure, expected) in [
            (SectorReadError::Io(io::ErrorKind::UnexpectedEof.into()), true),
            (SectorReadError::Segment(0), true),
            (SectorReadError::Io(io::ErrorKind::NotFound.into()), false),
            (SectorReadError::Key, false),
            (SectorReadError::OwnerOnly, false),
        ] {
            assert_eq!(shows_wrong_bytes(&failure), expected, "{failure:?}");
        }
    }
}
