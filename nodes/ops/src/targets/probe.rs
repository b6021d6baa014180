//! The single steps that try a target's abilities and speed. They leave nothing there.

use std::time::{Duration, Instant};

use serde::Serialize;
use utoipa::ToSchema;
use zoneward_backup::copies::bucket_locks::{self, ProtectionStatus};
use zoneward_backup::health::suspects::unlisted;
use zoneward_sectors::crypto::fill_random;
use zoneward_sectors::ids::{CopyId, ZoneAlias};
use zoneward_sectors::keys::keyfile::OwnerKeyFile;
use zoneward_targets::{Capabilities, ObjectName, Op, Target, TargetError, TargetReader};
use zoneward_zone::Zone;
use zoneward_zone::storage::recovery_check::{compare_middle, find_files, try_sample_sector};

/// Bytes of one write and one read.
const PIECE: usize = 1 << 20;
/// Bytes that show whether a target takes any.
const SAMPLE: usize = 64 << 10;

/// One thing that is tried.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = TargetTestStep)]
pub enum ProbeStep {
    #[default]
    Reach,
    /// The server has the key that it is known by.
    Fingerprint,
    Login,
    /// Whether other zones use the location.
    Content,
    Room,
    List,
    /// Whether it keeps what is deleted.
    Keep,
    Write,
    /// A piece from the middle of a sector comes back right.
    Range,
    Read,
    /// A recovery finds the zone's key file and its head.
    Recover,
    Add,
}

impl ProbeStep {
    /// The steps that try an open target, in their order.
    pub const OF_PROBE: [Self; 7] =
        [Self::Room, Self::List, Self::Keep, Self::Write, Self::Range, Self::Read, Self::Recover];
}

/// The result of a step that passed.
pub enum ProbeFinding {
    Can(Capabilities),
    Listed {
        sectors: usize,
        time: Duration,
    },
    Keeps(ProtectionStatus),
    Moved(TransferSample),
    /// The other zones that have a folder there.
    Zones(Vec<ZoneAlias>),
    /// Whether a range could be tried.
    Range(bool),
    /// A recovery could read the target.
    Recoverable,
    /// The step measures nothing, or had no sector to read.
    Nothing,
}

/// Bytes that were written or read, and the time for it.
pub struct TransferSample {
    pub len: u64,
    pub seconds: f64,
}

impl TransferSample {
    fn since(len: u64, begun: Instant) -> Self {
        Self { len, seconds: begun.elapsed().as_secs_f64().max(0.001) }
    }

    pub fn per_second(&self) -> u64 {
        (self.len as f64 / self.seconds) as u64
    }
}

/// A target under test. The zone need not have it yet.
#[derive(Clone, Copy)]
pub(super) struct TargetProbe<'a> {
    zone: &'a Zone,
    target: &'a dyn Target,
    alias: ZoneAlias,
    /// The zone's largest copy there.
    largest: Option<CopyId>,
    /// Bytes to write, and to read.
    size: u64,
}

impl<'a> TargetProbe<'a> {
    pub fn of(zone: &'a Zone, target: &'a dyn Target, size: u64) -> Self {
        let id = target.id();
        let stored = zone.state().copies.values().filter(|c| c.target == id && c.is_stored());
        Self {
            zone,
            target,
            alias: zone.keys().alias(id),
            largest: stored.max_by_key(|c| c.stored_len).map(|c| c.id),
            size,
        }
    }

    pub fn run(&self, step: ProbeStep) -> Result<ProbeFinding, TargetError> {
        let Self { target, alias, largest, size, .. } = *self;
        Ok(match (step, largest) {
            (ProbeStep::Room, _) => ProbeFinding::Can(target.capabilities()),
            (ProbeStep::List, _) => self.list()?,
            (ProbeStep::Keep, _) => ProbeFinding::Keeps(bucket_locks::known(target)?),
            (ProbeStep::Write, _) => ProbeFinding::Moved(write(target, alias, size)?),
            (ProbeStep::Range, _) => ProbeFinding::Range(self.range()?),
            (ProbeStep::Read, Some(copy)) => ProbeFinding::Moved(read(target, alias, copy, size)?),
            (ProbeStep::Recover, _) => self.recover()?,
            (ProbeStep::Read, None)
            | (ProbeStep::Reach | ProbeStep::Fingerprint | ProbeStep::Login | ProbeStep::Content | ProbeStep::Add, _) => {
                ProbeFinding::Nothing
            }
        })
    }

