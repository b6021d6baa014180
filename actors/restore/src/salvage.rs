//! The last resort, when catalogs or zone metadata are destroyed and a restore cannot find the files.
//! Sectors hold tar streams, so each file that is entirely in one can still be extracted by its member's name.
//!
//! Sectors are read newest first, and the first version of a path wins. Those whose time is destroyed come last. A
//! damaged segment is a gap, after which the reader looks for the next member.
//!
//! A member of doubtful age or origin never replaces a file: it is written beside it. Member names are not trusted, so
//! no link is followed, and `..` is refused. A file gets its name only when it is complete.

mod unknown;

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::{BTreeSet, HashSet};
use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::{self, AtFlags, Mode, OFlags, Timespec, Timestamps};
use zoneward_base::message::Text;
use zoneward_model::records::{Source, State};
use zoneward_sectors::crypto::sha256;
use zoneward_sectors::format::pax::{MemberKind, TarMember, TarReader};
use zoneward_sectors::format::salvage::{SalvageOrigin, members};
use zoneward_sectors::format::sector_reader::SectorRecords;
use zoneward_sectors::ids::{CheckpointId, CopyId, Digest, NodeId, SectorId, SourceId, TargetId, ZoneAlias};
use zoneward_sectors::keys::owner::OwnerKeys;
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_targets::Target;
use zoneward_zone::Zone;
use zoneward_zone::errors::{BadDestination, ZoneError};
use zoneward_zone::home::{io_at, real};
use zoneward_zone::util::paths::is_within;

use self::unknown::{OpenedCopy, SortedCopies};
use crate::recover::system::OpenTarget;

/// A file has this name until it is complete.
const UNFINISHED: &str = ".zoneward-salvage";
/// The suffix for an uncertain member, which must not replace an existing file.
const BESIDE: &[u8] = b".uncertain";
/// The most paths in each list of [`SalvageReport`].
const SAMPLES_MAX: usize = 1000;

/// A source whose newest backup could not be fully restored.
#[derive(Debug)]
pub struct SourceToSalvage {
    pub source: SourceId,
    pub path: Vec<u8>,
    /// The start of the backup that was restored instead. Members from then on replace its files.
    pub restored_ms: u64,
    /// That backup lacked files too, so older members fill in.
    pub has_gaps: bool,
}

#[derive(Debug, Default)]
pub struct SalvageReport {
    pub files: u64,
    pub bytes: u64,
    /// Some files that a gap truncated, or that could not be written, and why.
    pub failed: Vec<(Vec<u8>, Text)>,
    pub failed_count: u64,
    /// Some files that are older than the restored backup, because that lacked them.
    pub older: Vec<Vec<u8>>,
    pub older_count: u64,
    /// Some files that may be members of a stored tar file.
    pub uncertain: Vec<Vec<u8>>,
    pub uncertain_count: u64,
    /// Sectors of a backup whose record is destroyed.
    pub newer_sectors: u64,
    /// Segments that are damaged in every copy, and sectors of which no copy can be opened.
    pub gaps: u64,
    /// Some files from sectors whose time is destroyed. They may be newer or older than others.
    pub undated: Vec<Vec<u8>>,
    pub undated_count: u64,
    /// Files on the targets that no state knows, and whose header is destroyed.
    pub unopened: Vec<CopyId>,
    /// The folders that keep the files of several nodes apart.
    pub device_folders: BTreeSet<String>,
}

/// The components of a path. Members spell `postgres://main` with one slash.
fn parts(path: &[u8]) -> Vec<&[u8]> {
    path.split(|b| *b == b'/').filter(|part| !part.is_empty()).collect()
}

/// False for a path that could lead out of the output folder, and for Zoneward's own members.
fn is_users_path(parts: &[&[u8]]) -> bool {
    let Some(top) = parts.first() else { return false };
    let has_dots = parts.iter().any(|part| matches!(*part, b"." | b".."));
    !has_dots && *top != b".zoneward"
}

