//! A rollback renames many files, and a crash can come between any two. The next run must know which way they were
//! moving. So this write-ahead log records the phase of the rollback, and the step of each source.
//!
//! It is one JSON file in the state directory, replaced atomically and durably before the step that it announces. Its
//! field names are a stored format. A file of an unknown format is an error, and never counts as "no rollback".

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use zoneward_base::message::Text;
use zoneward_model::records::path_text;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{CheckpointId, SourceId};
use zoneward_sectors::tree::attrs::{meta_of, read_xattrs};
use zoneward_sectors::tree::entry::{EntryKind, Meta, Stamp, Xattrs};
use zoneward_zone::home::{HomeFile, LoadError, StateDir, files, io_at};

use super::RollbackError;
use super::changes::Changes;

const FORMAT: u32 = 1;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PathBytes(#[serde(with = "path_text")] pub Vec<u8>);

impl Borrow<[u8]> for PathBytes {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl PathBytes {
    pub fn path(&self) -> PathBuf {
        PathBuf::from(OsString::from_vec(self.0.clone()))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RollbackPhase {
    /// The checkpoint is being restored beside the current files. Nothing has been swapped.
    Staging,
    /// The current and the restored files are being swapped.
    Swapping,
    /// The sources match the checkpoint, and the replaced files are kept.
    Swapped,
    /// The replaced files are being moved back.
    Undoing,
    /// The replaced files are back, and those that had replaced them are kept.
    Undone,
    Releasing,
}

impl RollbackPhase {
    /// Whether sources may be half of one state and half of another, so that nobody should read them.
    pub fn is_under_way(self) -> bool {
        matches!(self, Self::Staging | Self::Swapping | Self::Undoing)
    }
}

/// The progress of one source. Each step is durable before its work begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SwapStep {
    /// Nothing has moved yet.
    Waiting,
    /// The present files move to `old`.
    Aside,
    /// The staged files move into place, then the directory gets its attributes.
    In,
    Swapped,
    /// Undoing: the restored files move back to `new`.
    Out,
    /// Undoing: the files in `old` come back.
    Back,
    Undone,
}

/// The metadata of a directory that stays while its content is swapped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DirAttributes {
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub mtime_s: i64,
    pub mtime_ns: u32,
    pub xattrs: Vec<(PathBytes, PathBytes)>,
}

impl DirAttributes {
    pub fn of(meta: &Meta, xattrs: &Xattrs) -> Self {
        Self {
            mode: meta.mode,
            uid: meta.uid,
            gid: meta.gid,
            mtime_s: meta.mtime.secs,
            mtime_ns: meta.mtime.nanos,
            xattrs: xattrs.iter().map(|(n, v)| (PathBytes(n.clone()), PathBytes(v.clone()))).collect(),
        }
    }

    pub fn read(dir: &Path) -> std::io::Result<Self> {
        let fd = rustix::fs::open(dir, super::swap::LIST, rustix::fs::Mode::empty())?;
        Ok(Self::of(&meta_of(&fd)?, &read_xattrs(&fd)?))
    }

    /// The same, in the form of a catalog's entry.
    pub fn parts(&self) -> (Meta, Xattrs) {
        let mtime = Stamp { secs: self.mtime_s, nanos: self.mtime_ns };
        let meta = Meta {
            kind: EntryKind::Dir,
            mode: self.mode,
            uid: self.uid,
            gid: self.gid,
            mtime,
            ctime: mtime,
            ino: 0,
            nlink: 2,
            size: 0,
            rdev: (0, 0),
        };
        (meta, self.xattrs.iter().map(|(n, v)| (n.0.clone(), v.0.clone())).collect())
    }
}

/// A subfolder that stays because it holds unchanged or spared paths. Its other entries are swapped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HeldDir {
    pub before: DirAttributes,
    /// Its attributes in the checkpoint, if they differ.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<DirAttributes>,
}

/// Stores a map as a list of pairs, because a path need not be valid as a key in JSON.
mod pairs {
    use serde::{Deserialize, Deserializer, Serializer};

    use super::{BTreeMap, HeldDir, PathBytes};

    pub fn serialize<S: Serializer>(map: &BTreeMap<PathBytes, HeldDir>, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(map)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<PathBytes, HeldDir>, D::Error> {
        Vec::<(PathBytes, HeldDir)>::deserialize(from).map(BTreeMap::from_iter)
    }
}

/// The three directories between which a swap moves entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SwapSide {
    Place,
    Old,
    New,
}

/// A read-only directory that is made writable for its rename. This record restores its mode after a crash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UnlockedDir {
    /// Its path in the swap's directory.
    pub name: PathBytes,
    pub ino: u64,
    pub mode: u32,
    pub from: SwapSide,
    pub to: SwapSide,
}

