//! The `file://` adapter: a directory on a local, removable or network disk. `docs/dev/format.md` section 1 has the
//! layout.
//!
//! Such a disk can vanish at any time, and leave an empty mount point or another disk at its path. So the directory
//! stays open while a [`DirectoryTarget`] lives, and every path is walked from there without following links. Before an
//! operation the path is opened again and compared, and the marker file is read. If either differs, the operation is
//! [`TargetError::Unplugged`] and writes nothing.
//!
//! An open target keeps its disk from a clean unmount, and a disk that was plugged in again needs a new
//! [`DirectoryTarget::open`]. So a zone uses a `DiskTarget`, which opens the directory for each call.

mod closed;
mod dir;
mod disk_scheduling;
mod incoming;
mod last_write;
mod marker;
mod near;
mod parity;
mod pieces;
mod repair;
mod replaced;
pub(crate) mod setup;
mod space;
#[cfg(test)]
pub(crate) mod tests;
mod trash;
mod versions;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use parking_lot::Mutex;
use zoneward_base::fsx;
use zoneward_base::ids::{CopyId, TargetId, ZoneAlias};
use zoneward_base::limits::CLASS_LOG2_MAX;
use zoneward_base::message::Text;

pub(crate) use self::closed::ClosedDirectory;
use self::dir::{DIRECTORY, FoundFile, LINK, TakenFile, TargetDir, file_stat, sync_each};
use self::incoming::DirectoryIncoming;
use self::repair::DirectoryReader;
pub use self::repair::{has_any_file_to_rewrite, has_files_to_rewrite};
pub(crate) use self::replaced::ReplacedVersion;
pub(crate) use self::trash::RemovedFile;
use crate::errors::{Op, TargetError};
use crate::limits::{FAT_CLASS_LOG2_MAX, REPLACED_MAX};
use crate::marker::ExistingTargetPolicy;
use crate::target::{
    BeginOptions, Capabilities, IncomingSector, JournalSupport, Journals, ObjectName, ParityWork, RepairedFile,
    SectorListing, Target, TargetReader, Upkeep, Versioning, object_fits,
};
use crate::transfer::net::object_names::{exact, ids};
use crate::url::Url;

const ZONES: &str = "zones";
const SECTORS: &str = "sectors";
const INCOMING: &str = "incoming";
const REMOVED: &str = "removed";
const PARITY: &str = "parity";
const SUFFIX: &str = ".zws";

/// The points at which a test can kill the process (`fsx::point`), in the order of a seal.
pub const FAIL_POINTS: [&str; 4] =
    ["target-seal:before", "target-seal:synced", "target-seal:renamed", "target-object:before-rename"];

pub struct DirectoryTarget {
    shared: Arc<OpenDirectory>,
}

/// State that the target and its open sectors share.
struct OpenDirectory {
    path: PathBuf,
    url: String,
    id: TargetId,
    root: TargetDir,
    disk: Arc<DirectoryState>,
}

/// State that outlasts an open directory.
struct DirectoryState {
    /// One object is replaced at a time within this process; other processes are kept out by a lock on the file.
    objects: Mutex<()>,
    /// The largest sector class that the disk is known to accept.
    largest: AtomicU8,
    /// Bytes that were taken from the reserve on a full disk, and are not given back yet.
    lent: AtomicU64,
    /// Bytes of the longest zone metadata announced.
    system_len: AtomicU64,
}

/// The subject of an operation, for messages.
enum OpSubject {
    Sector(CopyId),
    Incoming(CopyId),
    Shard(CopyId),
    Object(ObjectName, ZoneAlias),
    Dir(&'static str, ZoneAlias),
    Zone(ZoneAlias),
    Zones,
}

impl fmt::Display for OpSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OpSubject::Sector(copy) => t!("sector {copy}").fmt(f),
            OpSubject::Incoming(copy) => t!("incoming sector {copy}").fmt(f),
            OpSubject::Shard(copy) => t!("the directory {} of sector {copy}", shard(*copy)).fmt(f),
            OpSubject::Object(name, alias) => write!(f, "{ZONES}/{alias}/{}", name.file_name()),
            OpSubject::Dir(name, alias) => write!(f, "{ZONES}/{alias}/{name}"),
            OpSubject::Zone(alias) => write!(f, "{ZONES}/{alias}"),
            OpSubject::Zones => f.write_str(ZONES),
        }
    }
}

