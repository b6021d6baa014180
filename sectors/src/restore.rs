//! Restores a tree from catalog entries and opened sectors. A catalog is sorted by path, but the content is scattered
//! over sectors, and there may be more entries than fit in memory.
//!
//! So entries are restored in batches of bounded size, called *windows*. Within a window the wanted *stretches* (the
//! extents that hold data) are sorted by stored position, so neighbours share one read, decryption and decompression,
//! on several threads. Each stretch is checked against its fingerprint before it is written. A directory gets its mode
//! and times once everything below it is complete.
//!
//! Crash rule: a file gets its mtime last, and by default an existing file counts as right only if its content matches
//! the fingerprints. So running an interrupted restore again resumes it.

mod database;
mod dry_run;
mod existing_entries;
mod in_order;
mod limits;
mod link;
mod rights;
mod stale_logs;
mod state_dirs;
mod strays;
mod window;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use crate::catalog::CatalogError;
use crate::extract::{
    DisplacedEntry, DisplacedFolders, EnteredFolder, ExtractError, ExtractRoot, Extractor, FolderPresence,
    MissingProperty, MissingPropertyWarning, Overwrite,
};
use crate::format::sector_reader::{SectorReadError, SectorReader};
use crate::system::current_item::CurrentPath;
use crate::tree::entry::{Entry, EntryKind, Meta, is_below};

pub use dry_run::{DryRunFindings, PlannedAction, dry_run};
pub use in_order::{FilePiece, SequentialFileReader};
pub use limits::{MissingPropertyGroup, MissingPropertyGroups};
use parking_lot::Mutex;
pub use rights::PrivilegeFilter;
use state_dirs::HomeFilter;
pub use strays::{StrayScope, UnlistableDir, strays};
use window::RestoreWindow;
pub(crate) use window::open_frames;
use zoneward_base::message::{Text, messages};

/// Entries in one window.
const WINDOW_ENTRIES: usize = 48 << 10;
/// Extents in one window.
const WINDOW_EXTENTS: usize = 192 << 10;

/// Gives opened sectors by their process-wide number.
pub trait OpenSectors: Sync {
    /// Opens a healthy copy of the sector.
    fn open(&self, sector: u32) -> Result<Arc<SectorReader>, NoReadableCopy>;
    /// The same, as a reader that compares each segment with its leaf hash. `key` is the fingerprint key.
    fn open_comparing(&self, sector: u32, key: &[u8; 32]) -> Result<Arc<SectorReader>, NoReadableCopy> {
        let failed =
            |e: SectorReadError| NoReadableCopy { why: Text::of(&e), damage: e.is_damage(), owner_only: false };
        self.open(sector)?.comparing(key).map(Arc::new).map_err(failed)
    }
    /// Switches to another copy after a read through `failed` has failed. Several threads may report the same copy, so
    /// its replacement must not be blamed for that failure.
    fn after_failure(
        &self,
        sector: u32,
        failed: &Arc<SectorReader>,
        why: &SectorReadError,
    ) -> Result<Arc<SectorReader>, NoReadableCopy>;
}

/// No copy of a sector is readable.
#[messages]
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{why}")]
pub struct NoReadableCopy {
    /// The problem of each copy.
    pub why: Text,
    /// A copy's bytes are wrong or gone, not temporarily unreachable.
    pub damage: bool,
    /// Only the owner's key opens one of the copies.
    pub owner_only: bool,
}

#[derive(Clone, Debug)]
pub struct WantedEntry {
    pub entry: Entry,
    /// The entry is only a parent directory of the requested paths. If it exists, it stays as it is.
    pub above: bool,
    pub held: NewestEntry,
}

/// The newest checkpoint's entry for the same path.
#[derive(Clone, Debug)]
pub enum NewestEntry {
    Nothing,
    /// The same entry.
    This,
    Other(Box<Entry>),
}

impl From<Entry> for WantedEntry {
    fn from(entry: Entry) -> Self {
        Self { entry, above: false, held: NewestEntry::Nothing }
    }
}

impl WantedEntry {
    /// Tells the root which metadata proves the entry at `at` to be stored.
    fn note(&self, root: &ExtractRoot, at: &[u8]) {
        let content = matches!(self.entry.meta.kind, EntryKind::File | EntryKind::HardLink);
        match &self.held {
            // Metadata is no proof for a file. If its content turns out to differ, it must be kept.
            NewestEntry::This if !content => root.note_stored(at.to_vec(), self.entry.meta),
            NewestEntry::Other(held) => root.note_stored(at.to_vec(), held.meta),
            NewestEntry::This | NewestEntry::Nothing => {}
        }
    }
}

