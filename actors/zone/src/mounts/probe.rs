//! Checks in a child process that a file system responds, before this process touches it.
//!
//! A call to a network share whose server is gone may never return, and a thread that waits for it cannot be ended. So
//! a child process makes the first call, with a timeout. A child that hangs is killed, but exits only when the kernel
//! lets it. Until then its path counts as unresponsive, so that hung children do not pile up.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::path::{Component, Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::process::{Signal, set_parent_process_death_signal};
use zoneward_sectors::child::start_ourselves;
use zoneward_sectors::scan::walk::OWN_MOUNTS;

use crate::mounts::{Mount, mount_of, mounts};

/// The first argument of a child, which probes the path after it.
const LOOK_AT: &str = "--look-at";
/// The timeout of a probe. A disk in a server needs some seconds to spin up.
const LIMIT: Duration = Duration::from_secs(30);
/// The most children that run at once.
const AT_ONCE: usize = 32;
/// The file system whose folders are mounted on first access.
const AUTOMOUNT: &str = "autofs";
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How long [`behind_silence`] caches that a share answers, and that it does not.
const ANSWER_TTL: Duration = Duration::from_secs(5);
const SILENCE_TTL: Duration = Duration::from_secs(60);
/// The most links that are followed in one path, as in the kernel.
const LINKS_MAX: usize = 40;

/// The result and time of each share's last probe.
static ANSWERS: Mutex<BTreeMap<PathBuf, (bool, Instant)>> = Mutex::new(BTreeMap::new());

/// The children that hang, each with its path.
static HANGING: Mutex<Vec<(PathBuf, Child)>> = Mutex::new(Vec::new());

/// If this process is such a child, probes its path and returns the exit code. The backup itself reports any error.
pub fn as_child(args: &[OsString]) -> Option<i32> {
    let [_, what, path] = args else { return None };
    if what != LOOK_AT {
        return None;
    }
    // If this fails, the probe still works, and only a killed parent leaves it behind.
    let _ = set_parent_process_death_signal(Some(Signal::KILL));
    // A folder is also listed, because its metadata may come from the kernel's cache.
    // An error is an answer too: only a call that hangs counts.
    let _ = std::fs::metadata(path);
    let _ = std::fs::read_dir(path).map(|mut d| d.next().is_some());
    Some(0)
}

#[derive(Debug)]
pub enum ProbeError {
    /// Its file system, `what`, does not answer.
    Silent {
        path: PathBuf,
        what: String,
    },
    Interrupted,
}

/// Refuses a source if it, or a mount that its scan would enter, does not answer. `left_out` tells whether a path in
/// the source is excluded.
pub fn refuse_silent(
    source: &Path,
    left_out: &dyn Fn(&[u8]) -> bool,
    one_file_system: bool,
    stop: &AtomicBool,
) -> Result<(), ProbeError> {
    // Without a mount table there is nothing to probe.
    let mounts = mounts().unwrap_or_default();
    if !any_may_hang(&mounts) {
        return Ok(());
    }
    let mut paths = vec![source.to_owned()];
    if !one_file_system {
        for mount in mounts.iter().filter(|mount| mount.may_hang() && mount.point != source) {
            let is_never_scanned = mount.is_in_made_up(&mounts) || mount.device == Path::new(OWN_MOUNTS);
            if !is_never_scanned && is_read(source, &mount.point, left_out) {
                paths.push(mount.point.clone());
            }
        }
    }
    for batch in paths.chunks(AT_ONCE) {
        if let Some(path) = first_silent(batch, LIMIT, stop)? {
            let what = mount_of(&mounts, &path).map(|m| format!("{} {}", m.fs_type, m.device.display()));
            return Err(ProbeError::Silent { path, what: what.unwrap_or_default() });
        }
    }
    Ok(())
}

fn any_may_hang(mounts: &[Mount]) -> bool {
    mounts.iter().any(|m| m.may_hang() && !m.is_in_made_up(mounts))
}

/// Whether a path's file system is unresponsive.
pub(crate) fn is_silent(path: &Path) -> bool {
    any_may_hang(&mounts().unwrap_or_default()) && !answers_now(path.to_owned())
}

