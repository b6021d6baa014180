//! A node that leaves its zone must not keep the zone's keys and data. A *wipe* overwrites and deletes them in its
//! state directory, and must be able to finish after a crash.
//!
//! A marker is written first and deleted last. A half-wiped directory can only be wiped, and each run starts from the
//! beginning. Secrets are deleted before other data. The node's own key is deleted late, so that the node can still
//! report the wipe.
//!
//! Only Zoneward's own files are touched: no others, none on another file system, none behind a link. Sources and
//! targets keep everything. Flash, copy-on-write and snapshots may keep old bytes despite overwriting, so the zone also
//! rotates its secret.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use zoneward_sectors::crypto::fill_random;
use zoneward_sectors::fsx;
use zoneward_sources::kinds::shared::scratch::Scratch;
use zoneward_sources::{Cleaning, CleaningDepth, ReadingDevice};
use zoneward_zone::Zone;
use zoneward_zone::home::files::{self, WipeStep, wiped};
use zoneward_zone::home::{StateDir, StateDirError, io_at};
use zoneward_zone::util::log::dropped;

use super::LET_GO;

/// The deepest nesting of folders in a state directory.
const DEPTH_MAX: usize = 8;
const PIECE: usize = 64 << 10;
const PAUSE: Duration = Duration::from_millis(50);

/// Writes the marker. From here on, the folder is never a node's state directory again.
pub fn begin(home: &StateDir) -> Result<(), StateDirError> {
    files::WIPE_MARK.write(home.dir(), b"this home is being wiped: zoneward up finishes it\n")?;
    fsx::point("wipe-begun");
    Ok(())
}

/// Deletes all that the daemon of this state directory can do without.
pub fn secrets(dir: &Path) -> Result<(), StateDirError> {
    // The zone no longer opens in a wipe that was interrupted.
    let zone = Zone::read_only_without_targets(dir).ok();
    let workloads =
        zone.as_ref().map(|zone| zoneward_sources::own_workloads(ReadingDevice::of(zone))).unwrap_or_default();
    if let Some(zone) = &zone {
        Scratch::sweep(zone.node());
    }
    // No server is called before the secrets are gone. A snapshot that stays mounted here is not entered.
    let mut left = zoneward_sources::clean_up(Cleaning { home: dir, here: None, depth: CleaningDepth::Whole });
    erase_all(dir, &wiped(WipeStep::First))?;
    left.extend(zoneward_sources::release_all(dir, &workloads));
    for e in left {
        dropped::<(), _>("release a running service", Err(e));
    }
    erase_all(dir, &wiped(WipeStep::Then))
}

/// Deletes the rest, once nothing uses the directory; returns the foreign files that are left.
pub fn finish(dir: &Path) -> Result<Vec<PathBuf>, StateDirError> {
    let lock = lock_when_free(dir)?;
    secrets(dir)?;
    fsx::point("wipe-rest");
    erase_all(dir, &wiped(WipeStep::Last))?;
    for last in wiped(WipeStep::End) {
        let path = dir.join(last);
        fsx::remove_file(&path).and_then(|()| fsx::sync_dir(dir)).map_err(io_at("remove", &path))?;
    }
    drop(lock);
    let left = fsx::list(dir).map_err(io_at("list", dir))?;
    Ok(left.into_iter().map(|name| dir.join(name)).collect())
}

/// Some threads of a daemon hold its state directory for a moment after it has stopped.
fn lock_when_free(dir: &Path) -> Result<StateDir, StateDirError> {
    let begun = Instant::now();
    loop {
        match StateDir::lock_for_wiping(dir) {
            Err(StateDirError::Busy { .. }) if begun.elapsed() < LET_GO => std::thread::sleep(PAUSE),
            taken => return taken,
        }
    }
}

/// Erases all names, also after a failure. Returns the first failure.
fn erase_all(dir: &Path, names: &[&str]) -> Result<(), StateDirError> {
    let device = fs::metadata(dir).map_err(io_at("look at", dir))?.dev();
    let mut failed = None;
    for name in names {
        let path = dir.join(name);
        // A write that was interrupted may have left a temporary file.
        for path in [fsx::left_beside(&path), path] {
            if let Err(e) = erase(&path, device, DEPTH_MAX) {
                failed.get_or_insert(io_at("wipe", &path)(e));
            }
        }
    }
    match failed {
        Some(e) => Err(e),
        None => Ok(()),
    }
}

