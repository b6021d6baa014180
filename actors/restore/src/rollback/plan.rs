//! A rollback swaps whole directories by renaming. That is wrong, or fails half way, if a source holds a mount point or
//! the zone's own files, if another disk is mounted, or if the backup has only a part of the source.
//!
//! This file finds such cases before anything changes. Each source gets either a [`Swap`] or a reason why it is left
//! alone. A nested source goes back with the outer one. Excluded names at the top of a source stay where they are,
//! and `preserved.rs` finds the deeper ones. Planning only reads.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{Access, access};
use zoneward_backup::copies::keyless::closed;
use zoneward_base::message::Text;
use zoneward_model::records::{Source, State, Task};
use zoneward_sectors::ids::{CheckpointId, NodeId, SourceId};
use zoneward_sectors::path_display::show_path;
use zoneward_sectors::restore::{PrivilegeFilter, RestoreProgress};
use zoneward_sectors::scan::walk::{SkipReason, Walk, WalkError, WalkItem, WalkOptions};
use zoneward_sectors::tree::entry::{Entry, EntryKind};
use zoneward_sources::excludes::own::is_of_rollback;
use zoneward_sources::excludes::{left_out, restricted};
use zoneward_sources::kinds::folder::mounts::{away, in_words, mounts_in, mounts_of_path, on_other};
use zoneward_sources::link::as_led;
use zoneward_sources::{files_of, live_path};
use zoneward_targets::Url;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::real;
use zoneward_zone::mounts::probe::silent_in;
use zoneward_zone::util::paths::FOLDER_PREFIX;

use super::RollbackError;
use super::changes::{Changes, ComparisonDepth, Direction};
use super::intent_log::{DirAttributes, PathBytes, Swap, SwapStep};
use super::locations::{SourceLocation, SourceLocations};
use super::logs::{keep_with_databases, logs_of};
use super::preserved;
use super::space::{SpaceAndEntries, SpaceShortage, short};
use super::stage::{StoredSource, Totals};
use crate::{HeldSource, sources_of};

/// A source that would be rolled back.
#[derive(Debug)]
pub struct PlannedSwap {
    pub swap: Swap,
    /// When the checkpoint's version of it was read.
    pub as_of_ms: u64,
    pub notes: Vec<Text>,
    needs: SpaceAndEntries,
}

/// Why a source is not rolled back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SkipCause {
    /// The checkpoint does not hold it.
    NotHeld,
    /// It is no folder.
    Workload,
    /// Only these nodes can roll it back.
    Elsewhere(Vec<NodeId>),
    /// It is rolled back with this enclosing source.
    Along(Vec<u8>),
    /// The reason that prevents this node from rolling it back.
    Here(Text),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SkippedSource {
    pub source: SourceId,
    pub path: Vec<u8>,
    pub why: SkipCause,
}

impl SkippedSource {
    fn of(source: &Source, why: SkipCause) -> Self {
        Self { source: source.id, path: source.path.clone(), why }
    }
}

#[derive(Debug)]
pub struct RollbackPreview {
    pub checkpoint: CheckpointId,
    pub seq: u64,
    pub planned: Vec<PlannedSwap>,
    pub left: Vec<SkippedSource>,
    pub short: Vec<SpaceShortage>,
}