/// Makes and opens the folder of a file. It follows no link, because an earlier member may have planted one.
fn open_folder(root: &File, above: &[&[u8]]) -> io::Result<File> {
    let mut dir = root.try_clone()?;
    for name in above {
        match fs::mkdirat(&dir, *name, Mode::from(0o755)) {
            Ok(()) | Err(rustix::io::Errno::EXIST) => {}
            Err(e) => return Err(e.into()),
        }
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        dir = File::from(fs::openat(&dir, *name, flags, Mode::empty())?);
    }
    Ok(dir)
}

/// Errors are ignored, because some file systems have no owners or modes.
fn set_owner_and_mode(file: &File, member: &TarMember, more_rights: u32) {
    if rustix::process::geteuid().is_root() {
        let _ = std::os::unix::fs::fchown(file, Some(member.meta.uid), Some(member.meta.gid));
    }
    let _ = file.set_permissions(Permissions::from_mode(member.meta.mode & 0o777 | more_rights));
}

fn write_file(dir: &File, name: &[u8], member: &TarMember, reader: &mut TarReader<impl io::Read>) -> io::Result<()> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let file = File::from(fs::openat(dir, UNFINISHED, flags, Mode::from(0o600))?);
    let spans = match reader.sparse_map().map_err(io::Error::other)? {
        Some(map) => map.spans,
        None => vec![(0, member.size)],
    };
    let mut piece = vec![0; member.size.clamp(1, 1 << 20) as usize];
    for (start, end) in spans {
        for at in (start..end).step_by(piece.len()) {
            let len = (end - at).min(piece.len() as u64) as usize;
            reader
                .read_content(&mut piece[..len])
                .map_err(|_| io::Error::other(t!("part of it is irreparably damaged")))?;
            file.write_all_at(&piece[..len], at)?;
        }
    }
    file.set_len(member.real_size)?;
    set_owner_and_mode(&file, member, 0);
    let time = Timespec { tv_sec: member.meta.mtime.secs, tv_nsec: member.meta.mtime.nanos.into() };
    fs::futimens(&file, &Timestamps { last_access: time, last_modification: time })?;
    Ok(fs::renameat(dir, UNFINISHED, dir, name)?)
}

/// The sectors on the targets that the zone's state does not know. If the newest zone metadata is destroyed, they hold
/// the newest backup.
#[derive(Debug, Default)]
pub struct UnknownSectors {
    pub copies: Vec<(TargetId, CopyId)>,
    /// The targets that could not be listed, and why.
    pub unlisted: Vec<(TargetId, ZoneError)>,
}

impl UnknownSectors {
    pub fn of(zone: &Zone) -> Self {
        let mut all = Self::default();
        for id in zone.targets().keys().copied() {
            match zoneward_backup::copies::readded_target::unknown_on(zone, id) {
                Ok(copies) => all.copies.extend(copies.into_iter().map(|copy| (id, copy))),
                Err(e) => all.unlisted.push((id, e)),
            }
        }
        all
    }
}

/// The folder above a source's files, such as `laptop:`. It is empty unless another node has the same path.
fn label_of(zone: &Zone, source: &Source) -> Vec<u8> {
    let name = zone.state().name_on(zone.node(), source);
    if name == source.path {
        Vec::new()
    } else {
        name.split_inclusive(|b| *b == b':').next().unwrap_or_default().to_vec()
    }
}

fn is_in(path: &[u8], source: &[u8]) -> bool {
    let top = parts(source).join(&b'/');
    top.is_empty() || is_within(path, &top)
}

/// The sectors that were packed for a source. `None` if no other node has a source of the same path: then any sector
/// may serve.
fn own_sectors(state: &State, source: &Source) -> Option<BTreeSet<SectorId>> {
    if !state.sources_ever().any(|other| source.clashes(other)) {
        return None;
    }
    let mut all = BTreeSet::new();
    for layer in state.layers.values().filter(|layer| layer.source == source.id) {
        all.extend(layer.parts.iter().map(|part| part.sector));
        // Older sectors may be another node's, which had the same content.
        let is_new = |id: &&SectorId| state.sectors.get(id).is_some_and(|sector| sector.checkpoint == layer.checkpoint);
        all.extend(layer.refs.iter().flatten().filter(is_new));
    }
    Some(all)
}