fn shard(copy: CopyId) -> String {
    copy.to_string().chars().take(2).collect()
}

fn sector_file(copy: CopyId) -> String {
    format!("{copy}{SUFFIX}")
}

impl OpenDirectory {
    /// Whether this is still the same directory with the same marker.
    fn check(&self, op: Op) -> Result<(), TargetError> {
        let away = |reason: &Text| TargetError::Unplugged { op, what: self.url.clone(), reason: reason.to_owned() };
        let now = open_again(op, &self.path, &self.url)?;
        if !now.is(&self.root).map_err(|e| TargetError::from_io(op, &self.url, e))? {
            return Err(away(&t!("it was replaced by a different directory")));
        }
        match marker::read_repaired(&self.root, Some(self.id), op, &self.url)? {
            None => Err(away(&t!("its zoneward-target.json is missing"))),
            Some(id) if id != self.id => Err(away(&t!("its zoneward-target.json belongs to a different target"))),
            Some(_) => Ok(()),
        }
    }

    /// The folder of a zone, created if missing. The error names the directory concerned.
    fn make_zone(&self, alias: ZoneAlias) -> Result<TargetDir, (OpSubject, io::Error)> {
        let zones = self.root.make(ZONES).map_err(|e| (OpSubject::Zones, e))?;
        zones.make(&alias.to_string()).map_err(|e| (OpSubject::Zone(alias), e))
    }

    /// The folder of a zone, or one in it, if it is there.
    fn find(&self, op: Op, alias: ZoneAlias, name: Option<&'static str>) -> Result<Option<TargetDir>, TargetError> {
        let Some(zones) = opened(op, OpSubject::Zones, self.root.open(ZONES))? else { return Ok(None) };
        let zone = opened(op, OpSubject::Zone(alias), zones.open(&alias.to_string()))?;
        match (zone, name) {
            (Some(zone), Some(name)) => opened(op, OpSubject::Dir(name, alias), zone.open(name)),
            (zone, _) => Ok(zone),
        }
    }

    /// The directory that holds a sealed sector, if it is there.
    fn find_shard(&self, op: Op, alias: ZoneAlias, copy: CopyId) -> Result<Option<TargetDir>, TargetError> {
        match self.find(op, alias, Some(SECTORS))? {
            Some(sectors) => opened(op, OpSubject::Shard(copy), sectors.open(&shard(copy))),
            None => Ok(None),
        }
    }
}

/// Opens the directory of a target that was open before.
fn open_again(op: Op, path: &Path, url: &str) -> Result<TargetDir, TargetError> {
    TargetDir::open_path(path).map_err(|e| match e.kind() {
        io::ErrorKind::NotFound => {
            TargetError::Unplugged { op, what: url.to_owned(), reason: t!("its directory is missing") }
        }
        _ => TargetError::from_io(op, url, e),
    })
}

impl DirectoryState {
    /// The capabilities on a disk with this space: its free bytes, and whether it is FAT. An unavailable disk has none.
    fn capabilities(&self, room: Option<(u64, bool)>) -> Capabilities {
        let is_fat = matches!(room, Some((_, true)));
        let most = if is_fat { FAT_CLASS_LOG2_MAX } else { CLASS_LOG2_MAX };
        Capabilities {
            fixed_sectors: false,
            max_class_log2: self.largest.load(Ordering::SeqCst).min(most),
            resume: true,
            direct_write: true,
            ordered_write: true,
            free_bytes: room.map(|(free, _)| free),
            proves: false,
            journals: JournalSupport::Appends,
        }
    }
}

/// A missing directory is not an error.
fn opened(op: Op, place: OpSubject, dir: io::Result<TargetDir>) -> Result<Option<TargetDir>, TargetError> {
    match dir {
        Ok(dir) => Ok(Some(dir)),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(TargetError::from_io(op, place, e)),
    }
}

