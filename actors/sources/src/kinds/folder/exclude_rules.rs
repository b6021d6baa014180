//! The rules that exclude paths from a source: its patterns and filters, Zoneward's own files, and stricter sources
//! inside it.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use zoneward_base::message::Text;
use zoneward_model::records::{Source, SourceMounts};
use zoneward_model::sources::exclude_filters::ExcludeFilters;
use zoneward_sectors::beneath::split;
use zoneward_sectors::scan::diff::DiffCounts;
use zoneward_sectors::scan::glob::{Excludes, PatternError, PatternProblem};
use zoneward_sectors::scan::state_dirs;
use zoneward_sectors::scan::walk::{
    ExcludeFilter, LOOK_AT, NameSpill, PathSelection, ScannedEntry, SkipReason, Walk, WalkItem, WalkOptions,
    database_of,
};
use zoneward_sectors::tree::entry::{EntryKind, is_at_or_below};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::home::{files, kits, real};
use zoneward_zone::mounts::Mount;
use zoneward_zone::mounts::probe::{is_read, silent_in};

use super::pattern_sizes::ExcludeMeter;
use super::unknown_paths::UnknownPath;
use crate::excludes::filters::FilterMatcher;
use crate::excludes::own::{self, is_own, only_looks_so};
use crate::excludes::restricted::{self, RestrictedPaths};
use crate::excludes::{fits, left_out, patterns_of};
use crate::survey::LeftOut;
use crate::{ReadingDevice, source_path};

pub(super) type ScanObserver = Arc<dyn Fn(&WalkItem) + Send + Sync>;

#[derive(Clone)]
pub struct FolderRules {
    patterns: Arc<Excludes>,
    filters: ExcludeFilters,
    /// The source's own path: patterns are written for it.
    top: Vec<u8>,
    /// The path of the scanned folder in its source, if the source has several.
    within: Vec<u8>,
    /// Recovery kits in it.
    kits: Arc<BTreeSet<Vec<u8>>>,
    /// The names of the folders that hold the zone's backups.
    stores: Arc<BTreeSet<Vec<u8>>>,
    /// Folders of stricter sources.
    restricted: Arc<RestrictedPaths>,
    /// The source's file systems at this node's last backup of it.
    ground: Option<SourceMounts>,
    /// The node's state directory, where it is in the source.
    home: Option<Vec<u8>>,
    /// Paths whose last version is kept.
    lost: Arc<Vec<UnknownPath>>,
    one_file_system: bool,
    /// The source is an old backup that is being imported. Its own path is only a name.
    pub(super) is_import: bool,
    caches: bool,
    spill: NameSpill,
    scales: Option<Arc<Mutex<ExcludeMeter>>>,
    /// The paths to scan, if not all.
    only: Option<Arc<PathSelection>>,
    witness: Option<ScanObserver>,
}

impl std::fmt::Debug for FolderRules {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "FolderRules({:?})", self.patterns)
    }
}

/// Refuses a source at `live` that is in the state directory of any zone, or is a recovery kit. `home` is that of this
/// node.
pub(super) fn refuse_own(home: &Path, source: &Source, live: &Path) -> Result<(), ZoneError> {
    let place = real(live);
    let why = match state_dirs::keys_around(&place) {
        Some(home) => t!("{} is the state directory of a zone", home.display()),
        None if kits::among(home, |kit| kit == place)?.is_empty() && !kits::is_copy(&place) => return Ok(()),
        None => t!("it is a recovery kit"),
    };
    Err(ZoneError::OwnSource { path: source_path(source), why })
}

/// The error that names the pattern which excludes `path`, and with it all files of a source.
pub(super) fn all_left_out(source: &Source, path: &[u8]) -> ZoneError {
    let is_cause = |pattern: &&String| {
        let one = Excludes::new(std::slice::from_ref(*pattern));
        one.is_ok_and(|one| [true, false].iter().any(|is_dir| fits(&one, &source.path, path, *is_dir)))
    };
    // A marker or an ignore file is stored itself, so only the size limit can leave nothing too.
    let pattern = source.excludes.iter().rfind(is_cause).map_or("--exclude-larger-than", String::as_str).to_owned();
    let error = PatternError { line: None, pattern, problem: PatternProblem::Everything };
    ZoneError::Pattern { path: source_path(source), source: error }
}

