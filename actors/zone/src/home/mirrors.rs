//! A node's own records of a source that has mirrors: settings, intent log and locks.
//!
//! A mirror overwrites a folder and runs programs. Only a command that is run on this node may allow that, so these
//! records are in the state directory and not in the zone's state. After a crash, the intent log shows which tree is
//! which.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use zoneward_model::records::path_text;
use zoneward_model::sources::mirrors::{MirrorVersion, Verification};
use zoneward_sectors::fsx::{self, LockedFile};
use zoneward_sectors::ids::{LayerId, SourceId};
use zoneward_sectors::tree::accounts::SystemAccounts;
use zoneward_sectors::tree::ancestors::ParentFolder;

use super::files::MIRRORS;
use super::{HomeFile, StateDirError, io_at};

const SETTINGS: &str = "settings.json";
const INTENT_LOG: &str = "journal.json";
const PROGRAM: &str = "program.json";
const VERIFICATIONS: &str = "verified.json";
const ORIGIN: &str = "origin.json";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorSettings {
    /// The number of older versions that stay.
    pub keep: u8,
    pub start: Option<String>,
    pub stop: Option<String>,
    pub check: Option<String>,
    pub auto_s: Option<u32>,
    /// Files keep their special permissions.
    pub as_stored: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub owners_by_name: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub numeric_owners: bool,
}

impl Default for MirrorSettings {
    fn default() -> Self {
        Self {
            keep: 2,
            start: None,
            stop: None,
            check: None,
            auto_s: None,
            as_stored: false,
            owners_by_name: false,
            numeric_owners: false,
        }
    }
}

/// The versions of the folder that exist on this node, and the change in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorLog {
    #[serde(with = "path_text")]
    pub path: Vec<u8>,
    /// A local user has let updates write the folder, and it has not been live since.
    pub follows: bool,
    /// The folder's content. `None`: unknown, or nothing.
    pub current: Option<MirrorContent>,
    /// The folder's previous trees, newest first.
    pub older: Vec<OlderVersion>,
    /// The content of the spare tree, in which the next update builds, until one begins there. A program that had the
    /// folder open when that was replaced may still write there.
    pub spare: Option<MirrorContent>,
    /// An update has begun in these parts of the spare tree, and has not looked at the rest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub begun: Vec<MirrorSubtree>,
    /// Set while the folder is swapped with a new tree.
    pub exchange: Option<MirrorExchange>,
    /// The turn in which `--auto` found suspect files, and left the takeover to the user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits_in_turn: Option<u64>,
    /// Set for the mirror of a disk or a machine. Its older versions are undo logs, and not trees.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub images: Option<ImageLog>,
    /// A hash of the accounts by which the last update has matched the owners.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owners_mark: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerificationLog {
    pub last: Option<Verification>,
    pub unfinished: Option<VerificationPass>,
}

/// A verification that has read all before an offset in a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerificationPass {
    pub so_far: Verification,
    #[serde(with = "path_text")]
    pub path: Vec<u8>,
    pub offset: u64,
}

/// The accounts of the live node and the folders above the source, as a catalog layer has them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorOrigin {
    pub layer: LayerId,
    pub accounts: SystemAccounts,
    pub parents: Vec<ParentFolder>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageLog {
    /// The files whose content is in a checkpoint, as they were last seen. Only these may be overwritten.
    pub stamps: BTreeMap<String, FileStamp>,
    /// The undo log that must be rolled back before the images equal the current version.
    pub undoing: Option<String>,
    /// The disks that this node had while it was live, by the name of their image. The first fill copies from them.
    pub former: BTreeMap<String, FormerDisk>,
    /// The files that a verification has found damaged. The next update compares all of their content.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub damaged: BTreeSet<String>,
}

/// Changes with each write to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileStamp {
    pub len: u64,
    pub mtime: (i64, u32),
    pub ctime: (i64, u32),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerDisk {
    pub path: PathBuf,
    /// In QEMU's terms.
    pub format: String,
}