fn segment_of(copy: &SectorRecords, i: u64) -> Option<Vec<u8>> {
    let mut plain = vec![0; copy.layout().segment_len(i)];
    copy.segment(i, &mut Vec::new(), &mut plain).ok().map(|()| plain)
}

struct Output<'a> {
    to: &'a Path,
    root: File,
    stop: &'a AtomicBool,
    written: HashSet<Digest>,
    done: SalvageReport,
}

/// The age of a member against the restored file of the same name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Age {
    /// It is newer.
    Replaces,
    /// It is older, and is used only if that file is missing.
    FillsIn,
    /// It is written beside that file, with this copy in its name.
    Unknown(CopyId),
}

/// The action for the member with a path: its age, and the folder above it. `None`: it is skipped.
type MemberSelector<'a> = &'a dyn Fn(&[u8]) -> Option<(Age, Vec<u8>)>;

/// The suffix that a member's file gets. It is empty if the file may take or replace its own name. `None`: the existing
/// file stays, and the member is skipped.
fn suffix_for(age: Age, origin: SalvageOrigin, is_name_taken: bool) -> Option<Vec<u8>> {
    if !is_name_taken {
        return Some(Vec::new());
    }
    match (age, origin) {
        (Age::Replaces, SalvageOrigin::Sector) => Some(Vec::new()),
        (Age::Replaces, SalvageOrigin::Uncertain) => Some(BESIDE.to_vec()),
        (Age::Unknown(copy), _) => Some(format!(".undated-{:.8}", copy.to_string()).into_bytes()),
        (Age::FillsIn, _) => None,
    }
}

fn count_and_sample<T>(samples: &mut Vec<T>, count: &mut u64, one: T) {
    *count += 1;
    if samples.len() < SAMPLES_MAX {
        samples.push(one);
    }
}

/// Fails if a folder is in the state directory of any zone. Restored files are not encrypted, and no backup holds a
/// state directory.
pub fn require_no_home(to: &Path) -> Result<(), ZoneError> {
    match zoneward_sectors::scan::state_dirs::around(&real(to)) {
        Some(_) => Err(ZoneError::Destination { to: to.to_owned(), why: BadDestination::InOtherHome }),
        None => Ok(()),
    }
}

impl<'a> Output<'a> {
    fn open(to: &'a Path, stop: &'a AtomicBool) -> Result<Self, ZoneError> {
        require_no_home(to)?;
        let root = File::open(to).map_err(io_at("open", to))?;
        Ok(Self { to, root, stop, written: HashSet::new(), done: SalvageReport::default() })
    }

    fn close(self) -> Result<SalvageReport, ZoneError> {
        fs::syncfs(&self.root).map_err(|e| io_at("write", self.to)(e.into()))?;
        Ok(self.done)
    }

    /// Writes one member, unless an existing entry must stay.
    fn put(
        &mut self,
        path: &[u8],
        member: &TarMember,
        age: Age,
        origin: SalvageOrigin,
        reader: &mut TarReader<impl io::Read>,
    ) -> io::Result<()> {
        let all = parts(path);
        let Some((name, above)) = all.split_last() else { return Ok(()) };
        let MemberKind::Entry(kind) = member.kind else { return Ok(()) };
        if age != Age::Replaces && kind != EntryKind::File {
            return Ok(());
        }
        let dir = open_folder(&self.root, above)?;
        let is_name_taken = fs::statat(&dir, *name, AtFlags::SYMLINK_NOFOLLOW).is_ok();
        let is_contested = is_name_taken && origin == SalvageOrigin::Uncertain;
        match kind {
            // It stays writable, because its files are still to come.
            EntryKind::Dir if !is_contested => set_owner_and_mode(&open_folder(&dir, &[name])?, member, 0o700),
            EntryKind::Symlink if !is_name_taken => fs::symlinkat(&member.link[..], &dir, *name)?,
            EntryKind::File => {
                let Some(suffix) = suffix_for(age, origin, is_name_taken) else { return Ok(()) };
                if let Err(e) = write_file(&dir, &[name, &suffix[..]].concat(), member, reader) {
                    let _ = fs::unlinkat(&dir, UNFINISHED, AtFlags::empty());
                    return Err(e);
                }
                let done = &mut self.done;
                done.files += 1;
                done.bytes += member.real_size;
                let written = [path, &suffix[..]].concat();
                match (origin, age) {
                    (SalvageOrigin::Uncertain, _) => {
                        count_and_sample(&mut done.uncertain, &mut done.uncertain_count, written)
                    }
                    (_, Age::FillsIn) => count_and_sample(&mut done.older, &mut done.older_count, written),
                    (_, Age::Unknown(_)) => count_and_sample(&mut done.undated, &mut done.undated_count, written),
                    (_, Age::Replaces) => {}
                }
            }
            _ => return Ok(()),
        }
        self.written.insert(sha256(&[path]));
        Ok(())
    }