    /// Lists the zone's sectors, and fails if a stored copy is gone. A daemon then examines all copies that are not
    /// listed.
    fn list(&self) -> Result<ProbeFinding, TargetError> {
        let Self { zone, target, alias, .. } = *self;
        let begun = Instant::now();
        let listing = target.list(alias)?;
        let time = begun.elapsed();
        let missing: Vec<_> = unlisted(zone, target.id(), &listing).collect();
        for copy in &missing {
            zone.suspects().unlisted(*copy);
        }
        if let Some(copy) = missing.first() {
            target.reader(alias, *copy)?;
        }
        Ok(ProbeFinding::Listed { sectors: listing.sectors.len(), time })
    }

    /// Reads from the middle of a sector, as a restore does. A target without one gets a small temporary one. Returns
    /// `false` if that cannot be done, because it could not be removed again.
    fn range(&self) -> Result<bool, TargetError> {
        let Self { target, alias, largest, .. } = *self;
        if let Some(copy) = largest {
            let reader = target.reader(alias, copy)?;
            let mut start = vec![0; reader.len().min(SAMPLE as u64) as usize];
            reader.read_at(&mut start, 0)?;
            return compare_middle(target, alias, copy, &start).map(|()| true);
        }
        if bucket_locks::known(target)?.locks == Some(true) {
            return Ok(false);
        }
        try_sample_sector(target, alias)
    }

    /// Runs the first steps of a recovery, and fails if they miss a file that the zone has put there.
    fn recover(&self) -> Result<ProbeFinding, TargetError> {
        let found = find_files(self.target, self.alias)?;
        let record = self.zone.state().targets.get(&self.target.id());
        let missing = |name: ObjectName| TargetError::NotFound { op: Op::Read, what: name.file_name().into() };
        let has_key = found.keys.iter().any(|bytes| OwnerKeyFile::from_bytes(bytes).is_ok());
        if !has_key && record.is_some_and(|record| record.owner_key_hash.is_some()) {
            return Err(missing(ObjectName::OwnerKey));
        }
        if !found.has_head && record.is_some_and(|record| record.pointer.is_some()) {
            return Err(missing(ObjectName::Pointer));
        }
        Ok(ProbeFinding::Recoverable)
    }
}

/// Begins a sector and discards it. Returns whether the bytes arrived: a writer sends so few only when it is dropped.
pub fn takes_bytes(target: &dyn Target, alias: ZoneAlias) -> Result<bool, TargetError> {
    let copy = CopyId::random();
    let written = target.open(alias, copy).and_then(|sector| sector.write_at(0, &vec![0x5a; SAMPLE]));
    let arrived = written.and_then(|()| Ok(!target.capabilities().resume || target.open(alias, copy)?.offset() > 0));
    let discarded = target.discard_incoming(alias, copy);
    arrived.and_then(|arrived| discarded.map(|()| arrived))
}

/// Writes random data as a sector that is never sealed, resumes it once, and discards it.
fn write(target: &dyn Target, alias: ZoneAlias, size: u64) -> Result<TransferSample, TargetError> {
    let copy = CopyId::random();
    let begun = Instant::now();
    let mut piece = vec![0u8; PIECE];
    fill_random(&mut piece);
    let done = (|| {
        let mut at = 0;
        let mut cut = false;
        let mut sector = target.open(alias, copy)?;
        while at < size {
            let n = (size - at).min(PIECE as u64);
            sector.write_at(at, &piece[..n as usize])?;
            at += n;
            if at >= size / 2 && !cut {
                // Reopens once, as after an interruption. Bytes that the target did not keep are written again.
                cut = true;
                drop(sector);
                sector = target.open(alias, copy)?;
                at = sector.offset().min(at);
            }
        }
        drop(sector);
        Ok(TransferSample::since(size, begun))
    })();
    let cleared = target.discard_incoming(alias, copy);
    let moved = done.and_then(|moved| cleared.map(|()| moved))?;
    // Writes overlap, so the last ones can fail silently.
    if !takes_bytes(target, alias)? {
        let source = std::io::Error::other(t!("the uploaded data did not arrive"));
        return Err(TargetError::Denied { op: Op::Write, what: "a test sector".into(), source });
    }
    Ok(moved)
}

fn read(target: &dyn Target, alias: ZoneAlias, copy: CopyId, size: u64) -> Result<TransferSample, TargetError> {
    let reader = target.reader(alias, copy)?;
    let begun = Instant::now();
    Ok(TransferSample::since(read_some(&*reader, size, Duration::MAX)?, begun))
}

/// Reads up to `size` bytes of a sector, and ends early when the time is up. Returns how many it read.
pub fn read_some(reader: &dyn TargetReader, size: u64, time: Duration) -> Result<u64, TargetError> {
    let len = reader.len().min(size);
    let mut at = 0;
    let mut piece = vec![0u8; PIECE];
    let begun = Instant::now();
    while at < len && begun.elapsed() < time {
        let n = (len - at).min(PIECE as u64) as usize;
        reader.read_at(&mut piece[..n], at)?;
        at += n as u64;
    }
    Ok(at)
}