/// Plans a rollback to a checkpoint, and changes nothing.
pub fn outlook(
    zone: &Zone,
    checkpoint: CheckpointId,
    depth: ComparisonDepth,
    progress: &RestoreProgress,
) -> Result<RollbackPreview, RollbackError> {
    let state = zone.state();
    let seq = state.checkpoints.get(&checkpoint).map_or(0, |record| record.seq);
    let held = sources_of(zone, checkpoint);
    let places = SourceLocations::new(zone, checkpoint)?;
    let mut out = RollbackPreview { checkpoint, seq, planned: Vec::new(), left: Vec::new(), short: Vec::new() };
    let mut candidates: Vec<Candidate<'_>> = Vec::new();
    for source in state.sources.values() {
        match Candidate::of(source, &held, &places) {
            Ok(candidate) => candidates.push(candidate),
            Err(why) => out.left.push(SkippedSource::of(source, why)),
        }
    }
    // Outer sources come first: their swaps include the inner ones.
    candidates.sort_by(|a, b| a.location.place().cmp(b.location.place()));
    let mut swapped: Vec<(&Candidate<'_>, Swap)> = Vec::new();
    for candidate in &candidates {
        if let Some((outer, _)) = swapped.iter().find(|(outer, swap)| candidate.goes_with(outer, swap)) {
            out.left.push(SkippedSource::of(candidate.source, SkipCause::Along(outer.source.path.clone())));
            continue;
        }
        if let Some(why) = &candidate.location.stays {
            out.left.push(SkippedSource::of(candidate.source, SkipCause::Here(why.clone())));
            continue;
        }
        let others: Vec<&Candidate<'_>> = candidates.iter().filter(|it| it.source.id != candidate.source.id).collect();
        match plan_source(zone, seq, checkpoint, candidate, &others, depth, progress)? {
            Ok(planned) => {
                swapped.push((candidate, planned.swap.clone()));
                out.planned.push(planned);
            }
            Err(why) => out.left.push(SkippedSource::of(candidate.source, SkipCause::Here(why))),
        }
    }
    // A source that the checkpoint does not hold still moves with the one around it.
    for left in &mut out.left {
        let Some(source) = state.sources.get(&left.source) else { continue };
        let is_spared = swapped.iter().any(|(outer, _)| restricted::path_in(state, outer.source, source).is_some());
        if left.why != SkipCause::NotHeld || !source.is_on(zone.node()) || is_spared {
            continue;
        }
        let Some(path) = live_path(state, zone.node(), &left.path) else { continue };
        let place = real(&path);
        if let Some((outer, _)) = swapped.iter().find(|(outer, swap)| takes_along(&outer.real, swap, &place)) {
            left.why = SkipCause::Along(outer.source.path.clone());
        }
    }
    out.planned.sort_by_key(|planned| held.iter().position(|held| held.source == planned.swap.source));
    let needs: Vec<(PathBuf, SpaceAndEntries)> = out.planned.iter().map(|it| (it.swap.dir.path(), it.needs)).collect();
    out.short = short(&needs)?;
    Ok(out)
}

/// A source that this node can read, and the checkpoint holds.
struct Candidate<'a> {
    source: &'a Source,
    held: &'a HeldSource,
    places: &'a SourceLocations<'a>,
    location: &'a SourceLocation,
    /// Its location, links followed.
    real: PathBuf,
}

impl<'a> Candidate<'a> {
    fn of(source: &'a Source, held: &'a [HeldSource], places: &'a SourceLocations<'a>) -> Result<Self, SkipCause> {
        let state = places.zone.state();
        let me = places.zone.node();
        let Some(held) = held.iter().find(|held| held.source == source.id) else { return Err(SkipCause::NotHeld) };
        if state.bucket_of(&source.path).is_some() {
            return Err(SkipCause::Here(t!("it is a bucket: use zoneward restore with --in-place")));
        }
        if source.workload().is_some() {
            return Err(SkipCause::Workload);
        }
        if !state.can_read(me, source) {
            return Err(SkipCause::Elsewhere(state.readers(source).filter(|node| *node != me).collect()));
        }
        let Some(location) = places.of(source.id) else {
            return Err(SkipCause::Here(t!("it has no path on this node")));
        };
        // A link is followed to its present target, unless somebody else may have changed it.
        match &location.led {
            Ok(led) => Ok(Self { source, held, places, location, real: led.path.clone() }),
            Err(why) => Err(SkipCause::Here(why.clone())),
        }
    }

    /// Whether the swap of an outer source moves this one too: by its location in the checkpoint, or by its current
    /// one.
    fn goes_with(&self, outer: &Candidate<'_>, swap: &Swap) -> bool {
        let SourceLocations { zone, checkpoint, .. } = self.places;
        let outer_task = task_of(zone.state(), *checkpoint, outer.source.id);
        let has_left_out = outer_task.is_some_and(|task| task.restricted_paths().next().is_some());
        let is_restricted = has_left_out || restricted::path_in(zone.state(), outer.source, self.source).is_some();
        if is_restricted && !closed(zone, &self.held.layers).is_empty() {
            return false;
        }
        if takes_along(outer.location.place(), swap, self.location.place()) {
            return true;
        }
        self.location.stays.is_none() && takes_along(&outer.real, swap, &self.real)
    }
}

/// The first component of `path` below `dir`. `None` if it is not below.
fn first_name_in(dir: &Path, path: &Path) -> Option<Vec<u8>> {
    let rest = path.strip_prefix(dir).ok()?;
    rest.components().next().map(|first| first.as_os_str().as_bytes().to_vec())
}

/// Whether the swap of the source at `real` moves `path`.
fn takes_along(real: &Path, swap: &Swap, path: &Path) -> bool {
    match first_name_in(real, path) {
        None => path == real,
        Some(first) => swap.only.is_some() || swap.moves(&first),
    }
}