/// The names in a directory. One that is not UTF-8 cannot be ours, and comes as `None`.
fn names(op: Op, place: &OpSubject, dir: &TargetDir) -> Result<Vec<Option<String>>, TargetError> {
    let names = dir.names().map_err(|e| TargetError::from_io(op, place, e))?;
    let limit = crate::limits::NAMES_MAX as u64;
    let names = names.ok_or_else(|| TargetError::TooLarge { op, what: place.to_string(), len: limit + 1, limit })?;
    Ok(names.into_iter().map(|n| n.into_string().ok()).collect())
}

impl DirectoryTarget {
    pub fn path_of(alias: ZoneAlias, copy: CopyId) -> PathBuf {
        [ZONES, &alias.to_string(), SECTORS, &shard(copy), &sector_file(copy)].iter().collect()
    }

    /// Makes a directory a target: an existing one, empty or not, or a new one. A directory that already has this id is
    /// opened; one with another id is handled according to `existing`.
    pub fn create(path: &Path, id: TargetId, existing: ExistingTargetPolicy) -> Result<Self, TargetError> {
        let (path, url) = named(Op::CreateTarget, path)?;
        make_path(&path).map_err(|e| TargetError::from_io(Op::CreateTarget, &url, e))?;
        let root = TargetDir::open_path(&path).map_err(|e| TargetError::from_io(Op::CreateTarget, &url, e))?;
        if marker::read_repaired(&root, Some(id), Op::CreateTarget, &url)?.is_none() {
            marker::write(&root, id, &url)?;
        }
        match marker::read_repaired(&root, Some(id), Op::CreateTarget, &url)? {
            Some(found) if found == id || existing == ExistingTargetPolicy::Adopt => {
                let target = Self::open(&path, Some(found))?;
                target.shared.keep_reserve();
                Ok(target)
            }
            Some(found) => Err(TargetError::OtherTarget { op: Op::CreateTarget, what: url, found }),
            None => Err(TargetError::Busy { op: Op::CreateTarget, what: url }),
        }
    }

    /// Opens a target. With an id, another target's marker is refused; without, the marker gives the id.
    pub fn open(path: &Path, id: Option<TargetId>) -> Result<Self, TargetError> {
        let op = Op::OpenTarget;
        let (path, url) = named(op, path)?;
        let away = |reason: Text| TargetError::Unplugged { op, what: url.clone(), reason };
        let root = match TargetDir::open_path(&path) {
            Ok(root) => root,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Err(away(t!("there is no such directory"))),
            Err(e) => return Err(TargetError::from_io(op, &url, e)),
        };
        let found = marker::read_repaired(&root, id, op, &url)?
            .ok_or_else(|| away(t!("the directory contains no {}", marker::NAME)))?;
        if let Some(id) = id
            && id != found
        {
            return Err(away(t!("the directory is target {found}, not {id}")));
        }
        let largest = AtomicU8::new(space::largest(&root));
        let disk = Arc::new(DirectoryState {
            objects: Mutex::new(()),
            largest,
            lent: AtomicU64::new(0),
            system_len: AtomicU64::new(0),
        });
        let shared = OpenDirectory { path, url, id: found, root, disk };
        Ok(Self { shared: Arc::new(shared) })
    }
}

/// The absolute path, and the URL that messages show.
fn named(op: Op, path: &Path) -> Result<(PathBuf, String), TargetError> {
    let url = Url::from_path(path).map_err(|e| TargetError::Io {
        op,
        what: "a directory target".into(),
        source: io::Error::new(io::ErrorKind::InvalidInput, e),
    })?;
    let text = url.to_string();
    Ok((std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).components().collect(), text))
}

/// Creates a directory and its parents, durably.
fn make_path(path: &Path) -> io::Result<()> {
    let mut missing = Vec::new();
    for dir in path.ancestors() {
        fsx::gate(fsx::FileCall::Stat)?;
        if dir.try_exists()? {
            break;
        }
        missing.push(dir);
    }
    fsx::create_target_dir(path, 0o700)?;
    for dir in missing {
        if let Some(parent) = dir.parent() {
            fsx::sync_dir(parent)?;
        }
    }
    Ok(())
}