    /// Extracts all files of the dated sectors, which only the owner's keys open: the newest first, and each path once.
    /// `folder_of` gives the folder above a node's path.
    fn take_dated(
        &mut self,
        sorted: &SortedCopies<'_>,
        owner: &OwnerKeys,
        folder_of: &dyn Fn(NodeId, &[u8]) -> Vec<u8>,
    ) -> Result<(), ZoneError> {
        self.done.unopened.extend(&sorted.unopened);
        for (place, copy) in sorted.dated.values().rev().copied() {
            let Some(OpenedCopy::Whole(reader)) = unknown::open(place, *copy, owner) else {
                self.done.unopened.push(*copy);
                continue;
            };
            let segment = |i| {
                let mut plain = vec![0; reader.layout().segment_len(i)];
                reader.read_segment(i, &mut Vec::new(), &mut plain).ok().map(|()| plain)
            };
            let outcome = |path: &[u8]| Some((Age::Replaces, folder_of(reader.trailer().packer, path)));
            let has_files = self.take((reader.layout().segments(), &segment), &outcome)?;
            if has_files {
                self.done.newer_sectors += 1;
            }
        }
        Ok(())
    }

    /// Like [`Self::take_dated`], for sectors without a time. They come last, and replace nothing.
    fn take_undated(
        &mut self,
        sorted: &SortedCopies<'_>,
        owner: &OwnerKeys,
        folder_of: &dyn Fn(NodeId, &[u8]) -> Vec<u8>,
    ) -> Result<(), ZoneError> {
        for (place, copy) in sorted.undated.iter().copied() {
            let Some(OpenedCopy::Undated(records, device)) = unknown::open(place, *copy, owner) else {
                self.done.unopened.push(*copy);
                continue;
            };
            let outcome = |path: &[u8]| Some((Age::Unknown(*copy), folder_of(device, path)));
            self.take((records.layout().segments(), &|i| segment_of(&records, i)), &outcome)?;
        }
        Ok(())
    }

    /// Extracts the selected files of one sector. Returns whether it had any.
    fn take(
        &mut self,
        (count, segment): (u64, &dyn Fn(u64) -> Option<Vec<u8>>),
        outcome: MemberSelector<'_>,
    ) -> Result<bool, ZoneError> {
        let lost = RefCell::new(HashSet::new());
        let stop = self.stop;
        let mut has_any = false;
        let segments = |i| {
            if stop.load(Ordering::Relaxed) {
                return Err(io::ErrorKind::Interrupted.into());
            }
            let found = segment(i);
            if found.is_none() {
                lost.borrow_mut().insert(i);
            }
            Ok(found)
        };
        let walked = members(&segments, count, &mut |member, origin, reader| {
            let all = parts(&member.name);
            if !is_users_path(&all) {
                return Ok(());
            }
            let mut path = all.join(&b'/');
            let Some((age, folder)) = outcome(&path) else { return Ok(()) };
            if !folder.is_empty() {
                path = [folder, path].join(&b'/');
            }
            // An undated version may be the newest, so it is written even if the path has one already.
            let is_dated = !matches!(age, Age::Unknown(_));
            if is_dated && self.written.contains(&sha256(&[&path])) {
                return Ok(());
            }
            has_any = true;
            match self.put(&path, member, age, origin, reader) {
                Err(e) if e.kind() != io::ErrorKind::StorageFull => {
                    let done = &mut self.done;
                    count_and_sample(&mut done.failed, &mut done.failed_count, (path, Text::of(&e)));
                    Ok(())
                }
                put => put,
            }
        });
        match walked {
            Err(e) if e.kind() == io::ErrorKind::Interrupted => return Err(ZoneError::Interrupted),
            walked => walked.map_err(io_at("write", self.to))?,
        }
        self.done.gaps += lost.into_inner().len() as u64;
        Ok(has_any)
    }
}