fn erase(path: &Path, device: u64, depth: usize) -> io::Result<()> {
    let meta = match fs::symlink_metadata(path) {
        Ok(meta) => meta,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(e) => return Err(e),
    };
    let kind = meta.file_type();
    if meta.dev() != device {
        return Err(io::Error::other(t!("it is on another file system")));
    }
    if kind.is_dir() {
        if depth == 0 {
            return Err(io::Error::other(t!("it is nested too deeply")));
        }
        let mut failed = None;
        for inside in fsx::list(path)? {
            if let Err(e) = erase(&path.join(inside), device, depth - 1) {
                failed = Some(e);
            }
        }
        return match failed {
            Some(e) => Err(e),
            None => fs::remove_dir(path),
        };
    }
    // A file with another hard link may be somebody else's under that name.
    if kind.is_file() && meta.nlink() == 1 {
        overwrite(path, meta.len())?;
    }
    fsx::remove_file(path)?;
    if let Some(folder) = path.parent() {
        fsx::sync_dir(folder)?;
    }
    Ok(())
}

fn overwrite(path: &Path, len: u64) -> io::Result<()> {
    let file: File = fsx::open_rw(path, 0o600)?;
    let mut noise = vec![0; PIECE.min(len as usize)];
    let mut at = 0;
    while at < len {
        fill_random(&mut noise);
        let n = (len - at).min(noise.len() as u64) as usize;
        fsx::write_all_at(&file, noise.get(..n).unwrap_or_default(), at)?;
        at += n as u64;
    }
    fsx::sync(&file)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn home() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        for sub in ["secrets", "catalogs", "index", "spool", "snapshots", "mine"] {
            fs::create_dir(at(sub)).unwrap();
        }
        for file in wiped(WipeStep::First).iter().chain(&[
            "zone.redb",
            "secrets/node-identity",
            "spool/a.zws",
            "catalogs/b.zst",
            "incarnation",
        ]) {
            fs::write(at(file), b"secret bytes").unwrap();
        }
        fs::write(at("mine/letter"), "stays").unwrap();
        dir
    }

    #[test]
    fn a_home_is_wiped_from_wherever_it_was_cut_and_nothing_besides() {
        let outside = tempfile::tempdir().unwrap();
        fs::write(outside.path().join("source"), "stays").unwrap();
        fs::write(outside.path().join("twice"), "stays").unwrap();
        let all = [WipeStep::First, WipeStep::Then, WipeStep::Last].map(wiped).concat();
        // Each prefix of the way is a place where it may be interrupted.
        for cut in 0..=all.len() {
            let dir = home();
            symlink(outside.path(), dir.path().join("catalogs/link")).unwrap();
            fs::hard_link(outside.path().join("twice"), dir.path().join("index/name")).unwrap();
            begin(&StateDir::guest(dir.path())).unwrap();
            erase_all(dir.path(), &all[..cut]).unwrap();
            assert!(zoneward_zone::home::is_being_wiped(dir.path()));
            assert!(
                matches!(StateDir::open(dir.path()), Err(StateDirError::Wiping(_) | StateDirError::NoZone(_))),
                "{cut}"
            );
            assert!(matches!(StateDir::create(dir.path()), Err(StateDirError::Wiping(_))), "{cut}");
            assert_eq!(finish(dir.path()).unwrap(), [dir.path().join("mine")], "{cut}");
            assert!(!zoneward_zone::home::is_being_wiped(dir.path()));
            assert_eq!(fs::read(dir.path().join("mine/letter")).unwrap(), b"stays");
        }
        for name in ["source", "twice"] {
            assert_eq!(fs::read(outside.path().join(name)).unwrap(), b"stays");
        }
    }

    #[test]
    fn a_wipe_waits_for_the_last_thread_of_its_daemon() {
        let dir = home();
        let held = StateDir::lock_for_wiping(dir.path()).unwrap();
        begin(&held).unwrap();
        let (end, ended) = std::sync::mpsc::channel();
        let path = dir.path().to_owned();
        std::thread::spawn(move || end.send(finish(&path)));
        assert!(ended.recv_timeout(4 * PAUSE).is_err() && dir.path().join("zone.redb").exists());
        drop(held);
        assert_eq!(ended.recv().unwrap().unwrap(), [dir.path().join("mine")]);
    }

    #[test]
    fn a_wiped_file_is_overwritten_before_it_is_deleted() {
        let dir = home();
        let path = dir.path().join("secrets/zone-secret");
        let open = File::open(&path).unwrap();
        secrets(dir.path()).unwrap();
        assert!(!path.exists() && dir.path().join("secrets/node-identity").exists());
        let mut now = [0; 12];
        fsx::read_exact_at(&open, &mut now, 0).unwrap();
        assert_ne!(&now, b"secret bytes");
    }
}