impl FolderRules {
    /// The rules of a source that is at `live`, for the node with this state directory. A state directory is no source,
    /// nor is anything in it.
    pub fn new(source: &Source, home: &Path, live: &Path) -> Result<Self, ZoneError> {
        refuse_own(home, source, live)?;
        let place = real(live);
        // Nothing in an excluded folder is touched: it may be an unresponsive share.
        let left_out = left_out(source)?;
        let is_seen = |folder: &Path| is_read(&place, folder, &|inside| left_out(inside, true));
        let kits = kits::among(home, |kit| kit.parent().is_some_and(is_seen))?;
        let inside = kits.iter().filter_map(|kit| kit.strip_prefix(&place).ok());
        let spill = NameSpill::to(files::INDEX.path(home));
        let home = real(home).strip_prefix(&place).ok().map(|home| home.as_os_str().as_bytes().to_vec());
        Ok(Self {
            patterns: Arc::new(patterns_of(source)?),
            filters: (*source.filters).clone(),
            top: source.path.clone(),
            within: Vec::new(),
            kits: Arc::new(inside.map(|kit| kit.as_os_str().as_bytes().to_vec()).collect()),
            stores: Arc::default(),
            restricted: Arc::default(),
            ground: None,
            home,
            lost: Arc::default(),
            one_file_system: source.one_file_system,
            is_import: source.taken_ms.is_some(),
            caches: source.exclude_caches,
            spill,
            scales: None,
            only: None,
            witness: None,
        })
    }

    /// Like [`Self::new`], and excludes the zone's backups: each one would store the earlier ones again.
    pub fn of(zone: &Zone, source: &Source, live: &Path) -> Result<Self, ZoneError> {
        let stores = own::stores(zone);
        if real(live).iter().any(|name| stores.contains(name.as_bytes())) {
            let why = t!("it contains the backups of this zone");
            return Err(ZoneError::OwnSource { path: source_path(source), why });
        }
        let ground = source.grounds.get(&zone.node()).cloned();
        let restricted = Arc::new(restricted::paths_in(ReadingDevice::of(zone), source, live)?);
        Ok(Self { stores: Arc::new(stores), ground, restricted, ..Self::new(source, zone.home.dir(), live)? })
    }

    pub(super) fn narrowed(&self, only: Option<Arc<PathSelection>>, witness: ScanObserver) -> Self {
        Self { only, witness: Some(witness), ..self.clone() }
    }

    /// Also keeps the last version of these paths.
    pub(super) fn keeping(self, mut lost: Vec<UnknownPath>) -> Self {
        lost.retain(|place| !self.restricted.iter().any(|top| is_at_or_below(&place.path, top)));
        Self { lost: Arc::new(lost), ..self }
    }

    /// The folders in a source at `live` that something was mounted on since its last backup.
    pub(super) fn covered(&self, live: &Path, mounts: &[Mount]) -> Vec<Vec<u8>> {
        let Some(was) = &self.ground else { return Vec::new() };
        let inside = mounts.iter().filter(|m| m.point != live).filter_map(|m| m.point.strip_prefix(live).ok());
        inside
            .filter(|at| !was.is_mounted(&at.to_string_lossy()))
            .map(|at| at.as_os_str().as_bytes().to_vec())
            .collect()
    }

    pub(super) fn lost(&self) -> &[UnknownPath] {
        &self.lost
    }

    /// The line that lists the files that a scan excluded as Zoneward's own, except this node's state directory.
    pub fn own_line(&self, counts: &DiffCounts) -> Option<Text> {
        let others: Vec<_> = counts.own_paths.iter().filter(|p| self.home.as_ref() != Some(*p)).cloned().collect();
        own::line(counts.own - (counts.own_paths.len() - others.len()) as u64, &others)
    }

    pub(crate) fn restricted_paths(&self) -> impl Iterator<Item = Vec<u8>> {
        self.restricted.iter().map(|path| match self.within.is_empty() {
            true => path.clone(),
            false => zoneward_zone::util::paths::absolute(&self.within, path),
        })
    }

    /// Also measures how much each pattern excludes.
    pub fn weighed(self, source: &Source, root: &Path) -> Self {
        let scales = ExcludeMeter::new(&source.excludes, root, &self.top);
        Self { scales: Some(Arc::new(Mutex::new(scales))), ..self }
    }

    pub(super) fn weights(&self) -> Vec<LeftOut> {
        let scales = self.scales.as_ref().map(|s| s.lock());
        scales.map_or_else(Vec::new, |mut s| s.take())
    }

    pub(super) fn one_file_system(&self) -> bool {
        self.one_file_system
    }