/// Writes the newest intact version of each file of these sources below `to`. With the owner's keys, it also writes all
/// files of the `unknown` sectors that are newer.
pub fn salvage(
    zone: &Zone,
    wanted: &[SourceToSalvage],
    unknown: Option<(&UnknownSectors, &OwnerKeys)>,
    to: &Path,
    stop: &AtomicBool,
) -> Result<SalvageReport, ZoneError> {
    let state = zone.state();
    let mut output = Output::open(to, stop)?;
    let Some((unknown, owner)) = unknown else {
        take_known(&mut output, zone, wanted)?;
        return output.close();
    };
    let place = |id| Some(OpenTarget::new(String::new(), zone.keys().alias(id), zone.targets().get(&id)?.clone()));
    let copies = Vec::from_iter(unknown.copies.iter().filter_map(|(id, copy)| Some((place(*id)?, *copy))));
    let newest_ms = state.newest().map_or(0, |checkpoint| checkpoint.started_ms);
    let sorted = SortedCopies::of(&copies, owner, &|reader| {
        let trailer = reader.trailer();
        trailer.created_ms >= newest_ms && !state.sectors.contains_key(&trailer.sector)
    });
    let folder_of = |device: NodeId, path: &[u8]| {
        let around = Vec::from_iter(state.sources_ever().filter(|source| is_in(path, &source.path)));
        let of_device = around.iter().find(|source| source.is_on(device));
        // A recovery has moved the sources of the replaced node to this one.
        let of_this_node = around.iter().find(|source| source.is_on(zone.node()));
        match of_device.or(of_this_node).or(around.first()) {
            Some(source) => label_of(zone, source),
            None => Vec::new(),
        }
    };
    output.take_dated(&sorted, owner, &folder_of)?;
    take_known(&mut output, zone, wanted)?;
    output.take_undated(&sorted, owner, &folder_of)?;
    output.close()
}

/// A requested source, with the facts that identify its members.
struct SoughtSource<'a> {
    wanted: &'a SourceToSalvage,
    label: Vec<u8>,
    own_sectors: Option<BTreeSet<SectorId>>,
}

impl SoughtSource<'_> {
    fn may_be_in(&self, sector: SectorId) -> bool {
        self.own_sectors.as_ref().is_none_or(|own| own.contains(&sector))
    }
}

/// Extracts the requested files from the sectors that the state knows, the newest first.
fn take_known(output: &mut Output<'_>, zone: &Zone, wanted: &[SourceToSalvage]) -> Result<(), ZoneError> {
    let state = zone.state();
    let opener = zone.opener();
    let since_ms = wanted.iter().map(|it| if it.has_gaps { 0 } else { it.restored_ms }).min().unwrap_or(u64::MAX);
    let with_content = state.sectors.values().filter(|sector| sector.is_sealed() && !sector.system);
    let mut sectors = Vec::from_iter(with_content.filter(|sector| sector.created_ms >= since_ms));
    sectors.sort_by_key(|sector| Reverse(sector.created_ms));
    let mut sources = Vec::new();
    for one in wanted {
        if let Some(source) = state.source_ever(one.source) {
            let label = label_of(zone, source);
            sources.push(SoughtSource { wanted: one, label, own_sectors: own_sectors(state, source) });
        }
    }
    for sector in sectors {
        let inside = Vec::from_iter(sources.iter().filter(|source| source.may_be_in(sector.id)));
        if inside.is_empty() {
            continue;
        }
        let copies = state.copies.of(sector.id).filter(|copy| !copy.is_open());
        let copies = Vec::from_iter(copies.filter_map(|copy| opener.records(copy).ok()));
        let segment = |i| copies.iter().find_map(|copy| segment_of(copy, i));
        let outcome = |path: &[u8]| {
            let source = inside.iter().find(|source| is_in(path, &source.wanted.path))?;
            if sector.created_ms >= source.wanted.restored_ms {
                Some((Age::Replaces, source.label.clone()))
            } else if source.wanted.has_gaps {
                Some((Age::FillsIn, source.label.clone()))
            } else {
                None
            }
        };
        let segment_count = match copies.first() {
            Some(copy) => copy.layout().segments(),
            // A sector of which no copy opens counts as one gap.
            None if sector.raw_len > 0 => 1,
            None => 0,
        };
        output.take((segment_count, &segment), &outcome)?;
    }
    Ok(())
}