fn answers_now(path: PathBuf) -> bool {
    matches!(first_silent(&[path], LIMIT, &AtomicBool::new(false)), Ok(None))
}

/// The path to probe for the share that a path is on. `None` if its file system cannot hang.
fn share_of(mounts: &[Mount], path: &Path) -> Option<PathBuf> {
    let mount = mount_of(mounts, path).filter(Mount::may_hang)?;
    // An automount point always answers. Only the path itself triggers the real mount.
    Some(if mount.fs_type == AUTOMOUNT { path.to_owned() } else { mount.point })
}

fn note_answers(paths: &[PathBuf], answers: bool) {
    let mounts = mounts().unwrap_or_default();
    let mut all = ANSWERS.lock();
    all.retain(|_, (_, at)| at.elapsed() < SILENCE_TTL);
    for share in paths.iter().filter_map(|path| share_of(&mounts, path)) {
        all.insert(share, (answers, Instant::now()));
    }
}

/// Whether a share answers. It is probed again only if the cached result has expired.
fn answers_lately(share: PathBuf) -> bool {
    let cached = ANSWERS.lock().get(&share).copied();
    match cached {
        Some((true, at)) if at.elapsed() < ANSWER_TTL => true,
        Some((false, at)) if at.elapsed() < SILENCE_TTL => false,
        _ => answers_now(share),
    }
}

/// Finds out whether an absolute path leads to a share that does not answer. If so, returns the path with the links
/// before that share resolved.
pub fn behind_silence(path: &Path) -> Option<PathBuf> {
    let mounts = mounts().unwrap_or_default();
    if !any_may_hang(&mounts) {
        return None;
    }
    let mut at = PathBuf::new();
    let mut rest = path.to_owned();
    let mut links = 0;
    while links <= LINKS_MAX {
        let mut names = rest.components();
        let name = names.next()?;
        let mut after = names.as_path().to_owned();
        if name == Component::ParentDir {
            at.pop();
        } else {
            at.push(name);
            if let Some(share) = share_of(&mounts, &at)
                && !answers_lately(share)
            {
                return Some(at.components().chain(after.components()).collect());
            }
            if let Ok(to) = std::fs::read_link(&at) {
                at.pop();
                after = to.join(after);
                links += 1;
            }
        }
        rest = after;
    }
    None
}

/// Whether a path is on a file system that may hang. This touches the path, so probe it first.
pub(crate) fn may_hang(path: &Path) -> bool {
    let mounts = mounts().unwrap_or_default();
    if !any_may_hang(&mounts) {
        return false;
    }
    let Ok(real) = path.canonicalize() else { return false };
    mount_of(&mounts, &real).is_some_and(|mount| mount.may_hang())
}

/// The mount points below `root` of file systems that may hang, relative to `root`.
pub fn silent_in(root: &Path) -> HashSet<Vec<u8>> {
    let mounts = mounts().unwrap_or_default();
    let inside =
        mounts.iter().filter(|m| m.may_hang() && m.point != root).filter_map(|m| m.point.strip_prefix(root).ok());
    inside.map(|p| p.as_os_str().as_encoded_bytes().to_vec()).collect()
}

/// Whether a scan of the source reaches this path: neither it nor a folder above it is excluded.
pub fn is_read(source: &Path, place: &Path, left_out: &dyn Fn(&[u8]) -> bool) -> bool {
    let Ok(inside) = place.strip_prefix(source) else { return false };
    let above = inside.ancestors().filter(|p| !p.as_os_str().is_empty());
    !above.map(Path::as_os_str).map(OsStr::as_encoded_bytes).any(left_out)
}

/// Decides which paths are safe to touch. Each share is probed once.
#[derive(Debug)]
pub struct Shares {
    mounts: Arc<[Mount]>,
    /// Whether each share has answered, by the path that was probed.
    answers: HashMap<PathBuf, bool>,
    stop: Arc<AtomicBool>,
}

impl Default for Shares {
    fn default() -> Self {
        Self::new(Arc::default())
    }
}