impl Target for DirectoryTarget {
    fn id(&self) -> TargetId {
        self.shared.id
    }

    fn describe(&self) -> String {
        self.shared.url.clone()
    }

    fn capabilities(&self) -> Capabilities {
        let room = self.shared.check(Op::OpenTarget).ok().and_then(|()| self.shared.root.room().ok());
        self.shared.disk.capabilities(room)
    }

    fn begin(&self, alias: ZoneAlias, copy: CopyId, how: BeginOptions) -> Result<Box<dyn IncomingSector>, TargetError> {
        let open = || DirectoryIncoming::open(&self.shared, alias, copy, how.urgent);
        Ok(Box::new(if how.urgent { self.shared.with_space(open)? } else { open()? }))
    }

    fn discard_incoming(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError> {
        let op = Op::Discard;
        let what = OpSubject::Incoming(copy);
        let io = |e| TargetError::from_io(op, &what, e);
        self.shared.check(op)?;
        let Some(dir) = self.shared.find(op, alias, Some(INCOMING))? else { return Ok(()) };
        let name = copy.to_string();
        // The file is locked while it is removed, so that no writer loses an open file. A symbolic link has no writer,
        // and is removed without a lock.
        let _held = match dir.file_len(&name).map_err(io)? {
            None => return Ok(()),
            Some(Err(LINK)) => None,
            Some(_) => match dir.take(&name).map_err(io)? {
                TakenFile::Held(file, _) => Some(file),
                TakenFile::Busy => return Err(TargetError::Busy { op, what: what.to_string() }),
                TakenFile::Foreign(reason) => return Err(TargetError::Foreign { op, what: what.to_string(), reason }),
            },
        };
        dir.remove(&name).map_err(io)?;
        self.shared.tidy_parity(alias, copy);
        self.shared.keep_reserve();
        dir.sync().map_err(io)
    }

    fn list_incoming(&self, alias: ZoneAlias) -> Result<Vec<CopyId>, TargetError> {
        self.shared.check(Op::List)?;
        let Some(dir) = self.shared.find(Op::List, alias, Some(INCOMING))? else { return Ok(Vec::new()) };
        let names = names(Op::List, &OpSubject::Dir(INCOMING, alias), &dir)?;
        Ok(ids(names.iter().flatten()))
    }

    fn len(&self, alias: ZoneAlias, copy: CopyId) -> Result<Option<u64>, TargetError> {
        self.shared.check(Op::Read)?;
        let Some(dir) = self.shared.find_shard(Op::Read, alias, copy)? else { return Ok(None) };
        let what = OpSubject::Sector(copy);
        match dir.file_len(&sector_file(copy)).map_err(|e| TargetError::from_io(Op::Read, &what, e))? {
            None => Ok(None),
            // If the file is truncated, its parity may still know the true length.
            Some(Ok(file_len)) => match self.reader(alias, copy) {
                Ok(reader) => Ok(Some(reader.len())),
                Err(_) => Ok(Some(file_len)),
            },
            Some(Err(reason)) => Err(TargetError::Foreign { op: Op::Read, what: what.to_string(), reason }),
        }
    }

    fn reader(&self, alias: ZoneAlias, copy: CopyId) -> Result<Box<dyn TargetReader>, TargetError> {
        Ok(Box::new(DirectoryReader::open(&self.shared, alias, copy)?))
    }

    fn list(&self, alias: ZoneAlias) -> Result<SectorListing, TargetError> {
        let op = Op::List;
        self.shared.check(op)?;
        let mut out = SectorListing::default();
        let Some(sectors) = self.shared.find(op, alias, Some(SECTORS))? else { return Ok(out) };
        let place = OpSubject::Dir(SECTORS, alias);
        for name in names(op, &place, &sectors)? {
            let hex = |b: u8| b.is_ascii_digit() || (b'a'..=b'f').contains(&b);
            let Some(shard) = name.filter(|n| n.len() == 2 && n.bytes().all(hex)) else {
                out.foreign += 1;
                continue;
            };
            match sectors.open(&shard) {
                Ok(dir) => list_shard(&place, &shard, &dir, &mut out)?,
                Err(e) => match TargetError::from_io(op, &place, e) {
                    TargetError::Foreign { .. } => out.foreign += 1,
                    TargetError::NotFound { .. } => {}
                    e => return Err(e),
                },
            }
        }
        out.sectors.sort_unstable();
        Ok(out)
    }

    fn list_zones(&self) -> Result<Vec<ZoneAlias>, TargetError> {
        self.shared.check(Op::List)?;
        let Some(zones) = opened(Op::List, OpSubject::Zones, self.shared.root.open(ZONES))? else {
            return Ok(Vec::new());
        };
        Ok(ids(names(Op::List, &OpSubject::Zones, &zones)?.iter().flatten()))
    }

    fn remove(&self, alias: ZoneAlias, copy: CopyId) -> Result<(), TargetError> {
        self.remove_all(alias, &[copy])
    }

    fn remove_all(&self, alias: ZoneAlias, copies: &[CopyId]) -> Result<(), TargetError> {
        self.shared.check(Op::Remove)?;
        let failed = |copy, e| TargetError::from_io(Op::Remove, OpSubject::Sector(copy), e);
        let mut changed = Vec::new();
        for neighbours in copies.chunk_by(|a, b| shard(*a) == shard(*b)) {
            let Some(dir) = self.shared.find_shard(Op::Remove, alias, neighbours[0])? else { continue };
            for copy in neighbours {
                // Some file systems need space to remove something.
                self.urgently(|| dir.remove(&sector_file(*copy))).map_err(|e| failed(*copy, e))?;
            }
            changed.push(neighbours[0]);
        }
        // After all removals, so that the file system commits its journal once.
        for copy in changed {
            let Some(dir) = self.shared.find_shard(Op::Remove, alias, copy)? else { continue };
            self.urgently(|| dir.sync()).map_err(|e| failed(copy, e))?;
        }
        for copy in copies {
            self.shared.tidy_parity(alias, *copy);
        }
        self.shared.keep_reserve();
        Ok(())
    }

    fn put_object(&self, alias: ZoneAlias, name: ObjectName, bytes: &[u8]) -> Result<(), TargetError> {
        let _alone = self.shared.disk.objects.lock();
        self.replace_object(alias, name, bytes)
    }

    fn get_object(&self, alias: ZoneAlias, name: ObjectName, limit: u64) -> Result<Vec<u8>, TargetError> {
        let op = Op::GetObject;
        self.shared.check(op)?;
        let zone = self.shared.find(op, alias, None)?;
        content(op, OpSubject::Object(name, alias), zone.as_ref(), name.file_name(), limit)
    }

    fn journals(&self) -> &dyn Journals {
        self
    }

    fn upkeep(&self) -> &dyn Upkeep {
        self
    }

    fn versioning(&self) -> &dyn Versioning {
        self
    }
}

impl Upkeep for DirectoryTarget {
    fn lacks_parity(&self, alias: ZoneAlias, copy: CopyId) -> Result<bool, TargetError> {
        self.shared.lacks_parity(alias, copy)
    }

