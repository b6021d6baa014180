//! Links in the path of a source. A backup follows them to their current destination.
//!
//! Whoever can change a link decides what is read, and root can read everything. So the rule of restores applies: only
//! root, this user and the destination's owner may be able to write in the link's folder. A link to an entry of the
//! same folder is always followed, because whoever can write there could also rename that entry.

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::fs::Metadata;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::fs::{Mode, OFlags, open};
use zoneward_model::records::{Checkpoint, Source, State, TaskState};
use zoneward_sectors::extract::{DisplacedFolders, ExtractRoot, FolderPresence};
use zoneward_sectors::ids::NodeId;
use zoneward_targets::input_file::is_read_only;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::mounts::probe::Shares;
use zoneward_zone::mounts::{mount_of, mounts};

use crate::lookup::place_of;

/// Links per path; the kernel has the same limit.
const LINKS_MAX: usize = 40;
/// In a folder with this bit, only an entry's owner can replace it.
const STICKY: u32 = 0o1000;
/// The group, or everybody, may write.
const OTHERS_WRITE: u32 = 0o022;

#[derive(Debug, PartialEq, Eq)]
pub struct ResolvedPath {
    /// Without links, whether it exists or not.
    pub path: PathBuf,
    /// When the newest link in the path was created, if there is one.
    pub made_ms: Option<u64>,
}

/// Follows the links of an absolute path. Fails at one that others may change, and at an unresponsive share.
pub fn follow(path: &Path) -> Result<ResolvedPath, ZoneError> {
    follow_on(&mut Shares::default(), path)
}

/// Follows each path once, for a task that looks at the paths of all sources for each source. It must not outlive that
/// task, because links change.
#[derive(Debug, Default)]
pub struct FollowedPaths(Mutex<FollowedSoFar>);

#[derive(Debug, Default)]
struct FollowedSoFar {
    shares: Option<Shares>,
    paths: HashMap<OsString, Option<Arc<ResolvedPath>>>,
}

impl FollowedPaths {
    /// Like [`follow`]. `None` for a path that cannot be followed.
    pub fn follow(&self, path: &Path) -> Option<Arc<ResolvedPath>> {
        let FollowedSoFar { shares, paths } = &mut *self.0.lock();
        if let Some(known) = paths.get(path.as_os_str()) {
            return known.clone();
        }
        let resolved = follow_on(shares.get_or_insert_default(), path).ok().map(Arc::new);
        paths.insert(path.into(), resolved.clone());
        resolved
    }
}

/// Follows the links in one of several paths. Each share is probed once.
fn follow_on(shares: &mut Shares, path: &Path) -> Result<ResolvedPath, ZoneError> {
    let cannot = |why: io::Error| ZoneError::Source { path: path.to_owned(), source: why };
    let mut at = PathBuf::from("/");
    let mut links = 0;
    let mut made_ms = None;
    let mut left: Vec<OsString> = names(path).rev().collect();
    while let Some(name) = left.pop() {
        if name == ".." {
            at.pop();
            continue;
        }
        let place = at.join(&name);
        if !shares.answer_at(&place)? {
            let on = mount_of(&mounts().unwrap_or_default(), &place);
            let what = on.map_or_else(String::new, |m| format!("{} {}", m.fs_type, m.device.display()));
            return Err(ZoneError::SourceSilent { path: place, what });
        }
        let Some(to) = shares.read_link(&place)? else {
            at = place;
            continue;
        };
        links += 1;
        if links > LINKS_MAX {
            return Err(cannot(rustix::io::Errno::LOOP.into()));
        }
        if !is_trusted(&at, &name, &to) {
            return Err(cannot(io::Error::other(t!(
                "other users can change the symlink {}, which currently points to {}: specify that path directly",
                place.display(),
                to.display()
            ))));
        }
        made_ms = made_ms.max(place.symlink_metadata().ok().map(|m| changed_ms(&m)));
        if to.is_absolute() {
            at = PathBuf::from("/");
        }
        left.extend(names(&to).rev());
    }
    Ok(ResolvedPath { path: at, made_ms })
}

/// The names in a path, and `..`.
fn names(path: &Path) -> impl DoubleEndedIterator<Item = OsString> + '_ {
    path.components().filter_map(|c| match c {
        Component::Normal(_) | Component::ParentDir => Some(c.as_os_str().to_owned()),
        _ => None,
    })
}

fn changed_ms(m: &Metadata) -> u64 {
    u64::try_from(m.ctime().saturating_mul(1000).saturating_add(m.ctime_nsec() / 1_000_000)).unwrap_or(0)
}

