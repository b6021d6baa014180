//! The engine's folder in the state directory: its key, its settings, its sockets and its database.
//!
//! Garage does not sync all that it needs after a power cut. So this file writes the key durably, keeps a synced copy
//! of the layout, and can sync the database's log. A lock on the folder lasts as long as the engine, so two never run
//! on it.

use std::fmt::Write as _;
use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, flock};
use zeroize::Zeroizing;
use zoneward_model::records::bucket_store::StoreDisk;
use zoneward_sectors::crypto::{Secret32, Signer, SigningKey};
use zoneward_sectors::fsx;
use zoneward_sectors::ids::{Digest, hex};
use zoneward_sources::kinds::shared::tool::{Tool, WaitLimits};
use zoneward_zone::home::files;

use super::program::GarageProgram;
use super::{GarageError, io_at};

const SETTINGS: &str = "garage.toml";
/// A seed and its public key.
const KEY: &str = "node_key";
const RECORDS: &str = "db.sqlite";
const RECORDS_LOG: &str = "db.sqlite-wal";
/// Garage overwrites this file in place, and never syncs it.
const LAYOUT: &str = "cluster_layout";
const KEPT_LAYOUT: &str = "cluster_layout.kept";
/// Garage's note of which disk has which blocks. Without it, Garage looks on all.
const DISK_NOTE: &str = "data_layout";
/// Marks that no disk was nearly full since the last full read. Deleted in doubt, which needs no space.
const WHOLE_BLOCKS: &str = "blocks_are_whole";
pub(crate) const ADMIN_SOCKET: &str = "admin.sock";
pub(crate) const S3_SOCKET: &str = "s3.sock";
/// The engine of a killed daemon ends within this time, and so frees the lock.
const LET_GO: Duration = Duration::from_secs(30);

/// All that the engine reads only when it starts.
#[derive(Clone, PartialEq)]
pub(crate) struct EngineSettings {
    pub copies: u8,
    /// Those that are leaving are only read.
    pub disks: Vec<StoreDisk>,
    pub listen: SocketAddr,
    /// Authenticates the engines of the zone.
    pub secret: Zeroizing<String>,
}

pub(crate) struct EngineFolder {
    path: PathBuf,
    /// A state directory's path may be too long for a socket, so sockets are named through this.
    open: File,
}

/// Deletes the records of an engine that the store no longer has. They would bring deleted objects back.
pub fn clear(home: &Path) -> Result<(), GarageError> {
    let folder = EngineFolder::of(home)?;
    let _lock = folder.lock()?;
    std::fs::remove_dir_all(&folder.path).and_then(|()| fsx::sync_dir(home)).map_err(io_at(&folder.path))
}

/// Makes durable all that the engine has accepted so far. Garage lets SQLite sync its log only occasionally.
pub(crate) fn sync_records(home: &Path) -> io::Result<()> {
    match fsx::open_read(&files::STORE.path(home).join(RECORDS_LOG)) {
        // SQLite deletes the log only after it has synced the database.
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        log => fsx::sync(&log?),
    }
}

impl EngineFolder {
    pub fn of(home: &Path) -> Result<Self, GarageError> {
        let path = files::STORE.path(home);
        let made = fsx::create_dir_all(&path, 0o700).and_then(|()| fsx::sync_dir(home));
        Ok(Self { open: made.and_then(|()| File::open(&path)).map_err(io_at(&path))?, path })
    }

    pub fn socket(&self, name: &str) -> PathBuf {
        format!("/proc/self/fd/{}/{name}", self.open.as_raw_fd()).into()
    }

    pub fn records(&self) -> PathBuf {
        self.path.join(RECORDS)
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        fsx::read_limited(&self.path.join(name), files::STORE.len_max)
    }

    fn write(&self, name: &str, bytes: &[u8]) -> Result<(), GarageError> {
        let path = self.path.join(name);
        fsx::write_durably(&path, bytes, 0o600).map_err(io_at(&path))
    }

    fn lock(&self) -> Result<File, GarageError> {
        let lock = File::open(&self.path).map_err(io_at(&self.path))?;
        let begun = Instant::now();
        while let Err(e) = flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            if e != rustix::io::Errno::AGAIN || begun.elapsed() > LET_GO {
                return Err(io_at(&self.path)(e.into()));
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(lock)
    }

    /// The engine's id. An engine that has lost its key gets a new one here, because Garage would not sync its own.
    pub fn id(&self) -> Result<Digest, GarageError> {
        match self.read(KEY).map(Zeroizing::new) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(io_at(&self.path.join(KEY))(e)),
            Ok(key) if key.len() == 64 => return Ok(Digest(key.last_chunk().copied().unwrap_or_default())),
            _ => {}
        }
        self.note_whole_blocks(!self.records().exists())?;
        let seed = Secret32::random();
        let public = SigningKey::from_seed(&seed).public_key();
        // Only Garage's own commands read this one.
        self.write("node_key.pub", &public)?;
        self.write(KEY, &Zeroizing::new([seed.0, public].concat()))?;
        Ok(Digest(public))
    }