    fn parity(&self, alias: ZoneAlias, work: ParityWork) -> Result<Vec<RepairedFile>, TargetError> {
        self.shared.check(Op::Read)?;
        self.tend(alias, work).map_err(|e| TargetError::from_io(Op::Write, OpSubject::Dir(PARITY, alias), e))?;
        Ok(repair::mended(&self.shared.url, alias))
    }

    fn reserve_for(&self, _: ZoneAlias, system_len: u64) -> Result<(), TargetError> {
        self.shared.check(Op::Write)?;
        self.shared.reserve_for(system_len);
        Ok(())
    }

    fn reserve_is_whole(&self) -> Result<bool, TargetError> {
        space::reserve_is_whole(&self.shared.root).map_err(|e| TargetError::from_io(Op::Read, &self.shared.url, e))
    }
}

impl Versioning for DirectoryTarget {
    fn replaced_objects(&self, alias: ZoneAlias, name: ObjectName, limit: u64) -> Result<Vec<Vec<u8>>, TargetError> {
        let all = self.list_replaced(alias)?.into_iter().filter(|r| r.name == name && r.len <= limit);
        all.take(REPLACED_MAX).map(|r| self.replaced(alias, r)).collect()
    }
}

impl DirectoryTarget {
    /// Replaces an object atomically. The caller holds the lock `objects`.
    fn replace_object(&self, alias: ZoneAlias, name: ObjectName, bytes: &[u8]) -> Result<(), TargetError> {
        self.shared.with_space(|| self.replace_at_once(alias, name, bytes))
    }