#[derive(Clone, Debug)]
pub struct RestoreSettings {
    pub threads: usize,
    /// Read everything back and compare it once more.
    pub verify: bool,
    /// The destination was empty, so nothing needs to be compared first.
    pub fresh: bool,
    pub fingerprint_key: [u8; 32],
}

#[derive(Debug, Default)]
pub struct RestoreProgress {
    pub bytes: AtomicU64,
    pub entries: AtomicU64,
    /// The file that is written, as a path below the root.
    pub current: CurrentPath,
    /// Set it to stop.
    pub stop: Arc<AtomicBool>,
}

/// The most paths that each list of a report names. All are counted.
const REPORT_MAX: usize = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FailureCause {
    /// The destination refused the entry.
    Destination,
    /// Stored bytes are wrong or gone.
    Damage,
    /// Stored bytes are unreachable.
    Unreachable,
}

impl FailureCause {
    fn of_stored(damage: bool) -> Self {
        if damage { Self::Damage } else { Self::Unreachable }
    }
}

/// A restored file that changed while it was backed up, so that it may mix two states.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornFile {
    pub path: Vec<u8>,
    /// The path at which its last intact version is restored, if a backup has one.
    pub intact: Option<Vec<u8>>,
}

impl TornFile {
    /// The warning for the user, without the file's own path.
    pub fn warning(&self) -> Text {
        match &self.intact {
            Some(intact) => t!(
                "this file changed during its backup, and may be corrupt. Its last intact version is next to it: {}",
                crate::path_display::show_path(crate::beneath::split(intact).1)
            ),
            None => {
                t!("this file changed during its backup, and may be corrupt. No earlier intact version was found")
            }
        }
    }
}

#[derive(Debug, Default)]
pub struct RestoreReport {
    pub files: u64,
    pub dirs: u64,
    pub others: u64,
    /// Bytes of the files that were created, without those that failed halfway.
    pub bytes: u64,
    /// Files that were already right.
    pub kept: u64,
    /// Paths that could not be restored, with the reason.
    pub failed: Vec<(Vec<u8>, Text)>,
    pub failed_count: u64,
    /// Failures because stored bytes are damaged or gone.
    pub damage_count: u64,
    /// Failures because stored bytes could not be read for now: the target is unreachable, or its disk fails.
    pub unreachable_count: u64,
    /// Entries that were restored without some property, such as an owner or an attribute.
    pub warnings: Vec<(Vec<u8>, Text)>,
    pub warnings_count: u64,
    /// The warnings that are due to permanent limits of the file system or the user.
    pub limits: MissingPropertyGroups,
    /// The other warnings.
    pub flaws: Vec<(Vec<u8>, Text)>,
    pub flaws_count: u64,
    /// Each of these is a flaw too.
    pub torn: Vec<TornFile>,
    /// Entries that lost permissions, because a parent folder that protected them was not restored.
    pub restricted: u64,
    /// Existing entries that the overwrite rule left alone.
    pub stayed: u64,
    /// The first entries that were put aside because no checkpoint holds them.
    pub put_aside: Vec<DisplacedEntry>,
    pub put_aside_count: u64,
    /// The keepers of those entries. An entry counts as reported when the last report is dropped.
    pub kept_by: Vec<Arc<DisplacedFolders>>,
    /// Kept folders of earlier restores that were interrupted before they could report them.
    pub left_by_cut: Vec<Vec<u8>>,
    /// State directories left unchanged, though something in them is stored.
    pub homes: Vec<Vec<u8>>,
    /// Users and groups whose files do not get their name, in words.
    pub owners: BTreeSet<Text>,
    /// A parent folder that the restore created, and that the user behind `sudo` cannot open.
    pub roots_only: Option<Vec<u8>>,
    /// Something failed because the disk is full.
    pub no_room: bool,
    /// Descriptions of unreadable copies. Unless a path failed, other copies were read instead.
    pub bad_copies: Vec<Text>,
}