/// Whether other users cannot redirect the link `name` in `dir`.
fn is_trusted(dir: &Path, name: &OsStr, to: &Path) -> bool {
    let is_beside = to.components().all(|c| matches!(c, Component::Normal(_) | Component::CurDir));
    let Ok(around) = dir.metadata() else { return false };
    // Kubernetes mounts the links of a secret read-only, in a folder with the mode of `/tmp`.
    let is_fixed = || is_read_only(dir) && dir.join(name).symlink_metadata().is_ok_and(|link| link.uid() == 0);
    (is_beside && (around.mode() & STICKY == 0 || is_fixed()))
        || stands_for_folder(dir, name)
        || is_safe_from_others(&around, &dir.join(name))
}

/// Uses the restore's check, which handles only links to folders.
fn stands_for_folder(dir: &Path, name: &OsStr) -> bool {
    // This needs no permission to list the folder.
    let Ok(fd) = open(dir, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()) else { return false };
    // Links are followed only where entries could be moved aside. None is moved.
    let place = ExtractRoot::at(fd).with_aside(Arc::new(DisplacedFolders::new("")), b"");
    let found = place.worker().find_dir(name.as_bytes());
    matches!(found, Ok(FolderPresence::There))
}

/// Whether a link to a file, or to nothing, is safe from other users. All members of a group count as other users.
fn is_safe_from_others(around: &Metadata, link: &Path) -> bool {
    let owner = link.metadata().map_or(0, |m| m.uid());
    let known = [0, rustix::process::geteuid().as_raw(), owner].contains(&around.uid());
    known && around.mode() & OTHERS_WRITE == 0
}

/// The source as it is compared with its last backup. If a link in its path was created since, the user has redirected
/// it to its current location, on whichever disk.
pub fn as_led(state: &State, node: NodeId, source: &Source) -> Source {
    let place = place_of(state, node, source).and_then(|place| follow(&place));
    let read = |c: &Checkpoint| {
        c.tasks.iter().find(|t| t.source == source.id && t.state == TaskState::Done).map(|t| t.as_of_ms)
    };
    let last_ms = state.history().rev().find_map(read);
    let is_new = matches!((place, last_ms), (Ok(ResolvedPath { made_ms: Some(made), .. }), Some(last)) if made > last);
    let mut source = source.clone();
    if is_new {
        source.grounds.remove(&node);
    }
    source
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    fn mode(path: &Path, mode: u32) {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn a_path_is_followed_to_where_it_leads_now() {
        let dir = tempfile::tempdir().unwrap();
        let top = fs::canonicalize(dir.path()).unwrap();
        fs::create_dir_all(top.join("days/17/docs")).unwrap();
        fs::write(top.join("days/17/f"), "f").unwrap();
        for (to, at) in [
            ("days/17", "current"),
            ("../current/docs", "days/papers"),
            ("days/17/f", "file"),
            ("nowhere/at/all", "lost"),
            ("round", "round"),
        ] {
            symlink(to, top.join(at)).unwrap();
        }
        let led = |path: &str| follow(&top.join(path)).map(|led| led.path);
        for (path, to) in [
            ("current", "days/17"),
            ("current/docs", "days/17/docs"),
            ("days/papers", "days/17/docs"),
            ("file", "days/17/f"),
            ("lost", "nowhere/at/all"),
            ("days/17", "days/17"),
            ("not/there", "not/there"),
        ] {
            assert_eq!(led(path).unwrap(), top.join(to), "{path}");
        }
        assert!(matches!(led("round"), Err(ZoneError::Source { .. })));
        assert_eq!(follow(Path::new("/")).unwrap(), ResolvedPath { path: "/".into(), made_ms: None });
        fs::remove_file(top.join("current")).unwrap();
        symlink("days", top.join("current")).unwrap();
        assert_eq!(led("current").unwrap(), top.join("days"));
    }

    #[test]
    fn a_link_that_others_may_change_is_followed_only_to_what_lies_beside_it() {
        let dir = tempfile::tempdir().unwrap();
        let top = fs::canonicalize(dir.path()).unwrap();
        fs::create_dir_all(top.join("open/day")).unwrap();
        fs::create_dir(top.join("private")).unwrap();
        fs::write(top.join("secret"), "secret").unwrap();
        for (to, at) in [("day", "beside"), ("../private", "folder"), ("../secret", "file")] {
            symlink(to, top.join("open").join(at)).unwrap();
        }
        mode(&top.join("open"), 0o755);
        let follows = |at: &str| follow(&top.join("open").join(at)).is_ok();
        let all = || ["beside", "folder", "file"].map(follows);
        assert_eq!(all(), [true; 3]);
        mode(&top.join("open"), 0o777);
        assert_eq!(all(), [true, false, false]);
        let reported = follow(&top.join("open/folder/x")).unwrap_err();
        let why = std::error::Error::source(&reported).unwrap().to_string();
        assert!(why.contains("open/folder") && why.contains("../private"), "{why}");
        // There nobody can rename what is another's.
        mode(&top.join("open"), 0o1777);
        assert_eq!(all(), [false; 3]);
    }
}
