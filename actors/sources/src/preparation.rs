//! Prepares a source on the node that packs it: the command before, a snapshot, the command after.
//!
//! If `before` fails, the source keeps its last backup and the others continue. `after` runs whenever `before` was
//! started, or would have been, as soon as the live tree is no longer needed. Files are read at
//! [`PreparedFolder::root`] and stored under the source's own path.

mod orphaned_hook;
pub(crate) mod snapshot;

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_model::sources::consistency::{ReadOptions, SnapshotKind};
use zoneward_sectors::child::{ChildRole, RunError, run};
use zoneward_sectors::ids::SourceId;
use zoneward_sectors::pack::CloneUse;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::chain;

use self::snapshot::{SnapshotError, TakenSnapshot};
use crate::consent::allowed;
use crate::kinds::shared::sqlite;
use crate::ready::SourceVerdict;
use crate::{Pass, PassPurpose, source_path};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HookOutcome {
    /// A snapshot of it was made and is read from now on.
    Snapshot,
    /// It was read.
    Read,
    Failed,
}

impl HookOutcome {
    fn name(self) -> &'static str {
        match self {
            Self::Snapshot => "snapshot",
            Self::Read => "read",
            Self::Failed => "failed",
        }
    }
}

/// A folder after its `before` command and its snapshot. Dropping it counts as a failure: `after` runs, and the
/// snapshot is removed.
#[derive(Debug)]
pub struct PreparedFolder {
    pub root: PathBuf,
    pub clones: CloneUse,
    pub notes: Vec<Text>,
    /// How many of the notes are of commands that failed, and of snapshots that are still there.
    pub failed: u64,
    after: Option<After>,
    taken: Option<TakenSnapshot>,
}

impl PreparedFolder {
    /// The live tree, without commands.
    pub fn live(root: PathBuf) -> Self {
        Self { root, clones: CloneUse::Never, notes: Vec::new(), failed: 0, after: None, taken: None }
    }

    /// The source is no longer needed: `after` runs, unless it has, and the snapshot is removed.
    pub fn end(&mut self, outcome: HookOutcome) {
        if let Some(after) = self.after.take()
            && let Err(e) = after.run(outcome)
        {
            self.failed += 1;
            self.notes.push(t!("its --after command failed: {}", chain(&e)));
        }
        if let Some(taken) = self.taken.take()
            && let Err(e) = taken.remove()
        {
            self.failed += 1;
            self.notes.push(t!("its snapshot could not be removed; this is retried at the next start: {}", chain(&e)));
        }
    }
}

impl Drop for PreparedFolder {
    fn drop(&mut self) {
        self.end(HookOutcome::Failed);
    }
}

#[derive(Clone, Copy, Debug)]
pub struct HookHost<'a> {
    pub home: &'a Path,
    pub node: &'a str,
}

/// The command after a source.
#[derive(Debug)]
struct After {
    command: SourceHook,
    record: Option<TakenSnapshot>,
}

impl After {
    fn run(self, outcome: HookOutcome) -> Result<(), RunError> {
        self.command.run_after(outcome)
    }
}

/// A user-defined command, with its environment and its limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SourceHook {
    what: String,
    text: String,
    source: SourceId,
    pub live: OsString,
    node: String,
    limit_s: u32,
}

impl SourceHook {
    fn new(host: HookHost<'_>, source: &Source, live: &Path, what: &str, text: &str) -> Self {
        let limit_s = source.reading.limit_s;
        Self {
            what: what.into(),
            text: text.into(),
            source: source.id,
            live: live.into(),
            node: host.node.into(),
            limit_s,
        }
    }

    fn command(&self, note: Option<&Path>) -> Command {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", &self.text]);
        if let Some(note) = note {
            command = orphaned_hook::shell(note, &self.text);
        }
        command.env("ZONEWARD_HOOK", &self.what).env("ZONEWARD_SOURCE", &self.live);
        command.env("ZONEWARD_SOURCE_ID", self.source.to_string()).env("ZONEWARD_NODE", &self.node);
        command
    }