impl RestoreReport {
    /// Adds another part of the same restore.
    pub fn add(&mut self, other: &Self) {
        self.files += other.files;
        self.dirs += other.dirs;
        self.others += other.others;
        self.bytes += other.bytes;
        self.kept += other.kept;
        self.failed_count += other.failed_count;
        self.damage_count += other.damage_count;
        self.unreachable_count += other.unreachable_count;
        self.warnings_count += other.warnings_count;
        self.flaws_count += other.flaws_count;
        self.torn.extend(other.torn.iter().cloned());
        self.restricted += other.restricted;
        self.stayed += other.stayed;
        self.no_room |= other.no_room;
        self.put_aside_count += other.put_aside_count;
        self.put_aside.extend(other.put_aside.iter().cloned());
        self.hold(&other.kept_by);
        self.left_by_cut.extend(other.left_by_cut.iter().cloned());
        self.failed.extend(other.failed.iter().cloned());
        self.warnings.extend(other.warnings.iter().cloned());
        self.flaws.extend(other.flaws.iter().cloned());
        self.limits.add(&other.limits);
        self.owners.extend(other.owners.iter().cloned());
        self.roots_only = self.roots_only.take().or_else(|| other.roots_only.clone());
        self.homes.extend(other.homes.iter().cloned());
        self.bad_copies.extend(other.bad_copies.iter().cloned());
    }

    /// Records a path that was skipped, although neither the stored data nor the root is at fault.
    pub fn leave_out(&mut self, path: &[u8], why: Text) {
        self.fail(path, why, FailureCause::Destination);
    }

    /// Notes a path whose catalog is damaged or unreachable.
    pub fn leave_unread(&mut self, path: &[u8], why: Text, is_damage: bool) {
        self.fail(path, why, FailureCause::of_stored(is_damage));
    }

    fn fail(&mut self, path: &[u8], why: Text, cause: FailureCause) {
        self.failed_count += 1;
        match cause {
            FailureCause::Damage => self.damage_count += 1,
            FailureCause::Unreachable => self.unreachable_count += 1,
            FailureCause::Destination => {}
        }
        if self.failed.len() < REPORT_MAX {
            self.failed.push((path.to_vec(), why));
        }
    }

    /// Collects from the root the entries that were put aside or renamed.
    fn tell(&mut self, root: &ExtractRoot) {
        self.report_aside(root);
        for (path, name) in root.other_names() {
            let name = crate::path_display::show_path(&name);
            self.warn(
                &path,
                t!("this file system cannot distinguish its name from another one, so it was named {name}"),
            );
        }
    }

    /// Collects the entries that were put aside since the last call.
    pub fn report_aside(&mut self, root: &ExtractRoot) {
        let told = root.told();
        if told.count > 0 || !told.left.is_empty() {
            self.hold(told.by.as_slice());
        }
        self.left_by_cut.extend(told.left);
        self.put_aside_count += told.count;
        self.put_aside.extend(told.moved);
    }

    /// Records that the user has seen this report, so that later restores no longer name the folders of `left_by_cut`.
    pub fn is_reported(&self) {
        for aside in &self.kept_by {
            aside.left_is_told();
        }
    }

    fn hold(&mut self, more: &[Arc<DisplacedFolders>]) {
        for aside in more {
            if !self.kept_by.iter().any(|known| Arc::ptr_eq(known, aside)) {
                self.kept_by.push(aside.clone());
            }
        }
    }

    /// Notes a path restored with differences.
    pub fn warn(&mut self, path: &[u8], why: Text) {
        self.flaws_count += 1;
        if self.flaws.len() < REPORT_MAX {
            self.flaws.push((path.to_vec(), why.clone()));
        }
        self.miss(path, why);
    }

    pub fn note_torn(&mut self, file: TornFile) {
        self.warn(&file.path, file.warning());
        self.torn.push(file);
    }

    fn miss(&mut self, path: &[u8], why: Text) {
        self.warnings_count += 1;
        if self.warnings.len() < REPORT_MAX {
            self.warnings.push((path.to_vec(), why));
        }
    }

