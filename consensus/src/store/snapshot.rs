//! Snapshots: all records at one point, in a file for nodes that are too far behind the log (`docs/dev/state.md`).

use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::path::{Path, PathBuf};

use redb::{Database, Durability, ReadableDatabase};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use sha2::{Digest as _, Sha256};
use zoneward_base::fsx;
use zoneward_base::ids::hex;
use zoneward_base::message::Text;
use zoneward_model::commands::{BASE_LEVEL, LEVEL};
use zoneward_model::limits::{CHUNK_LEN_MAX, SNAPSHOT_LEN_MAX, SNAPSHOT_LINE_LEN_MAX};
use zoneward_model::membership::roster::{follows, keeps_history};
use zoneward_model::planted::{Bug, planted};
use zoneward_model::records::State;
use zoneward_model::records::migrate::OLDEST_LEVEL;

use super::ledger::StoreLedger;
use super::{StoreError, rows, tables, unreadable};
use crate::raft_types::{LogId, Membership, SnapshotMeta};

/// The first line of a snapshot.
#[derive(Debug, Serialize, Deserialize)]
struct Begin {
    /// The zone's feature level, so that a node of a lower level refuses the snapshot.
    format: u64,
    applied: Option<LogId>,
    membership: Membership,
    next_seq: u64,
    last_time_ms: u64,
}

/// True if these first bytes of a snapshot show a feature level that needs a migration.
pub fn is_old(beginning: &[u8]) -> bool {
    let line = beginning.split(|byte| *byte == b'\n').next().unwrap_or_default();
    serde_json::from_slice::<Begin>(line).is_ok_and(|begin| begin.format < u64::from(BASE_LEVEL))
}

/// The last line of a snapshot.
#[derive(Debug, Serialize, Deserialize)]
struct End {
    rows: u64,
    /// SHA-256 of all bytes before this line, in hex.
    sha256: String,
}

/// The directory of a node's snapshots.
#[derive(Clone, Debug)]
pub struct Snapshots(PathBuf);