    /// Starts the engine. Returns it with the token of its admin API.
    pub fn start(
        &self,
        program: &GarageProgram,
        settings: &EngineSettings,
        timeouts: &WaitLimits,
    ) -> Result<(Tool, Zeroizing<String>), GarageError> {
        let lock = self.lock()?;
        let token = Zeroizing::new(hex(&Secret32::random().0));
        self.write(SETTINGS, self.text_of(settings, &token).as_bytes())?;
        for stale in [DISK_NOTE, ADMIN_SOCKET, S3_SOCKET].map(|name| self.path.join(name)) {
            fsx::remove_file(&stale).map_err(io_at(&stale))?;
        }
        let mut command = program.command();
        command.arg("-c").arg(self.path.join(SETTINGS)).arg("server");
        // The locked folder is its standard input. So the lock lasts as long as the engine, also after a kill of the
        // daemon.
        Ok((Tool::start_on("garage", &mut command, lock.into(), timeouts)?, token))
    }

    fn text_of(
        &self,
        EngineSettings { copies, disks, listen, secret }: &EngineSettings,
        token: &str,
    ) -> Zeroizing<String> {
        // A JSON string is a valid TOML string.
        let quoted = |text: &str| serde_json::Value::from(text).to_string().replace('\x7f', r"\u007f");
        let disk = |disk: &StoreDisk| {
            if disk.is_leaving {
                format!(r"{{path={},read_only=true}}", quoted(&disk.path))
            } else {
                format!(r#"{{path={},capacity="{}"}}"#, quoted(&disk.path), disk.size)
            }
        };
        let public = if listen.ip().is_unspecified() { String::new() } else { format!("rpc_public_addr='{listen}'") };
        let mut text = Zeroizing::new(String::with_capacity(4096));
        // Writing to a string cannot fail.
        let _ = write!(
            text,
            include_str!("garage.toml"),
            folder = quoted(&self.path.to_string_lossy()),
            disks = disks.iter().map(disk).collect::<Vec<_>>().join(","),
            copies = copies,
            listen = listen,
            public = public,
            secret = **secret,
            s3 = S3_SOCKET,
            admin = ADMIN_SOCKET,
            token = token,
        );
        text
    }

    /// Syncs the names of the files that a started engine has made.
    pub fn sync_names(&self) -> Result<(), GarageError> {
        fsx::sync_names(&self.open).map_err(io_at(&self.path))
    }

    /// Keeps a durable copy of the layout, if the call before has read the same. `last` is for the next call.
    pub fn keep_layout(&self, last: &mut Vec<u8>) -> Result<bool, GarageError> {
        let now = self.read(LAYOUT).unwrap_or_default();
        let is_steady = !now.is_empty() && now == *last;
        if is_steady && self.read(KEPT_LAYOUT).ok().as_ref() != Some(&now) {
            self.write(KEPT_LAYOUT, &now)?;
        }
        *last = now;
        Ok(is_steady)
    }

    pub fn has_whole_blocks(&self) -> bool {
        self.path.join(WHOLE_BLOCKS).exists()
    }

    pub fn note_whole_blocks(&self, are_whole: bool) -> Result<(), GarageError> {
        let path = self.path.join(WHOLE_BLOCKS);
        match (self.has_whole_blocks(), are_whole) {
            (false, true) => self.write(WHOLE_BLOCKS, b""),
            (true, false) => fsx::remove_file(&path).and_then(|_| fsx::sync_dir(&self.path)).map_err(io_at(&path)),
            _ => Ok(()),
        }
    }

    pub fn has_kept_layout(&self) -> bool {
        self.path.join(KEPT_LAYOUT).exists()
    }

    /// For a stopped engine whose layout a power cut has torn. A new layout would look for blocks on the wrong nodes.
    pub fn put_layout_back(&self) -> Result<(), GarageError> {
        fsx::rename(&self.path.join(KEPT_LAYOUT), &self.path.join(LAYOUT)).map_err(io_at(&self.path))
    }
}