/// Like [`salvage`], for a target whose zone metadata is all destroyed.
pub fn without_state(
    target: &Arc<dyn Target>,
    alias: ZoneAlias,
    owner: &OwnerKeys,
    to: &Path,
    stop: &AtomicBool,
) -> Result<SalvageReport, ZoneError> {
    let listed = target.list(alias)?.sectors.into_iter();
    let copies = Vec::from_iter(listed.map(|(copy, _)| (OpenTarget::new(String::new(), alias, target.clone()), copy)));
    let mut output = Output::open(to, stop)?;
    let sorted = SortedCopies::of(&copies, owner, &|_| true);
    let folders = sorted.folders();
    let folder_of = |device: NodeId, _: &[u8]| folders.get(&device).cloned().unwrap_or_default().into_bytes();
    output.take_dated(&sorted, owner, &folder_of)?;
    output.take_undated(&sorted, owner, &folder_of)?;
    output.done.device_folders = folders.values().filter(|folder| to.join(folder).exists()).cloned().collect();
    output.close()
}

/// The state as if a source of this backup had only the layers after its last unreadable one. Those list its newest
/// changes. `None` if no layer is unreadable, or the last one is.
pub fn with_last_changes(zone: &Zone, checkpoint: CheckpointId, source: SourceId) -> Option<State> {
    let opener = zone.opener();
    let is_readable =
        |layer| zone.catalogs(&opener).entries(&[layer]).is_ok_and(|mut all| all.all(|entry| entry.is_ok()));
    let mut state = zone.state().clone();
    let task = state.checkpoints.get_mut(&checkpoint)?.tasks.iter_mut().find(|task| task.source == source)?;
    let last_broken = task.layers.iter().rposition(|layer| !is_readable(*layer))?;
    task.layers.drain(..=last_broken);
    if task.layers.is_empty() { None } else { Some(state) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_newer_and_certain_member_replaces_a_file() {
        let copy = CopyId([0xab; 16]);
        let undated = format!(".undated-{:.8}", copy.to_string());
        for (age, origin, beside_a_file) in [
            (Age::Replaces, SalvageOrigin::Sector, Some("")),
            (Age::Replaces, SalvageOrigin::Uncertain, Some(".uncertain")),
            (Age::FillsIn, SalvageOrigin::Sector, None),
            (Age::FillsIn, SalvageOrigin::Uncertain, None),
            (Age::Unknown(copy), SalvageOrigin::Sector, Some(undated.as_str())),
            (Age::Unknown(copy), SalvageOrigin::Uncertain, Some(undated.as_str())),
        ] {
            assert_eq!(suffix_for(age, origin, true), beside_a_file.map(|suffix| suffix.as_bytes().to_vec()));
            assert_eq!(suffix_for(age, origin, false), Some(Vec::new()));
        }
    }

    #[test]
    fn members_with_dots_and_those_of_zoneward_are_not_written() {
        for (name, is_written) in [
            ("home/ann/a", true),
            ("/home//ann/..a", true),
            ("home/.zoneward", true),
            (".zoneward/index", false),
            ("home/../a", false),
            ("./a", false),
            ("/", false),
        ] {
            assert_eq!(is_users_path(&parts(name.as_bytes())), is_written, "{name}");
        }
    }
}
