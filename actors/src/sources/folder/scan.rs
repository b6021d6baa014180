//! The survey of a source: what changed, how much, before anything is written.

pub mod fit;
pub mod link;
mod lost;
pub mod own;
mod rules;
mod weigh;

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use zoneward_consensus::limits::MOUNTS_MAX;
use zoneward_consensus::model::{Source, SourceMounts, State};
use zoneward_sectors::catalog::{CatalogError, Merge};
use zoneward_sectors::diff::{Change, Counts, Differ, Trouble, Unseen};
use zoneward_sectors::entry::{Entry, Extent};
use zoneward_sectors::ids::NodeId;

use crate::sources::folder::mounts::{files_of, ground_of};
use crate::mounts::{Mount, mounts};
use crate::zone::errors::ZoneError;

pub(crate) use lost::lost_in;
pub use rules::{Rules, Watched, own_place};
pub(crate) use rules::{copies_databases, left_out};
pub use weigh::LeftOut;

/// Changes kept from the survey; if there are more, the source is scanned a second time.
const KEEP_MAX: usize = 100_000;

/// How a source is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compare {
    /// Only differences count.
    Changes,
    /// Everything is stored anew.
    All,
    /// Only differences are read, but the catalog is written whole.
    WholeCatalog,
}

/// The findings of a scan, besides changes.
#[derive(Debug, Default)]
pub struct Scanned {
    pub counts: Counts,
    pub troubles: Vec<Trouble>,
    /// All that it could not look at.
    pub unseen: Vec<Unseen>,
}

impl Scanned {
    fn of(scan: &mut Scan) -> Self {
        let (troubles, unseen) = (std::mem::take(&mut scan.troubles), std::mem::take(&mut scan.unseen_paths));
        Self { counts: scan.counts.clone(), troubles, unseen }
    }
}

/// The changes of a scan, and what it found once it is at its end.
pub fn telling(mut scan: Scan) -> (impl Iterator<Item = Result<Change, CatalogError>> + Send, Arc<OnceLock<Scanned>>) {
    let told = Arc::new(OnceLock::new());
    let tell = told.clone();
    let changes = std::iter::from_fn(move || {
        let next = scan.next();
        if next.is_none() {
            tell.get_or_init(|| Scanned::of(&mut scan));
        }
        next
    });
    (changes, told)
}

/// The result of a survey.
#[derive(Debug)]
pub struct Survey {
    pub scanned: Scanned,
    /// All changes, if they are few enough to keep.
    pub changes: Option<Vec<Change>>,
    pub any_change: bool,
    /// A file that only the folder of a database server has.
    pub server: Option<Vec<u8>>,
    /// The source's file systems.
    pub ground: SourceMounts,
    /// Numbers of the sectors that hold what its base names.
    pub relies_on: BTreeSet<u32>,
    /// The first path that was stored, and is there, and is left out now.
    pub newly_out: Option<Vec<u8>>,
    /// The amount that each pattern excludes, if the rules ask for that.
    pub left_out: Vec<LeftOut>,
}

impl Survey {
    /// Refuses a source of which no file is left because of a pattern: none of them is gone.
    pub fn refuse_all_left_out(&self, state: &State, rules: &Rules, source: &Source) -> Result<(), ZoneError> {
        match &self.newly_out {
            Some(path) if self.scanned.counts.files == 0 && files_of(state, source.id) > 0 => {
                Err(rules.all_left_out(source, path))
            }
            _ => Ok(()),
        }
    }
}

/// The earlier backup that a source is compared with.
pub struct Base {
    pub entries: Merge,
    /// Numbers of sectors that nothing is left of: what lies there is read again.
    pub gone: Arc<BTreeSet<u32>>,
}

/// The scan of a source against its base.
pub type Scan = Differ<Watched, Box<dyn Iterator<Item = Result<Entry, CatalogError>> + Send>>;

/// A source's own path, as it is stored and shown: it may be a dfs name.
pub fn source_path(source: &Source) -> PathBuf {
    PathBuf::from(std::ffi::OsString::from_vec(source.path.clone()))
}