    fn replace_at_once(&self, alias: ZoneAlias, name: ObjectName, bytes: &[u8]) -> Result<(), TargetError> {
        let op = Op::PutObject;
        let what = OpSubject::Object(name, alias);
        let io = |e| TargetError::from_io(op, &what, e);
        object_fits(&what.to_string(), bytes.len() as u64)?;
        self.shared.check(op)?;
        let zones = self.shared.root.make(ZONES).map_err(io)?;
        let zone = zones.make(&alias.to_string()).map_err(io)?;
        // Written in incoming, where leftovers of a crash are expected; the next put takes the same name.
        let incoming = zone.make(INCOMING).map_err(io)?;
        let file = match incoming.take(name.file_name()).map_err(io)? {
            TakenFile::Held(file, _) => file,
            TakenFile::Busy => return Err(TargetError::Busy { op, what: what.to_string() }),
            TakenFile::Foreign(reason) => return Err(TargetError::Foreign { op, what: what.to_string(), reason }),
        };
        if let Some(Err(reason @ DIRECTORY)) = zone.file_len(name.file_name()).map_err(io)? {
            return Err(TargetError::Foreign { op, what: what.to_string(), reason });
        }
        marker::replace_content(&file, bytes).map_err(io)?;
        fsx::point("target-object:before-rename");
        incoming.rename(name.file_name(), &zone, name.file_name()).map_err(io)?;
        sync_each(&[&incoming, &zone, &zones, &self.shared.root]).map_err(io)
    }
}

/// The content of a small file in a directory, if both are there.
fn content(op: Op, what: OpSubject, dir: Option<&TargetDir>, file: &str, limit: u64) -> Result<Vec<u8>, TargetError> {
    let what = what.to_string();
    let io = |e| TargetError::from_io(op, &what, e);
    let Some(dir) = dir else { return Err(TargetError::NotFound { op, what }) };
    let file = match dir.read(file).map_err(io)? {
        FoundFile::File(file, _) => file,
        FoundFile::Nothing => return Err(TargetError::NotFound { op, what }),
        FoundFile::Foreign(reason) => return Err(TargetError::Foreign { op, what, reason }),
    };
    let len = u64::try_from(file_stat(&file).map_err(io)?.st_size).unwrap_or(0);
    if len > limit {
        return Err(TargetError::TooLarge { op, what, len, limit });
    }
    let mut bytes = vec![0u8; len as usize];
    let got = fsx::read_full_at(&file, &mut bytes, 0).map_err(io)?;
    bytes.truncate(got);
    Ok(bytes)
}

/// Adds the sectors of one of the 256 directories to a listing.
fn list_shard(place: &OpSubject, shard: &str, dir: &TargetDir, out: &mut SectorListing) -> Result<(), TargetError> {
    for name in names(Op::List, place, dir)? {
        let copy = name
            .as_deref()
            .filter(|n| n.starts_with(shard))
            .and_then(|n| n.strip_suffix(SUFFIX))
            .and_then(exact::<CopyId>);
        let Some(copy) = copy else {
            out.foreign += 1;
            continue;
        };
        match dir
            .file_len(&sector_file(copy))
            .map_err(|e| TargetError::from_io(Op::List, OpSubject::Sector(copy), e))?
        {
            Some(Ok(len)) => out.sectors.push((copy, len)),
            Some(Err(_)) => out.foreign += 1,
            None => {}
        }
    }
    Ok(())
}