/// The checkpoint's entry for the source itself.
fn root_of(candidate: &Candidate<'_>) -> Result<Option<Entry>, RollbackError> {
    let first = candidate.places.region(&candidate.places.zone.opener(), candidate.held, |_| true)?.next();
    Ok(first.transpose().map_err(ZoneError::from)?.map(|reported| reported.entry).filter(|entry| entry.path.is_empty()))
}

/// The error is the reason why a source is skipped, as a message for the user.
type OrReason<T> = Result<T, Text>;

/// How one source would be rolled back, or why it cannot be.
fn plan_source(
    zone: &Zone,
    seq: u64,
    checkpoint: CheckpointId,
    candidate: &Candidate<'_>,
    others: &[&Candidate<'_>],
    depth: ComparisonDepth,
    progress: &RestoreProgress,
) -> Result<OrReason<PlannedSwap>, RollbackError> {
    if !closed(zone, &candidate.held.layers).is_empty() {
        return Ok(Err(t!("it is write-only and can be read only with the owner key: add --with-owner-key")));
    }
    let is_part = |source: &Source| task_of(zone.state(), checkpoint, source.id).is_some_and(|it| it.stats.is_part());
    let mut nested = others.iter().filter(|other| other.real.starts_with(&candidate.real));
    if is_part(candidate.source) || nested.any(|other| is_part(other.source)) {
        return Ok(Err(t!("the checkpoint contains only part of it")));
    }
    let Some(mut root) = root_of(candidate)? else {
        return Ok(Err(t!("it is not in the checkpoint")));
    };
    if candidate.places.is_foreign(candidate.source.id)? && !PrivilegeFilter::default().pass(b"", &mut root) {
        return Ok(Err(t!("it is a special file (as in /dev) that was backed up by another node")));
    }
    let swap = match swap_of(zone, seq, candidate, &root, others) {
        Ok(swap) => swap,
        Err(why) => return Ok(Err(why)),
    };
    let opener = zone.opener();
    let sources = Vec::from_iter(others.iter().copied().chain([candidate]).map(|it| it.source.id));
    let mapping = candidate.places.owner_mapping(&sources);
    candidate.places.owners(&opener, candidate.held, mapping).pass(&mut root).map_err(ZoneError::from)?;
    let stored = StoredSource { places: candidate.places, held: candidate.held, mapping };
    // An undo must not need the owner's key, so `old` gets all files of a write-only source.
    let is_write_only = |held: &HeldSource| zone.state().source_ever(held.source).is_some_and(|it| it.write_only);
    let has_write_only = candidate.places.within(candidate.held).into_iter().any(|(_, held)| is_write_only(held));
    let changes =
        if has_write_only { Changes::all() } else { stored.compare(&swap, (Direction::Rollback, depth), progress)? };
    let swap = Swap { changes, ..swap };
    let Totals { files, bytes, unchanged_bytes, needs } = stored.totals(&swap)?;
    let after = if swap.only.is_none() { Some(DirAttributes::of(&root.meta, &root.xattrs)) } else { None };
    let swap = Swap { after, files, bytes, unchanged_bytes, ..swap };
    let task = task_of(zone.state(), checkpoint, candidate.source.id);
    let mut notes = notes(&swap, preserved::preview(zone, checkpoint, &swap)?, task);
    let is_link = live_path(zone.state(), zone.node(), &candidate.source.path).is_some_and(|place| place.is_symlink());
    if is_link {
        notes.push(t!("it is a symlink, so its current destination is rolled back: {}", candidate.real.display()));
    }
    Ok(Ok(PlannedSwap { swap, as_of_ms: task.map_or(0, |task| task.as_of_ms), notes, needs }))
}

fn task_of(state: &State, checkpoint: CheckpointId, source: SourceId) -> Option<&Task> {
    state.checkpoints.get(&checkpoint)?.task(source)
}

fn notes(swap: &Swap, (spared, has_gaps): (Vec<Vec<u8>>, bool), task: Option<&Task>) -> Vec<Text> {
    const NAMED_MAX: usize = 20;
    let mut notes = Vec::new();
    let staying = swap.stay.iter().map(|name| &name.0).chain(&spared);
    let mut names = Vec::from_iter(staying.take(NAMED_MAX).map(|path| show_path(path)));
    if swap.stay.len() + spared.len() > NAMED_MAX {
        names.push("…".into());
    }
    if !names.is_empty() {
        notes.push(t!("not backed up, so left unchanged: {}", Text::join(names.iter(), ", ")));
    }
    if has_gaps {
        notes.push(t!(
            "it is not known which paths the backup excluded, so all files that are not in the checkpoint are kept"
        ));
    }
    if let Some(unread) = task.map(|task| task.stats.unread)
        && unread > 0
    {
        notes.push(t!("{unread} of its paths are not in the checkpoint: they could not be read during the backup"));
    }
    notes
}

/// The swap of a source, or why there is none. Its changes, its totals and the checkpoint's attributes are not set yet.
fn swap_of(
    zone: &Zone,
    seq: u64,
    candidate: &Candidate<'_>,
    root: &Entry,
    others: &[&Candidate<'_>],
) -> OrReason<Swap> {
    let place = &candidate.real;
    let mut ours = own_places(zone);
    ours.extend(homes_in(place).map_err(|e| Text::of(&e))?);
    if let Some(around) = ours.iter().find(|own| place.starts_with(own)) {
        return Err(t!("it is inside {}, which holds the zone's own files", around.display()));
    }
    let new_swap = |dir: &Path, only: Option<PathBytes>, folder: String| Swap {
        source: candidate.source.id,
        path: PathBytes(candidate.source.path.clone()),
        dir: PathBytes(dir.as_os_str().as_bytes().to_vec()),
        only,
        logs: Vec::new(),
        stay: Vec::new(),
        spared: BTreeSet::new(),
        changes: Changes::default(),
        held: Default::default(),
        folder,
        step: SwapStep::Waiting,
        before: None,
        after: None,
        ajar: None,
        files: 0,
        bytes: 0,
        unchanged_bytes: 0,
    };
    let swap = if root.meta.kind == EntryKind::Dir && place.is_dir() {
        // The directory stays, and its entries are swapped.
        require_same_disk(zone, candidate, place, false)?;
        let stay = names_that_stay(candidate, &ours, others)?;
        let before = Some(DirAttributes::read(place).map_err(|e| t!("cannot read its attributes: {e}"))?);
        Swap { stay, before, ..new_swap(place, None, format!("{FOLDER_PREFIX}{seq}")) }
    } else {
        // The source is swapped as one name in its parent.
        let name = place.file_name().ok_or("its path does not end in a name")?.as_bytes().to_vec();
        let dir = place.parent().ok_or("its path has no parent folder")?.to_owned();
        if !dir.is_dir() {
            return Err(t!("its parent folder {} does not exist", dir.display()));
        }
        if ours.iter().any(|own| own.starts_with(place)) {
            return Err(t!("it contains the zone's own files"));
        }
        require_same_disk(zone, candidate, &dir, true)?;
        let id = candidate.source.id.to_string();
        let mut logs = logs_of(&dir, &name);
        // A log that is a source itself has its own swap.
        logs.retain(|log| others.iter().all(|other| other.real != dir.join(log.path())));
        Swap { logs, ..new_swap(&dir, Some(PathBytes(name)), format!("{FOLDER_PREFIX}{seq}-{id:.8}")) }
    };
    let dir = swap.dir.path();
    refuse_mounts(&swap, place)?;
    refuse_other_rollback(&swap)?;
    access(&dir, Access::WRITE_OK | Access::EXEC_OK)
        .map_err(|e| t!("cannot write to {}: {}", dir.display(), std::io::Error::from(e)))?;
    Ok(swap)
}

/// The state directory and the local folder targets.
fn own_places(zone: &Zone) -> Vec<PathBuf> {
    let urls = zone.state().targets.values().filter_map(|t| t.url.parse::<Url>().ok());
    let folders = urls.filter_map(|u| match u {
        Url::File(folder) => Some(real(&folder)),
        _ => None,
    });
    folders.chain([real(zone.home.dir())]).collect()
}

/// The state directories of any zones inside a source. A daemon that runs there must not have its files moved.
fn homes_in(dir: &Path) -> Result<Vec<PathBuf>, WalkError> {
    if !dir.is_dir() {
        return Ok(Vec::new());
    }
    let options = WalkOptions {
        threads: 2,
        one_file_system: true,
        excludes: None,
        skip_caches: false,
        silent: Arc::new(silent_in(dir)),
        databases: false,
    };
    let walk = Walk::start(dir, options)?;
    let home = |found| match found {
        WalkItem::Skipped { path, why: SkipReason::Own } => Some(dir.join(OsString::from_vec(path))),
        _ => None,
    };
    Ok(walk.filter_map(home).collect())
}

/// Fails if another disk is mounted than at the last backup, or a part of that disk is missing. `dir` is the source, or
/// with `is_parent` the folder above it.
fn require_same_disk(zone: &Zone, candidate: &Candidate<'_>, dir: &Path, is_parent: bool) -> OrReason<()> {
    let source = as_led(zone.state(), zone.node(), candidate.source);
    let Some(was) = source.grounds.get(&zone.node()) else { return Ok(()) };
    let now = mounts_of_path(dir, source.one_file_system).map_err(|e| Text::of(&e))?;
    let difference = if !is_parent {
        away(dir, was, &now, files_of(zone.state(), source.id))
    } else if on_other(was, &now) {
        let (was, now) = in_words(was, &now);
        Some((dir.to_owned(), was, now))
    } else {
        None
    };
    match difference {
        Some((at, was, now)) => {
            Err(t!("{} was {was} at the last backup, but is now {now}: is the right disk mounted?", at.display()))
        }
        None => Ok(()),
    }
}

/// The names at the top of a source that stay: excluded ones, and the zone's own. Fails if the zone's own files, or an
/// excluded source, are deeper.
fn names_that_stay(candidate: &Candidate<'_>, ours: &[PathBuf], others: &[&Candidate<'_>]) -> OrReason<Vec<PathBytes>> {
    let place = &candidate.real;
    let is_excluded = left_out(candidate.source).map_err(|e| Text::of(&e))?;
    let mut stay = BTreeSet::new();
    for entry in std::fs::read_dir(place).map_err(|e| t!("cannot list its contents: {e}"))? {
        let entry = entry.map_err(|e| t!("cannot list its contents: {e}"))?;
        let is_dir = entry.file_type().map_err(|e| t!("cannot list its contents: {e}"))?.is_dir();
        let name = entry.file_name().into_vec();
        if !name.starts_with(FOLDER_PREFIX.as_bytes()) && is_excluded(&name, is_dir) {
            stay.insert(PathBytes(name));
        }
    }
    keep_with_databases(place, &mut stay);
    for own in ours {
        let Some(inside) = strictly_inside(place, own) else { continue };
        if inside.components().count() != 1 {
            return Err(t!("it contains the zone's own files at {}, which cannot be moved aside", inside.display()));
        }
        stay.insert(PathBytes(inside.as_os_str().as_bytes().to_vec()));
    }
    for other in others {
        // A source that a link has led elsewhere does not move with this one.
        if other.location.place() != other.real {
            continue;
        }
        let Some(inside) = strictly_inside(place, &other.real) else { continue };
        let inside = inside.as_os_str().as_bytes();
        let top = inside.split(|b| *b == b'/').next().unwrap_or(inside);
        if stay.contains(&PathBytes(top.to_vec())) {
            continue;
        }
        let is_in_excluded_folder = (0..inside.len()).any(|i| inside[i] == b'/' && is_excluded(&inside[..i], true));
        if is_in_excluded_folder || is_excluded(inside, true) {
            return Err(t!("the source {} is inside it but excluded from it", show_path(&other.source.path)));
        }
    }
    Ok(stay.into_iter().collect())
}

/// `path` relative to `dir`. `None` if it is `dir` itself, or not in it.
fn strictly_inside<'p>(dir: &Path, path: &'p Path) -> Option<&'p Path> {
    path.strip_prefix(dir).ok().filter(|rest| *rest != Path::new(""))
}