    /// Records the properties that a restored entry lacks.
    pub fn lacks(&mut self, path: &[u8], is_dir: bool, all: &[MissingPropertyWarning]) {
        self.limits.note(path, is_dir, all);
        for warning in all {
            if warning.is_natural() { self.miss(path, Text::of(warning)) } else { self.warn(path, Text::of(warning)) }
        }
    }
}

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("the catalog cannot be read")]
    Catalog(#[from] CatalogError),
    #[error(transparent)]
    Extract(#[from] ExtractError),
    #[error("a restore thread ended unexpectedly")]
    Threads,
    #[error("cannot create a thread or a buffer")]
    Resources(#[source] std::io::Error),
    #[error("interrupted")]
    Interrupted,
}

/// A directory whose mode and times wait until its content is complete.
struct OpenDir {
    entry: Entry,
    at: Vec<u8>,
    end: DirEnding,
}

/// The metadata that a directory ends up with.
enum DirEnding {
    AsStored,
    /// Its own, from before the restore. Holds the mode to put back, if the restore changed it.
    AsItWas(Option<u32>),
}

/// Joins the source's path in the root and a path inside the source.
fn join(top: &[u8], path: &[u8]) -> Vec<u8> {
    match (top.is_empty(), path.is_empty()) {
        (true, _) => path.to_vec(),
        (false, true) => top.to_vec(),
        (false, false) => [top, b"/", path].concat(),
    }
}

/// Restores one source below `root`, with its top folder at the relative path `top`. Missing parents are created. After
/// an error, [`ExtractRoot::told`] still reports the entries that were put aside.
///
/// `entries` must be in path order, and include the parent directories as far as they are known.
pub fn restore<I, W>(
    entries: I,
    top: &[u8],
    root: &ExtractRoot,
    sectors: &dyn OpenSectors,
    settings: &RestoreSettings,
    progress: &RestoreProgress,
) -> Result<RestoreReport, RestoreError>
where
    I: Iterator<Item = Result<W, CatalogError>>,
    W: Into<WantedEntry>,
{
    let mut report = RestoreReport::default();
    let mut extractor = root.worker();
    let mut spare = HomeFilter::new(&mut extractor, top);
    let mut dirs: Vec<OpenDir> = Vec::new();
    let mut above: Vec<Vec<u8>> = Vec::new();
    let mut window = RestoreWindow::default();
    let mut wishes = entries.map(|wish| wish.map(W::into)).peekable();
    let needs_parents = matches!(wishes.peek(), Some(Ok(_))) && !spare.is_all();
    if needs_parents && !make_parents(&mut extractor, top, settings, &mut report) {
        report.tell(root);
        return Ok(report);
    }
    while let Some(wish) = wishes.next() {
        let wish: WantedEntry = wish?;
        if progress.stop.load(std::sync::atomic::Ordering::Relaxed) {
            return Err(RestoreError::Interrupted);
        }
        let is_window_full = window.entries() + dirs.len() >= WINDOW_ENTRIES || window.extents() >= WINDOW_EXTENTS;
        if is_window_full {
            window.run(root, sectors, settings, progress, &mut report)?;
            root.forget_stored();
            finish_dirs(&mut extractor, &mut dirs, &mut report, |dir| !is_below(&wish.entry.path, &dir.entry.path));
        }
        if spare.spares(&mut extractor, &wish.entry, settings.fresh) {
            continue;
        }
        let at = join(top, &wish.entry.path);
        if !settings.fresh {
            wish.note(root, &at);
        }
        let unlisted = unlisted_ancestors(&mut above, &wish.entry);
        if let Err(e) = make_unlisted_dirs(&mut extractor, top, &unlisted) {
            report.fail(&at, Text::of(&e), FailureCause::Destination);
            continue;
        }
        if wish.entry.meta.kind == EntryKind::Dir {
            if let Some(dir) = enter(&mut extractor, root.overwrite(), wish, at, &mut report) {
                if !settings.fresh {
                    extractor.note_left(&dir.at);
                }
                dirs.push(dir);
            }
            continue;
        }
        if is_covered(&wish.entry, wishes.peek()) {
            if wish.entry.meta.kind == EntryKind::Symlink {
                report.warn(&at, COVERED.into());
            }
            window.leave(wish.entry, at);
            continue;
        }
        window.add(wish, at, top);
    }
    window.run(root, sectors, settings, progress, &mut report)?;
    root.forget_stored();
    finish_dirs(&mut extractor, &mut dirs, &mut report, |_| true);
    // The files put aside can be reported even if the restore ends early.
    root.sync()?;
    report.tell(root);
    report.homes = spare.done();
    Ok(report)
}

const COVERED: &str = "at this path the checkpoint has both a link and a folder with another source's files: only the folder can be \
     created";

/// Whether the next entry is below one that is no directory. Nested sources are backed up at different times, and the
/// path to the inner one may lead through a symlink.
fn is_covered(entry: &Entry, next: Option<&Result<WantedEntry, CatalogError>>) -> bool {
    let Some(Ok(next)) = next else { return false };
    entry.meta.kind != EntryKind::Dir && !entry.path.is_empty() && is_below(&next.entry.path, &entry.path)
}

/// Creates or enters a directory. `None` if that fails or the overwrite rule forbids it; the report has the reason.
fn enter(
    extractor: &mut Extractor<'_>,
    rule: Overwrite,
    wish: WantedEntry,
    at: Vec<u8>,
    report: &mut RestoreReport,
) -> Option<OpenDir> {
    let WantedEntry { entry, above, .. } = wish;
    let end = match extractor.enter_dir(&at, Some(entry.meta.mtime)) {
        Ok(EnteredFolder::Made) => DirEnding::AsStored,
        Ok(EnteredFolder::There { mtime, opened }) => {
            let now = Meta { mtime, ..entry.meta };
            let gets_stored_metadata = !above && rule.allows(Some(entry.meta.mtime), &now);
            if gets_stored_metadata { DirEnding::AsStored } else { DirEnding::AsItWas(opened) }
        }
        Err(ExtractError::Exists) => {
            report.stayed += 1;
            return None;
        }
        Err(e) => {
            report.fail(&at, Text::of(&e), FailureCause::Destination);
            return None;
        }
    };
    let is_existing_parent = above && matches!(end, DirEnding::AsItWas(_));
    if !is_existing_parent {
        report.dirs += 1;
    }
    Some(OpenDir { entry, at, end })
}

/// Creates the folders above a source. Returns `false` if one fails, and then nothing of the source is restored.
fn make_parents(
    extractor: &mut Extractor<'_>,
    top: &[u8],
    settings: &RestoreSettings,
    report: &mut RestoreReport,
) -> bool {
    let ends = top.iter().enumerate().filter(|(_, b)| **b == b'/').map(|(i, _)| i);
    for dir in std::iter::once(0).chain(ends).map(|i| &top[..i]) {
        match extractor.make_parent(dir) {
            Ok(()) => {}
            // The folder exists, but its mode or owner could not be set. Some file systems allow that to nobody.
            Err(ExtractError::NotPermitted { source, .. } | ExtractError::Io { source, .. })
                if matches!(extractor.find_dir(dir), Ok(FolderPresence::There)) =>
            {
                report.lacks(
                    dir,
                    true,
                    &[MissingPropertyWarning { lack: MissingProperty::Mode, what: "mode".into(), source }],
                );
            }
            Err(e) => {
                report.fail(dir, t!("{e}; nothing below it is restored"), FailureCause::Destination);
                return false;
            }
        }
        if !settings.fresh {
            extractor.note_left(dir);
        }
    }
    true
}

/// The ancestors of `entry` that have no entry of their own. With nested sources, they may have been created after the
/// outer one was backed up. `above` is the stack of directory entries around the previous entry, and is updated.
fn unlisted_ancestors<'e>(above: &mut Vec<Vec<u8>>, entry: &'e Entry) -> Vec<&'e [u8]> {
    while let Some(dir) = above.last()
        && !is_below(&entry.path, dir)
    {
        above.pop();
    }
    let known = above.last().map_or(0, Vec::len);
    if entry.meta.kind == EntryKind::Dir {
        above.push(entry.path.clone());
    }
    let ends = entry.path.iter().enumerate().filter(|(i, b)| **b == b'/' && *i > known);
    ends.map(|(i, _)| &entry.path[..i]).collect()
}

