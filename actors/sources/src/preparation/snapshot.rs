//! Snapshots of sources: made before a source is read, removed after. Each is recorded in the state directory first, so
//! the next start can remove the snapshot of a killed run. The same records thaw a guest, and run the command after a
//! source.

mod btrfs;
mod lvm;
mod zfs;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use zoneward_base::message::{Text, messages};
use zoneward_model::sources::consistency::SnapshotKind;
use zoneward_sectors::child::{ChildRole, RunError, run};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::SourceId;
use zoneward_zone::home::{HomeFile, files};
use zoneward_zone::mounts::{first_below, mounts};

use super::SourceHook;
use crate::kinds::qemu::leftover::Leftover;

/// The time limit for one call of a file system's tool.
const TOOL: Duration = Duration::from_secs(120);

#[messages]
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("{0}")]
    Unfit(Text),
    #[error("{what}")]
    Tool { what: String, source: RunError },
    #[error("{what} {path}", path = path.display())]
    Io { what: &'static str, path: PathBuf, source: io::Error },
}

fn io_at<'a>(what: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> SnapshotError + 'a {
    move |source| SnapshotError::Io { what, path: path.to_owned(), source }
}

/// The record of a snapshot: what has to be removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
enum SnapshotRecord {
    Btrfs { path: PathBuf },
    Zfs { snapshot: String },
    Lvm { volume: String, mount: PathBuf },
    Volume { volume: String },
    Machine { left: Leftover },
    After { command: SourceHook },
}

impl SnapshotRecord {
    fn remove(&self) -> Result<(), SnapshotError> {
        match self {
            Self::After { .. } => Ok(()),
            Self::Btrfs { path } => btrfs::remove(path),
            Self::Zfs { snapshot } => zfs::remove(snapshot),
            Self::Lvm { volume, mount } => lvm::remove(volume, mount),
            Self::Volume { volume } => lvm::remove_volume(volume),
            Self::Machine { left } => left.undo().map_err(|e| SnapshotError::Unfit(Text::of(&e))),
        }
    }
}

/// A planned snapshot, and the source's path in it.
struct PlannedSnapshot {
    made: SnapshotRecord,
    read: PathBuf,
    make: Vec<Command>,
}

/// An existing snapshot. Dropping it removes it.
#[derive(Debug)]
pub struct TakenSnapshot {
    /// The source as it was.
    pub read: PathBuf,
    made: Option<SnapshotRecord>,
    record: PathBuf,
}

impl TakenSnapshot {
    /// Its record in the state directory.
    pub(super) fn file(&self) -> &Path {
        &self.record
    }

    /// Removes it. What fails is tried again by the next start.
    pub fn remove(mut self) -> Result<(), SnapshotError> {
        self.give_back()
    }

    fn give_back(&mut self) -> Result<(), SnapshotError> {
        let Some(made) = self.made.take() else { return Ok(()) };
        let done = made.remove().and_then(|()| forget(&self.record));
        live().remove(&self.record);
        done
    }
}

impl Drop for TakenSnapshot {
    fn drop(&mut self) {
        // Its record stays, and so it is tried again.
        zoneward_zone::util::log::dropped("remove a snapshot of a source", self.give_back());
    }
}

/// Records of snapshots that this process uses.
static LIVE: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

fn live() -> MutexGuard<'static, BTreeSet<PathBuf>> {
    LIVE.lock()
}

fn records(home: &Path) -> PathBuf {
    files::SOURCE_SNAPSHOTS.path(home)
}

fn record_at(path: &Path) -> HomeFile<SnapshotRecord> {
    HomeFile::at(&files::SOURCE_SNAPSHOTS, path.to_owned())
}

fn forget(record: &Path) -> Result<(), SnapshotError> {
    fsx::remove_file(record).map_err(io_at("cannot remove", record))
}

/// Takes a snapshot of the tree at `path`. `apart`: other file systems are excluded anyway.
pub fn take(home: &Path, kind: SnapshotKind, path: &Path, apart: bool) -> Result<TakenSnapshot, SnapshotError> {
    let path = &path.canonicalize().map_err(io_at("cannot find", path))?;
    if !apart {
        refuse_mounts_below(path)?;
    }
    let dir = records(home);
    // Random, to avoid colliding with an earlier run, whose snapshot may still exist.
    let name = SourceId::random().to_string();
    let planned = match kind {
        SnapshotKind::Btrfs => btrfs::plan(path, &name, apart)?,
        SnapshotKind::Zfs => zfs::plan(path, &name)?,
        SnapshotKind::Lvm => lvm::plan(path, &name, &dir.join(&name))?,
        _ => return Err(SnapshotError::Unfit(t!("this method does not create a snapshot"))),
    };
    make(home, &name, planned)
}

/// Makes a snapshot of a logical volume, to be read as a disk.
pub(crate) fn take_volume(home: &Path, device: &Path) -> Result<TakenSnapshot, SnapshotError> {
    let name = SourceId::random().to_string();
    let (volume, create) = lvm::plan_volume(device, &name)?;
    make(
        home,
        &name,
        PlannedSnapshot {
            read: Path::new("/dev").join(&volume),
            made: SnapshotRecord::Volume { volume },
            make: vec![create],
        },
    )
}

