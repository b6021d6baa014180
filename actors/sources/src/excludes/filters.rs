//! Applies a source's [`ExcludeFilters`] to a tree on disk. Backups ask it what to skip, and rollbacks and restores what
//! to leave in place, so that they agree.
//!
//! Filters only add to the source's patterns. A `!` in an ignore file cancels only patterns of ignore files, so no file
//! in a source can bring back a path that its owner has excluded or erased.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::fs::{AtFlags, FileType, Mode, OFlags, statat};
use zoneward_base::message::Text;
use zoneward_model::sources::exclude_filters::ExcludeFilters;
use zoneward_sectors::beneath::{open_beneath, split};
use zoneward_sectors::scan::glob::Excludes;
use zoneward_sectors::scan::glob::lists::parse_ignore_file;
use zoneward_sectors::scan::walk::database_of;

const IGNORE_FILE_LEN_MAX: u64 = 1 << 20;
/// Folders whose rules are remembered.
const CACHED_MAX: usize = 4096;

/// It reads each rule file when it first needs it, and does not notice later changes.
#[derive(Debug)]
pub struct FilterMatcher {
    filters: ExcludeFilters,
    root: PathBuf,
    folders: Mutex<HashMap<Vec<u8>, Arc<DirRules>>>,
}

#[derive(Debug, Default)]
struct DirRules {
    is_marked: bool,
    /// The ignore files of the folder and those above it, the deepest last. Each comes with the length of its folder's
    /// path.
    ignore_files: Vec<(usize, Arc<Excludes>)>,
    /// Why the folder's own ignore file is not used.
    problem: Option<Text>,
}

impl FilterMatcher {
    pub fn new(filters: &ExcludeFilters, root: &Path) -> Self {
        Self { filters: filters.clone(), root: root.to_owned(), folders: Mutex::default() }
    }

    /// Whether any filter excludes a path below the root, or the SQLite database whose log it is by its name. The
    /// caller checks the folders above it.
    pub fn excludes(&self, path: &[u8], is_dir: bool) -> bool {
        if is_dir {
            return self.is_ignored(path, true);
        }
        database_of(path).into_iter().chain([path]).any(|file| self.is_ignored(file, false) || self.is_too_large(file))
    }

    /// Whether a marker or an ignore file excludes a path. Those files themselves are stored, so that a restored tree
    /// has the same rules.
    pub fn is_ignored(&self, path: &[u8], is_dir: bool) -> bool {
        if path.is_empty() || self.filters.rule_files().next().is_none() {
            return false;
        }
        let (folder, name) = split(path);
        if self.filters.markers().any(|(marker, _)| marker.as_bytes() == name) {
            return false;
        }
        let rules = self.rules_of(folder);
        if rules.is_marked || self.is_ignore_file(name) {
            return rules.is_marked;
        }
        let mut deepest_first = rules.ignore_files.iter().rev();
        deepest_first.find_map(|(start, patterns)| patterns.last_match(&path[*start..], is_dir)) == Some(true)
    }

    pub(crate) fn is_over_limit(&self, size: u64) -> bool {
        self.filters.larger_than.is_some_and(|limit| size > limit)
    }

    fn is_too_large(&self, path: &[u8]) -> bool {
        if path.is_empty() || self.filters.larger_than.is_none() {
            return false;
        }
        let meta = self.root.join(OsStr::from_bytes(path)).symlink_metadata();
        meta.is_ok_and(|meta| meta.is_file() && self.is_over_limit(meta.len()))
    }

    /// The reason, if `path` is an ignore file that cannot be used. Such a file excludes nothing.
    pub(crate) fn problem_of(&self, path: &[u8]) -> Option<Text> {
        self.filters.ignore_file_name.as_ref()?;
        let (folder, name) = split(path);
        if self.is_ignore_file(name) { self.rules_of(folder).problem.clone() } else { None }
    }

    fn is_ignore_file(&self, name: &[u8]) -> bool {
        self.filters.ignore_file_name.as_ref().is_some_and(|wanted| wanted.as_bytes() == name)
    }

    fn rules_of(&self, folder: &[u8]) -> Arc<DirRules> {
        // Goes up to the nearest folder that is known, and reads the others from there on down.
        let mut unknown = Vec::new();
        let mut rules = Arc::default();
        for above in std::iter::successors(Some(folder), |path| (!path.is_empty()).then(|| split(path).0)) {
            if let Some(known) = self.folders.lock().get(above) {
                rules = Arc::clone(known);
                break;
            }
            unknown.push(above);
        }
        for folder in unknown.into_iter().rev() {
            rules = Arc::new(self.read_rules(folder, &rules));
            let mut folders = self.folders.lock();
            if folders.len() >= CACHED_MAX {
                folders.clear();
            }
            folders.insert(folder.to_vec(), rules.clone());
        }
        rules
    }

    fn read_rules(&self, folder: &[u8], above: &DirRules) -> DirRules {
        let mut rules = DirRules { ignore_files: above.ignore_files.clone(), ..DirRules::default() };
        // Whoever lists the folder reports that it cannot be opened.
        let Ok(dir) = self.open(folder) else { return rules };
        rules.is_marked = self.filters.markers().any(|(name, header)| has_marker(&dir, name, header));
        if let Some(name) = &self.filters.ignore_file_name {
            match read_ignore_file(&dir, name) {
                Ok(patterns) => rules.ignore_files.extend(patterns.map(|patterns| (folder.len(), Arc::new(patterns)))),
                Err(why) => rules.problem = Some(t!("this ignore file is not used: {why}")),
            }
        }
        rules
    }

    fn open(&self, folder: &[u8]) -> io::Result<OwnedFd> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let root = rustix::fs::open(&self.root, flags, Mode::empty())?;
        open_beneath(root.as_fd(), folder, flags, Mode::empty())
    }
}

fn type_of(dir: &OwnedFd, name: &str) -> Option<FileType> {
    let status = statat(dir, name, AtFlags::SYMLINK_NOFOLLOW | AtFlags::NO_AUTOMOUNT).ok()?;
    Some(FileType::from_raw_mode(status.st_mode))
}

fn read_start(dir: &OwnedFd, name: &str, len: u64) -> io::Result<Vec<u8>> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY;
    let file = File::from(open_beneath(dir.as_fd(), name.as_bytes(), flags, Mode::empty())?);
    let mut bytes = Vec::new();
    file.take(len).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// A marker whose header cannot be read does not count, so that its folder is backed up.
fn has_marker(dir: &OwnedFd, name: &str, header: &str) -> bool {
    let Some(kind) = type_of(dir, name) else { return false };
    let has_header = || read_start(dir, name, header.len() as u64).is_ok_and(|start| start == header.as_bytes());
    header.is_empty() || (kind == FileType::RegularFile && has_header())
}

fn read_ignore_file(dir: &OwnedFd, name: &str) -> Result<Option<Excludes>, Text> {
    match type_of(dir, name) {
        None | Some(FileType::Directory) => return Ok(None),
        Some(FileType::RegularFile) => {}
        Some(_) => return Err(t!("it is not a regular file")),
    }
    let bytes = read_start(dir, name, IGNORE_FILE_LEN_MAX + 1).map_err(|e| Text::of(&e))?;
    if bytes.len() as u64 > IGNORE_FILE_LEN_MAX {
        return Err(t!("it is larger than 1 MiB"));
    }
    let text = zoneward_sectors::text::decode(&bytes).map_err(Text::of)?;
    let patterns = parse_ignore_file(&text).map_err(|e| Text::of(&e))?;
    Excludes::with_negation(&patterns).map(Some).map_err(|e| Text::of(&e))
}