/// Why a source that lies here would be stored as a name without content.
pub fn not_storable(place: &Path) -> Option<&'static str> {
    let kind = place.metadata().ok()?.file_type();
    if kind.is_block_device() {
        return Some(
            "it is a disk, and only files and folders are stored: mount it and name its folder, or write an image of it to a file",
        );
    }
    (!kind.is_dir() && !kind.is_file())
        .then_some("it is a device, pipe or socket, and only files and folders are stored: write its content to a file")
}

/// The path of a source on a node, with the links that are in it.
fn place_of(state: &State, node: NodeId, source: &Source) -> Result<PathBuf, ZoneError> {
    let place = state.place_on(node, &source.path).map(|p| PathBuf::from(std::ffi::OsString::from_vec(p)));
    place.ok_or_else(|| ZoneError::Unmapped { path: source_path(source) })
}

/// Where a source lies on a node now: all links are followed, its own too.
pub fn located(state: &State, node: NodeId, source: &Source) -> Result<PathBuf, ZoneError> {
    Ok(link::follow(&place_of(state, node, source)?)?.path)
}

/// Begins to compare a source with its base. It is read at `root`, which may be a snapshot of what lies at `live`.
pub fn scan(
    rules: &Rules,
    live: &Path,
    root: &Path,
    base: impl Iterator<Item = Result<Entry, CatalogError>> + Send + 'static,
    gone: &Arc<BTreeSet<u32>>,
    compare: Compare,
    threads: usize,
) -> Result<Scan, ZoneError> {
    let base: Box<dyn Iterator<Item = _> + Send> = Box::new(base);
    let walk = rules.walk(root, live == root, threads)?;
    let mut differ = Differ::new(walk, base, compare == Compare::All, compare == Compare::WholeCatalog);
    for l in rules.lost() {
        differ.keep(&l.path, "check it for changes", &l.why);
    }
    // Without the list all inode numbers count, which can only make a backup read more.
    let mounts = mounts().unwrap_or_default();
    let renumbering = mounts.iter().filter_map(Mount::renumbering_device).collect();
    Ok(differ.without(gone.clone()).with_renumbering(renumbering).with_covered(rules.covered(live, &mounts)))
}

/// Scans a source once, at `root`; `live` is where it lies itself.
pub fn survey(
    rules: &Rules,
    live: &Path,
    root: &Path,
    base: Base,
    compare: Compare,
    threads: usize,
    stop: &Arc<AtomicBool>,
) -> Result<Survey, ZoneError> {
    let mut ground = ground_of(live, rules.one_file_system())?;
    // It is missed until a person says that it is gone for good.
    ground.below.extend(rules.lost().iter().filter_map(|l| l.mount.clone()));
    ground.below.sort_unstable();
    ground.below.truncate(MOUNTS_MAX);
    let relies_on = Arc::new(Mutex::new(BTreeSet::new()));
    let entries = {
        let (relies_on, mut last) = (relies_on.clone(), None);
        let stop = stop.clone();
        // Where nothing changed there is nothing else that could notice.
        let until_stopped = move |entry| match stop.load(Ordering::Relaxed) {
            true => Err(CatalogError::Io(std::io::ErrorKind::Interrupted.into())),
            false => entry,
        };
        base.entries.map(until_stopped).inspect(move |entry| {
            for x in entry.iter().flat_map(|e| &e.extents) {
                // Neighbours lie together.
                if let Extent::Data { sector, .. } = *x
                    && last.replace(sector) != Some(sector)
                {
                    relies_on.lock().unwrap_or_else(PoisonError::into_inner).insert(sector);
                }
            }
        })
    };
    let mut scan = scan(rules, live, root, entries, &base.gone, compare, threads)?;
    let (mut kept, mut total) = (Vec::new(), 0usize);
    for change in scan.by_ref() {
        if stop.load(Ordering::Relaxed) {
            return Err(ZoneError::Interrupted);
        }
        let change = change.map_err(|e| ZoneError::Catalogs(e.into()))?;
        total += 1;
        if total <= KEEP_MAX {
            kept.push(change);
        } else {
            kept = Vec::new();
        }
    }
    Ok(Survey {
        scanned: Scanned::of(&mut scan),
        changes: (total <= KEEP_MAX).then_some(kept),
        any_change: total > 0,
        server: scan.server.take(),
        newly_out: scan.newly_out.take(),
        ground,
        left_out: rules.weights(),
        relies_on: std::mem::take(&mut *relies_on.lock().unwrap_or_else(PoisonError::into_inner)),
    })
}