/// The exchange of one source for its version in a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Swap {
    pub source: SourceId,
    /// The source's own path, as it is shown.
    pub path: PathBytes,
    /// The directory whose entries are swapped: the source, or its parent if `only` is set.
    pub dir: PathBytes,
    /// The single name that is swapped. With `None`, all names are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only: Option<PathBytes>,
    /// If that name is an SQLite database: the names of its logs, which must not stay beside another version of it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub logs: Vec<PathBytes>,
    /// Names that stay as they are.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stay: Vec<PathBytes>,
    /// Further paths that stay, at any depth. They are found just before the swap.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub spared: BTreeSet<PathBytes>,
    /// Of the other paths, only these are swapped.
    #[serde(default = "Changes::all")]
    pub changes: Changes,
    /// The subfolders in which only some entries are swapped.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", with = "pairs")]
    pub held: BTreeMap<PathBytes, HeldDir>,
    /// Name of the folder in the directory that has `new` and `old` in it.
    pub folder: String,
    pub step: SwapStep,
    /// The directory's own attributes before the swap, and in the checkpoint. Both are `None` if `only` is set.
    pub before: Option<DirAttributes>,
    pub after: Option<DirAttributes>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ajar: Option<UnlockedDir>,
    /// The totals of the source in the checkpoint, with the unchanged files.
    pub files: u64,
    pub bytes: u64,
    #[serde(default)]
    pub unchanged_bytes: u64,
}

impl Swap {
    /// The folder that has `new` and `old` in it.
    pub fn kept(&self) -> PathBuf {
        self.dir.path().join(&self.folder)
    }

    /// The path of the source in the swap's directory.
    pub(super) fn top(&self) -> &[u8] {
        self.only.as_ref().map_or(&[], |name| &name.0)
    }

    /// Whether a name in the directory may be swapped.
    pub fn moves(&self, name: &[u8]) -> bool {
        if let Some(only) = &self.only {
            return only.0 == name || self.logs.iter().any(|log| log.0 == name);
        }
        // A single file that is swapped in this directory has a folder too, whose name extends this swap's.
        let is_rollback_folder = matches!(name.strip_prefix(self.folder.as_bytes()), Some([] | [b'-', ..]));
        let is_to_stay = self.stay.iter().any(|stay| stay.0 == name);
        !is_rollback_folder && !is_to_stay
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RollbackLog {
    format: u32,
    pub checkpoint: CheckpointId,
    pub seq: u64,
    pub started_ms: u64,
    pub phase: RollbackPhase,
    pub swaps: Vec<Swap>,
}

impl RollbackLog {
    pub fn new(checkpoint: CheckpointId, seq: u64, started_ms: u64, swaps: Vec<Swap>) -> Self {
        Self { format: FORMAT, checkpoint, seq, started_ms, phase: RollbackPhase::Staging, swaps }
    }

    fn file(home: &StateDir) -> HomeFile<Self> {
        HomeFile::of(&files::ROLLBACK, home.dir())
    }

    /// The rollback that is under way in a state directory, or whose replaced files are kept.
    pub fn read(home: &StateDir) -> Result<Option<Self>, RollbackError> {
        let file = Self::file(home);
        let bad = |why: Text| RollbackError::IntentLog { path: file.path().to_owned(), why };
        match file.load() {
            Ok(Some(intent_log)) if intent_log.format != FORMAT => {
                Err(bad(t!("its format {} is not supported by this version", intent_log.format)))
            }
            Ok(intent_log) => Ok(intent_log),
            Err(LoadError::Read(e)) => Err(e.into()),
            Err(LoadError::Damaged(e)) => Err(bad(Text::of(&e))),
        }
    }

    pub fn write(&self, home: &StateDir) -> Result<(), RollbackError> {
        Ok(Self::file(home).store(self)?)
    }

    pub fn remove(home: &StateDir) -> Result<(), RollbackError> {
        let path = files::ROLLBACK.path(home.dir());
        fsx::remove_file(&path).and_then(|()| fsx::sync_dir(home.dir())).map_err(io_at("remove", &path))?;
        Ok(())
    }

    pub(super) fn sources(&self) -> Vec<SourceId> {
        self.swaps.iter().map(|s| s.source).collect()
    }

    pub fn files(&self) -> u64 {
        self.swaps.iter().map(|s| s.files).sum()
    }

    pub fn bytes(&self) -> u64 {
        self.swaps.iter().map(|s| s.bytes).sum()
    }

    pub fn changed_bytes(&self) -> u64 {
        self.swaps.iter().map(|s| s.bytes.saturating_sub(s.unchanged_bytes)).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_swap_moves_its_one_name_with_the_logs_or_all_but_those_that_stay() {
        let bytes = |name: &str| PathBytes(name.as_bytes().to_vec());
        let folder = Swap {
            source: SourceId([1; 16]),
            path: bytes("/s"),
            dir: bytes("/s"),
            only: None,
            logs: Vec::new(),
            stay: vec![bytes("cache")],
            spared: BTreeSet::new(),
            changes: Changes::all(),
            held: BTreeMap::new(),
            folder: ".zoneward-rollback-7".to_owned(),
            step: SwapStep::Waiting,
            before: None,
            after: None,
            ajar: None,
            files: 0,
            bytes: 0,
            unchanged_bytes: 0,
        };
        let file = Swap { only: Some(bytes("db")), logs: vec![bytes("db-wal")], stay: Vec::new(), ..folder.clone() };
        for (name, with_folder, with_file) in [
            ("db", true, true),
            ("db-wal", true, true),
            ("other", true, false),
            ("cache", false, false),
            (".zoneward-rollback-7", false, false),
            (".zoneward-rollback-7-0a1b2c3d", false, false),
            (".zoneward-rollback-70", true, false),
        ] {
            assert_eq!(folder.moves(name.as_bytes()), with_folder, "{name}");
            assert_eq!(file.moves(name.as_bytes()), with_file, "{name}");
        }
    }
}