fn make_unlisted_dirs(extractor: &mut Extractor<'_>, top: &[u8], dirs: &[&[u8]]) -> Result<(), ExtractError> {
    for dir in dirs {
        extractor.make_parent(&join(top, dir))?;
    }
    Ok(())
}

/// Finishes the directories that nothing will be added to, deepest first.
fn finish_dirs(
    extractor: &mut Extractor<'_>,
    dirs: &mut Vec<OpenDir>,
    report: &mut RestoreReport,
    done: impl Fn(&OpenDir) -> bool,
) {
    let (finished, open): (Vec<_>, Vec<_>) = std::mem::take(dirs).into_iter().partition(done);
    *dirs = open;
    for dir in finished.into_iter().rev() {
        let done = match dir.end {
            DirEnding::AsStored => extractor.finish_dir(&dir.at, &dir.entry.meta, &dir.entry.xattrs),
            DirEnding::AsItWas(Some(mode)) => extractor.leave_dir(&dir.at, mode).map(|()| Vec::new()),
            DirEnding::AsItWas(None) => Ok(Vec::new()),
        };
        match done {
            Ok(lacks) => report.lacks(&dir.at, true, &lacks),
            Err(e) => match (e, extractor.foreign(&dir.at)) {
                // Another user's directory is no failure, and needs a warning only if its metadata differs.
                (ExtractError::NotPermitted { .. }, Some(now)) => {
                    let looks = |m: &Meta| (m.mode, m.uid, m.gid, m.mtime);
                    if looks(&now) != looks(&dir.entry.meta) {
                        report.lacks(&dir.at, true, &[MissingPropertyWarning::foreign()]);
                    }
                }
                (e, _) => report.fail(&dir.at, Text::of(&e), FailureCause::Destination),
            },
        }
    }
}

type SharedReport<'a> = Mutex<&'a mut RestoreReport>;