fn failed(what: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> StoreError {
    move |source| StoreError::Snapshot { what, path: path.to_owned(), source }
}

impl Snapshots {
    /// The directory as it is, for a node that must leave it alone.
    pub fn untouched(dir: &Path) -> Self {
        Self(dir.to_owned())
    }

    /// Opens the directory, and deletes files that the store does not name. A crash left them.
    pub fn open(dir: &Path, named: Option<&SnapshotMeta>) -> Result<Self, StoreError> {
        fsx::create_dir_all(dir, 0o700).map_err(failed("kept", dir))?;
        let this = Self(dir.to_owned());
        let keep = named.map(|meta| this.path(meta));
        for name in fsx::list(dir).map_err(failed("listed", dir))? {
            let path = dir.join(name);
            if Some(&path) != keep.as_ref() {
                fsx::remove_file(&path).map_err(failed("removed", &path))?;
            }
        }
        Ok(this)
    }

    fn path(&self, meta: &SnapshotMeta) -> PathBuf {
        self.0.join(format!("snapshot-{}", meta.snapshot_id))
    }

    /// A file without a name, for a snapshot that is being received. After a crash, nothing is left of it.
    pub fn incoming(&self, n: u64) -> Result<File, StoreError> {
        let path = self.0.join(format!("incoming-{n}"));
        // A crash between the next two calls may have left a file.
        fsx::remove_file(&path).map_err(failed("removed", &path))?;
        let file = fsx::create_new(&path, 0o600).map_err(failed("made", &path))?;
        fsx::remove_file(&path).map_err(failed("removed", &path))?;
        Ok(file)
    }

    /// Opens a snapshot that the store names, and checks the whole file.
    pub fn read(&self, meta: &SnapshotMeta) -> Result<File, StoreError> {
        let path = self.path(meta);
        let mut file = fsx::open_read(&path).map_err(failed("opened", &path))?;
        let (begin, _) = check(&mut file, &path, |_| Ok(()))?;
        matches(&begin, meta, &path)?;
        Ok(file)
    }

    /// Reads a chunk of a snapshot, unchecked. Only the last one is short.
    pub fn piece(&self, meta: &SnapshotMeta, offset: u64) -> std::io::Result<Vec<u8>> {
        let mut piece = vec![0; CHUNK_LEN_MAX as usize];
        let len = fsx::read_full_at(&fsx::open_read(&self.path(meta))?, &mut piece, offset.min(SNAPSHOT_LEN_MAX))?;
        piece.truncate(len);
        Ok(piece)
    }

    /// Forgets the named snapshot if it is missing or damaged, and returns the reason. Its records are in the store and
    /// were found intact, so a new snapshot can be made of them. A disk that cannot be read is still an error.
    pub fn repair(&self, ledger: &mut StoreLedger) -> Result<Option<Text>, StoreError> {
        let Some(meta) = ledger.head.snapshot.clone() else { return Ok(None) };
        let why = match self.read(&meta) {
            Ok(_) => return Ok(None),
            Err(e @ StoreError::SnapshotDamaged { .. }) => Text::of(&e),
            Err(StoreError::Snapshot { source, path, .. }) if source.kind() == std::io::ErrorKind::NotFound => {
                t!("the snapshot {} was missing", path.display())
            }
            Err(e) => return Err(e),
        };
        ledger.write(Durability::Immediate, |batch| {
            batch.head.snapshot = None;
            Ok(())
        })?;
        self.remove(Some(&meta))?;
        Ok(Some(why))
    }

    /// Writes all current records to a new file, which is durable when this returns.
    pub fn build(&self, db: &Database, n: u64) -> Result<SnapshotMeta, StoreError> {
        let read = db.begin_read().map_err(unreadable)?;
        let head = tables::head(&read)?;
        let last_membership = head.membership.clone();
        let index = head.revision();
        let meta = SnapshotMeta { last_log_id: head.applied, last_membership, snapshot_id: format!("{n}-{index}") };
        let begin = Begin {
            format: tables::feature_level(&read)?.into(),
            applied: head.applied,
            membership: head.membership,
            next_seq: head.next_seq,
            last_time_ms: head.last_time_ms,
        };
        let path = self.path(&meta);
        let fail = || failed("written", &path);
        let file = fsx::create_new(&path, 0o600).map_err(fail())?;
        let mut out = Hashed { out: BufWriter::new(file), hash: Sha256::new() };
        let mut rows = 0;
        out.line(&begin).map_err(fail())?;
        tables::each_row(&read, |key, value, _| {
            if planted(Bug::SnapshotWithoutLeases) && key.starts_with("lease/") {
                return Ok(());
            }
            rows += 1;
            let value: &RawValue = serde_json::from_slice(value).map_err(|e| StoreError::Damaged(Text::of(&e)))?;
            out.line(&(key, value)).map_err(fail())
        })?;
        let sha256 = hex(&out.hash.clone().finalize());
        out.line(&End { rows, sha256 }).map_err(fail())?;
        let file = out.out.into_inner().map_err(|e| fail()(e.into_error()))?;
        self.keep(&file, &path)?;
        Ok(meta)
    }

    /// Copies a received snapshot to a local file, checks it, and makes it the state. It replaces all older records and
    /// snapshots, unless it changes the `known` state as only the owner may.
    pub fn install(
        &self,
        ledger: &mut StoreLedger,
        meta: &SnapshotMeta,
        mut from: File,
        known: &State,
        credit_max_ms: Option<u64>,
    ) -> Result<State, StoreError> {
        let n = ledger.head.snapshots;
        let temporary = self.0.join(format!("copy-{n}"));
        let fail = |what| failed(what, &temporary);
        fsx::remove_file(&temporary).map_err(fail("removed"))?;
        let mut copy = fsx::create_new(&temporary, 0o600).map_err(fail("made"))?;
        from.rewind().map_err(fail("read"))?;
        std::io::copy(&mut from.take(SNAPSHOT_LEN_MAX + 1), &mut copy).map_err(fail("copied"))?;
        fsx::sync(&copy).map_err(fail("synced"))?;
        let mut loader = rows::StateLoader::replacing(known);
        let mut file = fsx::open_read(&temporary).map_err(fail("opened"))?;
        let (begin, _) = check(&mut file, &temporary, |line| {
            let (key, value) = row(line, &temporary)?;
            loader.put(&key, Some(value.get().as_bytes())).map_err(|what| damaged(&temporary, what))
        })?;
        matches(&begin, meta, &temporary)?;
        let mut state = loader.finish().map_err(|what| damaged(&temporary, what))?;
        is_owners(ledger, known, &state, credit_max_ms)?;
        state.revision = begin.applied.map_or(0, |id| id.index);
        state.next_seq = begin.next_seq;
        state.last_time_ms = begin.last_time_ms;
        let path = self.path(meta);
        fsx::rename(&temporary, &path).map_err(fail("renamed"))?;
        fsx::sync_dir(&self.0).map_err(fail("kept"))?;
        let old = ledger.head.snapshot.clone();
        ledger.write(Durability::Immediate, |batch| {
            batch.clear_rows()?;
            check(&mut file, &path, |line| {
                let (key, value) = row(line, &path)?;
                batch.put_rows([(key, Some(value.get().as_bytes().to_vec()))])
            })?;
            let head = &mut batch.head;
            head.applied = begin.applied;
            head.committed = head.committed.max(begin.applied);
            head.membership = begin.membership;
            head.next_seq = begin.next_seq;
            head.last_time_ms = begin.last_time_ms;
            head.snapshot = Some(meta.clone());
            head.snapshots += 1;
            Ok(())
        })?;
        self.remove(old.as_ref().filter(|old| old.snapshot_id != meta.snapshot_id))?;
        Ok(state)
    }

    /// Deletes the file of a snapshot that the store no longer names.
    pub fn remove(&self, meta: Option<&SnapshotMeta>) -> Result<(), StoreError> {
        let Some(path) = meta.map(|m| self.path(m)) else { return Ok(()) };
        fsx::remove_file(&path).map_err(failed("removed", &path))
    }

    fn keep(&self, file: &File, path: &Path) -> Result<(), StoreError> {
        fsx::sync(file).and_then(|()| fsx::sync_dir(&self.0)).map_err(failed("synced", path))
    }
}

/// A snapshot's commands are not checked, so its records are.
fn is_owners(ledger: &StoreLedger, known: &State, new: &State, credit_max_ms: Option<u64>) -> Result<(), StoreError> {
    let checked = follows(known, new).and_then(|()| keeps_history(known, new, credit_max_ms));
    let Err(why) = checked else { return Ok(()) };
    if planted(Bug::SnapshotUnchecked) {
        return Ok(());
    }
    let leader = ledger.head.vote.map(|vote| vote.leader_id().node_id);
    let name = |id| known.nodes.get(&id).map_or_else(|| id.to_string(), |n| n.name.clone());
    Err(StoreError::Forged { from: leader.map_or_else(|| t!("the leader"), |id| Text::plain(name(id))), why })
}

struct Hashed {
    out: BufWriter<File>,
    hash: Sha256,
}

impl Hashed {
    fn line(&mut self, value: &impl Serialize) -> std::io::Result<()> {
        let mut line = serde_json::to_vec(value)?;
        line.push(b'\n');
        self.hash.update(&line);
        self.out.write_all(&line)
    }
}

fn damaged(path: &Path, what: impl std::fmt::Display) -> StoreError {
    StoreError::SnapshotDamaged { path: path.to_owned(), what: what.to_string() }
}

fn row(line: &[u8], path: &Path) -> Result<(String, Box<RawValue>), StoreError> {
    serde_json::from_slice(line).map_err(|e| damaged(path, e))
}

/// Checks that a snapshot's own header matches the description that openraft has of it.
fn matches(begin: &Begin, meta: &SnapshotMeta, path: &Path) -> Result<(), StoreError> {
    if begin.applied == meta.last_log_id && begin.membership == meta.last_membership {
        return Ok(());
    }
    Err(damaged(path, t!("it is for log position {:?}, not {:?}", begin.applied, meta.last_log_id)))
}

/// Reads a snapshot and passes on each record's line. The records are known to be right only when this returns.
/// Afterwards the file is at its beginning again.
fn check(
    file: &mut File,
    path: &Path,
    mut give: impl FnMut(&[u8]) -> Result<(), StoreError>,
) -> Result<(Begin, End), StoreError> {
    file.rewind().map_err(failed("read", path))?;
    let mut input = BufReader::new(&mut *file).take(SNAPSHOT_LEN_MAX);
    let mut hash = Sha256::new();
    let first = line(&mut input, path)?.ok_or_else(|| damaged(path, "it is empty"))?;
    hash.update(&first);
    #[derive(Deserialize)]
    struct Format {
        format: u64,
    }
    match serde_json::from_slice::<Format>(&first).map_err(|e| damaged(path, e))?.format {
        known if (u64::from(OLDEST_LEVEL)..=u64::from(LEVEL)).contains(&known) => {}
        other => return Err(StoreError::SnapshotNewer(other)),
    }
    let begin: Begin = serde_json::from_slice(&first).map_err(|e| damaged(path, e))?;
    let mut held = line(&mut input, path)?.ok_or_else(|| damaged(path, "its end is missing"))?;
    let mut count = 0;
    // A line is known to be the last only when no other follows.
    while let Some(next) = line(&mut input, path)? {
        give(&held)?;
        hash.update(&held);
        count += 1;
        held = next;
    }
    let end: End = serde_json::from_slice(&held).map_err(|_| damaged(path, "its end is missing"))?;
    if end.rows != count || end.sha256 != hex(&hash.finalize()) {
        return Err(damaged(path, "its checksum is wrong"));
    }
    file.rewind().map_err(failed("read", path))?;
    Ok((begin, end))
}

fn line(input: &mut impl BufRead, path: &Path) -> Result<Option<Vec<u8>>, StoreError> {
    let mut line = Vec::new();
    input.take(SNAPSHOT_LINE_LEN_MAX).read_until(b'\n', &mut line).map_err(failed("read", path))?;
    match line.last() {
        None => Ok(None),
        Some(b'\n') => Ok(Some(line)),
        Some(_) => Err(damaged(path, "its last line is truncated")),
    }
}