/// Refuses to move a mount point, or a folder that contains one.
fn refuse_mounts(swap: &Swap, place: &Path) -> OrReason<()> {
    let mounts = mounts_in(place, swap.only.is_some()).map_err(|e| t!("cannot read the list of mounts: {e}"))?;
    for mount in &mounts {
        let stays = match first_name_in(place, mount) {
            Some(first) if swap.only.is_none() => !swap.moves(&first),
            _ => false,
        };
        if !stays {
            return Err(t!("a file system is mounted on {}: unmount it first", mount.display()));
        }
    }
    Ok(())
}

/// Fails if the directory has the folder of another rollback. On a shared source, that may be another node's.
fn refuse_other_rollback(swap: &Swap) -> OrReason<()> {
    let dir = swap.dir.path();
    let is_of_other = |name: &[u8]| match swap.only {
        Some(_) => name == swap.folder.as_bytes(),
        None => is_of_rollback(name),
    };
    for e in std::fs::read_dir(&dir).map_err(|e| t!("cannot list {}: {e}", dir.display()))? {
        let name = e.map_err(|e| t!("cannot list {}: {e}", dir.display()))?.file_name();
        if is_of_other(name.as_bytes()) {
            return Err(t!("{} belongs to another rollback: finish that one first", dir.join(name).display()));
        }
    }
    Ok(())
}