/// Records a change that the caller is about to make in a running machine.
pub(crate) fn record_machine(home: &Path, left: Leftover) -> Result<TakenSnapshot, SnapshotError> {
    record(home, SnapshotRecord::Machine { left })
}

/// Records the command after a source. If this process dies before it drops the record, [`sweep`] runs the command.
pub(super) fn record_after(home: &Path, command: SourceHook) -> Result<TakenSnapshot, SnapshotError> {
    record(home, SnapshotRecord::After { command })
}

fn record(home: &Path, made: SnapshotRecord) -> Result<TakenSnapshot, SnapshotError> {
    make(home, &SourceId::random().to_string(), PlannedSnapshot { made, read: PathBuf::new(), make: Vec::new() })
}

fn make(home: &Path, name: &str, planned: PlannedSnapshot) -> Result<TakenSnapshot, SnapshotError> {
    let dir = records(home);
    fsx::create_dir_all(&dir, 0o700).map_err(io_at("cannot create", &dir))?;
    let record = dir.join(format!("{name}.json"));
    let file = record_at(&record);
    let made = planned.made.clone();
    live().insert(record.clone());
    // From here on, whatever happens, the value below cleans up.
    let taken = TakenSnapshot { read: planned.read, made: Some(planned.made), record };
    file.store(&made).map_err(io::Error::from).map_err(io_at("cannot write", &taken.record))?;
    fsx::point("source-snapshot:before");
    for mut command in planned.make {
        tool(&mut command)?;
    }
    fsx::point("source-snapshot:after");
    Ok(taken)
}

/// A snapshot covers one file system: mounts below it would be skipped silently.
fn refuse_mounts_below(path: &Path) -> Result<(), SnapshotError> {
    let all = mounts().map_err(io_at("cannot read", Path::new("/proc/self/mountinfo")))?;
    match first_below(&all, path) {
        Some(p) => Err(SnapshotError::Unfit(t!(
            "{} is mounted inside it and would be missing from a snapshot: exclude it with --one-file-system, or add \
             it as a separate source",
            p.display()
        ))),
        None => Ok(()),
    }
}

/// Removes the snapshots that earlier runs left. Returns messages for those that remain.
pub fn sweep(home: &Path) -> Vec<Text> {
    // A missed command must run once, and end before a backup runs its own.
    static SWEEPING: Mutex<()> = Mutex::new(());
    let _alone = SWEEPING.lock();
    let dir = records(home);
    let all = match fsx::list(&dir) {
        Err(e) => return vec![t!("cannot list {}: {e}", dir.display())],
        Ok(all) => all,
    };
    let mut failed = Vec::new();
    for record in all.into_iter().map(|name| dir.join(name)).filter(|p| p.extension().is_some_and(|x| x == "json")) {
        if live().contains(&record) {
            continue;
        }
        let made = record_at(&record).load().map_err(io::Error::from).map_err(io_at("cannot read", &record));
        // It gets one try: a command that fails must not run before each later backup.
        if let Ok(Some(SnapshotRecord::After { command })) = &made
            && let Err(e) = command.run_late(home, &record)
        {
            failed.push(t!(
                "a backup of {} was killed, and its --after command failed and will not be retried: {}",
                command.live.display(),
                zoneward_zone::util::log::chain(&e)
            ));
        }
        let done = made.and_then(|made| made.map_or(Ok(()), |m| m.remove())).and_then(|()| forget(&record));
        if let Err(e) = done {
            failed.push(t!("a snapshot from an earlier run still exists: {}", zoneward_zone::util::log::chain(&e)));
        }
    }
    failed
}

/// Runs a file system's tool, and returns its output.
fn tool(command: &mut Command) -> Result<String, SnapshotError> {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let what = words.map(|w| w.to_string_lossy().into_owned()).collect::<Vec<_>>().join(" ");
    let out = run(ChildRole::Tool, command, TOOL, None).map_err(|source| SnapshotError::Tool { what, source })?;
    Ok(String::from_utf8_lossy(&out).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_never_omits_inner_mounts_silently() {
        let e = refuse_mounts_below(Path::new("/")).unwrap_err();
        assert!(e.to_string().contains("is mounted inside it"), "{e}");
        let dir = tempfile::tempdir().unwrap();
        assert!(refuse_mounts_below(dir.path()).is_ok());
        let home = tempfile::tempdir().unwrap();
        let gone = take(home.path(), SnapshotKind::Btrfs, Path::new("/no/such"), false);
        assert!(matches!(gone, Err(SnapshotError::Io { .. })));
        assert!(sweep(home.path()).is_empty());
    }

    #[test]
    fn an_unreadable_snapshot_record_is_kept_and_reported() {
        let home = tempfile::tempdir().unwrap();
        let dir = records(home.path());
        std::fs::create_dir(&dir).unwrap();
        std::fs::write(dir.join("a.json"), r#"{"kind":"btrfs","path":"/etc"}"#).unwrap();
        std::fs::write(dir.join("b.json"), "{").unwrap();
        let failed = sweep(home.path());
        assert_eq!(failed.len(), 2, "{failed:?}");
        assert!(failed[0].english().contains("/etc is not a snapshot created by Zoneward"), "{failed:?}");
        assert!(Path::new("/etc").is_dir() && dir.join("a.json").exists() && dir.join("b.json").exists());
    }
}