    fn limit(&self) -> Duration {
        Duration::from_secs(self.limit_s.into())
    }

    /// With a `note`, the after-hook of a killed run waits for this one.
    fn run(&self, note: Option<&Path>, stop: &AtomicBool) -> Result<Vec<u8>, RunError> {
        let ended = run(ChildRole::Personal, &mut self.command(note), self.limit(), Some(stop));
        if let Some(note) = note {
            orphaned_hook::await_end(note, Duration::ZERO);
        }
        ended
    }

    /// It runs to its end even if the backup is interrupted: a service that `before` stopped must start again.
    fn run_after(&self, outcome: HookOutcome) -> Result<(), RunError> {
        let mut command = self.command(None);
        command.env("ZONEWARD_OUTCOME", outcome.name());
        run(ChildRole::Personal, &mut command, self.limit(), None).map(drop)
    }

    /// Runs the after-hook of a killed backup, if this node still allows it.
    fn run_late(&self, home: &Path, record: &Path) -> Result<(), RunError> {
        orphaned_hook::await_end(&note_beside(record), self.limit());
        let reading = ReadOptions { after: Some(self.text.clone()), ..ReadOptions::default() };
        match allowed::first_not_allowed(home, self.source, &reading) {
            Ok(None) => self.run_after(HookOutcome::Failed),
            Ok(Some(_)) => Ok(()),
            Err(e) => Err(RunError::Failed(chain(&e))),
        }
    }
}

/// The note of the before-hook that belongs to a record.
fn note_beside(record: &Path) -> PathBuf {
    // Commands run in `/`.
    std::path::absolute(record).unwrap_or_else(|_| record.to_owned()).with_extension("pid")
}

/// Checks that a workload's commands are allowed, and runs the one before its backup.
pub(crate) fn begin_workload(pass: Pass<'_>, source: &Source) -> Result<PreparedFolder, ZoneError> {
    if pass.purpose != PassPurpose::Backup {
        return Ok(PreparedFolder::live(source_path(source)));
    }
    let reading = ReadOptions { snapshot: SnapshotKind::Off, drill: None, ..source.reading.clone() };
    let node = pass.zone.state().device_name(pass.zone.node()).unwrap_or_default();
    let host = HookHost { home: pass.zone.home.dir(), node };
    make_ready(host, &Source { reading, ..source.clone() }, source_path(source), pass.stop)
}

/// Runs the command after a workload's backup, and gives the verdict.
pub(crate) fn end_workload(
    prepared: &mut PreparedFolder,
    has_failed: bool,
    refusal: Option<ZoneError>,
) -> SourceVerdict {
    prepared.end(if has_failed || refusal.is_some() { HookOutcome::Failed } else { HookOutcome::Read });
    SourceVerdict {
        refusal,
        notes: std::mem::take(&mut prepared.notes),
        failures: prepared.failed,
        ..SourceVerdict::default()
    }
}