    /// Begins to scan `root`, which is no snapshot if it is `live`.
    pub(crate) fn walk(&self, root: &Path, live: bool, threads: usize) -> Result<WatchedWalk, ZoneError> {
        let rules = self.clone();
        let top = root.to_owned();
        let filters = Arc::new(FilterMatcher::new(&self.filters, root));
        let rule_files = filters.clone();
        let out: ExcludeFilter = Arc::new(move |path: &[u8], is_dir| {
            let is_ours = rules.is_ours(path, is_dir) && !(is_dir && only_looks_so(&top, path));
            is_ours
                || rules.is_lost(path)
                || restricted::is_among(&rules.restricted, path)
                || rules.excludes(path, is_dir)
                || rule_files.is_ignored(path, is_dir)
        });
        let one_file_system = self.one_file_system;
        let skip_caches = self.caches;
        let silent = Arc::new(silent_in(root));
        let excludes = Some(out);
        let databases = copies_databases(root, live);
        let options = WalkOptions { threads, one_file_system, excludes, skip_caches, silent, databases };
        let walk = Walk::start_in(root, options, Some(self.spill.clone()), self.only.clone())
            .map_err(|e| ZoneError::Source { path: root.to_owned(), source: std::io::Error::other(e) })?;
        Ok(WatchedWalk { walk, rules: self.clone(), filters })
    }

    /// The rules for a folder that is stored at this path of its source.
    pub(crate) fn within(self, path: &[u8]) -> Self {
        Self { within: path.to_vec(), ..self }
    }

    fn excludes(&self, path: &[u8], is_dir: bool) -> bool {
        match self.within.is_empty() {
            true => fits(&self.patterns, &self.top, path, is_dir),
            false => fits(&self.patterns, &self.top, &zoneward_zone::util::paths::absolute(&self.within, path), is_dir),
        }
    }

    fn is_lost(&self, path: &[u8]) -> bool {
        self.lost.iter().any(|l| l.path == path)
    }

    fn is_ours(&self, path: &[u8], is_dir: bool) -> bool {
        is_own(path, is_dir) || if is_dir { self.stores.contains(split(path).1) } else { self.kits.contains(path) }
    }
}

/// Whether databases in use at `root` are stored as complete copies. A folder's snapshot has them consistent with their
/// logs. A source that is the database alone has no log.
pub(super) fn copies_databases(root: &Path, live: bool) -> bool {
    live || !root.is_dir()
}

fn is_recovery_kit(seen: &ScannedEntry) -> bool {
    seen.meta.kind == EntryKind::File
        && kits::may_be_copy(&seen.path, seen.meta.size)
        && seen.open().is_ok_and(|file| kits::is_kit_file(&file))
}

/// A walk that separates Zoneward's own files from those that patterns exclude.
#[derive(Debug)]
pub struct WatchedWalk {
    walk: Walk,
    rules: FolderRules,
    filters: Arc<FilterMatcher>,
}

impl Iterator for WatchedWalk {
    type Item = WalkItem;

    fn next(&mut self) -> Option<WalkItem> {
        let found = self.sort_next()?;
        if let Some(witness) = &self.rules.witness {
            witness(&found);
        }
        Some(found)
    }
}

impl WatchedWalk {
    /// Applies the rules that need more than a path. SQLite's logs share the fate of their database, whatever their own
    /// size: they hold its content, and it is incomplete without them.
    fn excludes_file(&self, seen: &ScannedEntry) -> bool {
        if seen.meta.kind != EntryKind::File || seen.path.is_empty() {
            return false;
        }
        let is_too_large = self.filters.is_over_limit(seen.meta.size);
        let Some(database) = database_of(&seen.path) else { return is_too_large };
        let is_database_excluded = self.rules.excludes(database, false) || self.filters.excludes(database, false);
        if is_database_excluded != is_too_large && seen.may_be_log() { is_database_excluded } else { is_too_large }
    }

    fn sort_next(&mut self) -> Option<WalkItem> {
        let path = loop {
            match self.walk.next()? {
                // The comparison keeps what it holds there.
                WalkItem::Skipped { path, why: SkipReason::Excluded } if self.rules.is_lost(&path) => {}
                WalkItem::Skipped { path, why: SkipReason::Excluded } => break path,
                WalkItem::Entry(seen) if is_recovery_kit(&seen) => {
                    return Some(WalkItem::Skipped { path: seen.path, why: SkipReason::Own });
                }
                WalkItem::Entry(seen) if self.excludes_file(&seen) => break seen.path,
                WalkItem::Entry(seen) if let Some(why) = self.filters.problem_of(&seen.path) => {
                    let error = std::io::Error::other(why);
                    return Some(WalkItem::Problem { path: seen.path, what: LOOK_AT, error, vanished: false });
                }
                found => return Some(found),
            }
        };
        if self.rules.is_ours(&path, true) || self.rules.is_ours(&path, false) {
            return Some(WalkItem::Skipped { path, why: SkipReason::Own });
        }
        if restricted::is_among(&self.rules.restricted, &path) {
            return Some(WalkItem::Skipped { path, why: SkipReason::Restricted });
        }
        if let Some(scales) = &self.rules.scales {
            scales.lock().put(&path);
        }
        Some(WalkItem::Skipped { path, why: SkipReason::Excluded })
    }
}