impl Shares {
    pub fn new(stop: Arc<AtomicBool>) -> Self {
        Self { mounts: mounts().unwrap_or_default(), answers: HashMap::new(), stop }
    }

    #[cfg(test)]
    pub(crate) fn with_dead(point: &Path) -> Self {
        let root = "/".into();
        let fs_type = "nfs4".into();
        let device = "nas:/export".into();
        let dead = Mount { id: 2, parent: 1, number: "0:50".into(), root, point: point.into(), fs_type, device };
        Self { mounts: Arc::new([dead]), answers: HashMap::from([(point.into(), false)]), stop: Arc::default() }
    }

    /// Whether a path is safe to access. No folder above it may be a link.
    pub fn answer_at(&mut self, path: &Path) -> Result<bool, ProbeError> {
        let Some(asked) = share_of(&self.mounts, path) else { return Ok(true) };
        if let Some(known) = self.answers.get(&asked) {
            return Ok(*known);
        }
        let answers = first_silent(std::slice::from_ref(&asked), LIMIT, &self.stop)?.is_none();
        self.answers.insert(asked, answers);
        Ok(answers)
    }

    /// The target of the link at a path, if there is one that can be read. No folder above it may be a link.
    pub fn read_link(&mut self, path: &Path) -> Result<Option<PathBuf>, ProbeError> {
        // A mount point is a folder, and so is each name in an automount.
        let is_folder = match mount_of(&self.mounts, path) {
            Some(mount) => mount.point == path || mount.fs_type == AUTOMOUNT,
            None => false,
        };
        if is_folder || !self.answer_at(path)? {
            return Ok(None);
        }
        Ok(std::fs::read_link(path).ok())
    }
}

/// The first of these paths that does not answer in time.
fn first_silent(paths: &[PathBuf], limit: Duration, stop: &AtomicBool) -> Result<Option<PathBuf>, ProbeError> {
    let mut hanging = HANGING.lock();
    hanging.retain_mut(|(_, child)| matches!(child.try_wait(), Ok(None)));
    if let Some((path, _)) = hanging.iter().find(|(path, _)| paths.contains(path)) {
        return Ok(Some(path.clone()));
    }
    drop(hanging);
    let mut asked = Vec::new();
    for path in paths {
        let mut look = Command::new("/proc/self/exe");
        look.args([OsStr::new(LOOK_AT), path.as_os_str()]).current_dir("/");
        look.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        // Where no child can be started, the backup goes on as if it had answered.
        if let Ok(child) = start_ourselves(&mut look) {
            asked.push((path.clone(), child));
        }
    }
    let begun = Instant::now();
    loop {
        asked.retain_mut(|(_, child)| matches!(child.try_wait(), Ok(None)));
        let stopped = stop.load(Ordering::Relaxed);
        if asked.is_empty() && !stopped {
            note_answers(paths, true);
            return Ok(None);
        }
        if stopped || begun.elapsed() >= limit {
            break;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    let silent = asked.first().map(|(path, _)| path.clone());
    for (_, child) in &mut asked {
        // The child may have ended already, or be stuck in the kernel: nothing more can be done.
        let _ = child.kill();
    }
    HANGING.lock().append(&mut asked);
    if stop.load(Ordering::Relaxed) {
        return Err(ProbeError::Interrupted);
    }
    note_answers(silent.as_slice(), false);
    Ok(silent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_on_a_dead_share_is_looked_at() {
        let dir = tempfile::tempdir().unwrap();
        let share = dir.path().join("share");
        std::fs::create_dir(&share).unwrap();
        for at in [dir.path(), &share] {
            std::os::unix::fs::symlink("there", at.join("link")).unwrap();
        }
        let mut shares = Shares::with_dead(&share);
        assert_eq!(shares.read_link(&dir.path().join("link")).unwrap(), Some("there".into()));
        assert_eq!(shares.read_link(&share.join("link")).unwrap(), None);
        assert!(!shares.answer_at(&share.join("deep/file")).unwrap() && shares.answer_at(dir.path()).unwrap());
    }
}