/// Makes a source ready to be read: `live` is where it is on this node.
pub fn make_ready(
    host: HookHost<'_>,
    source: &Source,
    live: PathBuf,
    stop: &AtomicBool,
) -> Result<PreparedFolder, ZoneError> {
    let reading = &source.reading;
    let mut ready = PreparedFolder::live(live.clone());
    if let Some(what) = allowed::first_not_allowed(host.home, source.id, reading)? {
        return Err(ZoneError::NotAllowed { path: live, what });
    }
    let shell = |what: &str, text: &str| SourceHook::new(host, source, &live, what, text);
    sqlite::sweep(host.home);
    ready.notes = snapshot::sweep(host.home);
    ready.failed = ready.notes.len() as u64;
    if let Some(command) = reading.after.as_deref().map(|text| shell("after", text)) {
        let record = snapshot::record_after(host.home, command.clone());
        let unsafe_from_kill =
            |e: &SnapshotError| t!("its --after command will not run if the backup is killed: {}", chain(e));
        ready.notes.extend(record.as_ref().err().map(unsafe_from_kill));
        ready.after = Some(After { command, record: record.ok() });
    }
    let note = ready.after.as_ref().and_then(|after| after.record.as_ref()).map(|record| note_beside(record.file()));
    if let Some(text) = &reading.before
        && let Err(e) = shell("before", text).run(note.as_deref(), stop)
    {
        return Err(of_command(&live, "before", &e));
    }
    if reading.snapshot == SnapshotKind::Command {
        let text = reading.snapshot_command.as_deref().unwrap_or_default();
        let said = shell("snapshot", text)
            .run(note.as_deref(), stop)
            .map_err(|e| of_command(&live, "that makes a snapshot of", &e))?;
        ready.root = printed_path(said).ok_or_else(|| ZoneError::Hook {
            path: live.clone(),
            what: "that makes a snapshot of",
            why: t!("the last line of its output is not an absolute path"),
        })?;
        return Ok(ready);
    }
    let done = take(host, source, reading, &live, &mut ready);
    if reading.snapshot == SnapshotKind::Auto && ready.taken.is_none() {
        ready.clones = CloneUse::WhenWritten;
    }
    match done {
        Ok(()) => Ok(ready),
        Err(e) if reading.snapshot == SnapshotKind::Auto => {
            ready.notes.push(t!("could not create a snapshot, so the live files were read: {}", chain(&e)));
            Ok(ready)
        }
        Err(e) => Err(ZoneError::Snapshot { path: live.clone(), why: chain(&e) }),
    }
}

fn take(
    host: HookHost<'_>,
    source: &Source,
    reading: &ReadOptions,
    live: &Path,
    ready: &mut PreparedFolder,
) -> Result<(), SnapshotError> {
    let kind = match reading.snapshot {
        SnapshotKind::Auto => match own_kind(live) {
            Some(kind) => kind,
            None => return Ok(()),
        },
        SnapshotKind::Off | SnapshotKind::Command => return Ok(()),
        SnapshotKind::Reflink => {
            zoneward_sectors::system::reflink::probe(live).map_err(|e| {
                SnapshotError::Unfit(t!(
                    "its file system does not support file clones (reflinks), or is not writable: {e}"
                ))
            })?;
            ready.clones = CloneUse::Always;
            return Ok(());
        }
        kind => kind,
    };
    let taken = snapshot::take(host.home, kind, live, source.one_file_system)?;
    ready.root.clone_from(&taken.read);
    ready.taken = Some(taken);
    if let Some(after) = ready.after.take()
        && let Err(e) = after.run(HookOutcome::Snapshot)
    {
        ready.failed += 1;
        ready.notes.push(t!("its --after command failed: {}", chain(&e)));
    }
    Ok(())
}

/// The kind of snapshot that is free on a path's file system.
pub fn own_kind(path: &Path) -> Option<SnapshotKind> {
    const BTRFS: i64 = 0x9123_683e;
    const ZFS: i64 = 0x2fc1_2fc1;
    // The survey reports a path that cannot be examined.
    match rustix::fs::statfs(path).map(|s| s.f_type) {
        Ok(BTRFS) => Some(SnapshotKind::Btrfs),
        Ok(ZFS) => Some(SnapshotKind::Zfs),
        _ => None,
    }
}

fn of_command(path: &Path, what: &'static str, e: &RunError) -> ZoneError {
    match e {
        RunError::Stopped => ZoneError::Interrupted,
        e => ZoneError::Hook { path: path.to_owned(), what, why: chain(e) },
    }
}

/// The last line that is not empty, if it is an absolute path.
fn printed_path(said: Vec<u8>) -> Option<PathBuf> {
    let line = said.split(|b| *b == b'\n').rev().find(|l| !l.is_empty())?;
    let path = PathBuf::from(OsString::from_vec(line.to_vec()));
    path.is_absolute().then_some(path)
}

#[cfg(test)]
mod tests;