/// A path in a tree, with all below it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorSubtree(#[serde(with = "path_text")] pub Vec<u8>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorContent {
    pub version: MirrorVersion,
    /// An update made the tree, so that a file's size and time stand for its content.
    pub is_built: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OlderVersion {
    /// Its name in the work folder.
    pub name: String,
    pub content: MirrorContent,
    pub stage: VersionStage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VersionStage {
    /// It may hold files that are in no checkpoint.
    Unsorted,
    Kept,
    /// It is being deleted.
    Leaving,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorExchange {
    pub new: MirrorVersion,
    /// The inode of the new tree's root. It shows after a crash whether the exchange has happened.
    pub inode: u64,
    pub old: OlderVersion,
}

/// The last command that ran for the source's program.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProgramState {
    Stopped,
    /// A command was begun, and has not succeeded.
    Unsure,
    /// The program was started during this boot of the machine.
    Running {
        boot: String,
    },
}

/// The locks. Whoever takes several takes them in this order.
#[derive(Clone, Copy, Debug)]
pub enum MirrorLock {
    /// Held to run a command for the program, and to keep it stopped.
    Program,
    /// Held while waiting for `Files`. A verification then stops.
    Waiting,
    /// Held to change the intent log or any tree.
    Files,
}

#[derive(Clone, Debug)]
pub struct MirrorRecords {
    dir: PathBuf,
}

impl MirrorRecords {
    pub fn of(home: &Path, source: SourceId) -> Self {
        Self { dir: MIRRORS.path(home).join(source.to_string()) }
    }

    fn load<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, StateDirError> {
        let file = HomeFile::at(&MIRRORS, self.dir.join(name));
        file.load().map_err(|e| io_at("read", file.path())(io::Error::from(e)))
    }

    fn make(&self) -> Result<(), StateDirError> {
        if self.dir.is_dir() {
            return Ok(());
        }
        fsx::create_dir_all(&self.dir, 0o700).map_err(io_at("make", &self.dir))?;
        // `mirrors/` may be new too, so both it and the state directory are synced.
        for parent in self.dir.ancestors().skip(1).take(2) {
            fsx::sync_dir(parent).map_err(io_at("make", &self.dir))?;
        }
        Ok(())
    }

    fn store<T: Serialize>(&self, name: &str, value: &T) -> Result<(), StateDirError> {
        self.make()?;
        HomeFile::at(&MIRRORS, self.dir.join(name)).store(value)
    }

    pub fn settings(&self) -> Result<MirrorSettings, StateDirError> {
        Ok(self.load(SETTINGS)?.unwrap_or_default())
    }

    pub fn set_settings(&self, settings: &MirrorSettings) -> Result<(), StateDirError> {
        self.store(SETTINGS, settings)
    }

    pub fn intent_log(&self) -> Result<MirrorLog, StateDirError> {
        Ok(self.load(INTENT_LOG)?.unwrap_or_default())
    }

    pub fn set_intent_log(&self, intent_log: &MirrorLog) -> Result<(), StateDirError> {
        self.store(INTENT_LOG, intent_log)
    }

    pub fn verifications(&self) -> Result<VerificationLog, StateDirError> {
        Ok(self.load(VERIFICATIONS)?.unwrap_or_default())
    }

    pub fn set_verifications(&self, log: &VerificationLog) -> Result<(), StateDirError> {
        self.store(VERIFICATIONS, log)
    }

    pub fn origin(&self) -> Result<Option<MirrorOrigin>, StateDirError> {
        self.load(ORIGIN)
    }

    pub fn set_origin(&self, origin: &MirrorOrigin) -> Result<(), StateDirError> {
        self.store(ORIGIN, origin)
    }

    /// `None` if no command has run yet.
    pub fn program(&self) -> Result<Option<ProgramState>, StateDirError> {
        self.load(PROGRAM)
    }

    pub fn set_program(&self, program: &ProgramState) -> Result<(), StateDirError> {
        self.store(PROGRAM, program)
    }

    /// Saves a file of a machine before the machine is removed from libvirt.
    pub fn save_former(&self, name: &str, content: &[u8]) -> Result<(), StateDirError> {
        self.make()?;
        let path = self.dir.join(name);
        fsx::write_durably(&path, content, 0o600).map_err(io_at("write", &path))
    }

    /// `None` while somebody else holds the lock.
    pub fn try_lock(&self, lock: MirrorLock) -> Result<Option<LockedFile>, StateDirError> {
        self.make()?;
        let path = self.dir.join(match lock {
            MirrorLock::Program => "program.lock",
            MirrorLock::Waiting => "waiting.lock",
            MirrorLock::Files => "files.lock",
        });
        fsx::open_rw(&path, 0o600).and_then(LockedFile::take).map_err(io_at("lock", &path))
    }
}
