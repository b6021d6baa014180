//! The target's folder on the server: its paths, its directories and its small files.
//!
//! Links above the folder are the operator's own, and are followed. Nothing is written or removed through a link below
//! it.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use zoneward_base::crypto::fill_random;
use zoneward_base::ids::{TargetId, hex};

use super::connection::SshConnection;
use super::packet::{Attrs, NO_SUCH_FILE, SftpError};
use super::session::{SftpAnswer, SftpSession};
use super::wire::{CREATE, READ, TRUNCATE, WRITE, unless, wait_all};
use crate::credentials::Credentials;
use crate::errors::{Op, TargetError};
use crate::limits::MARKER_LEN_MAX;
use crate::marker;
use crate::transfer::net::object_names;
use crate::transfer::net::parts::SectorKey;
use crate::url::SftpUrl;

/// A disk with no more free bytes than this counts as full when a write fails.
const FULL_BELOW: u64 = 2 << 20;
/// How long [`RemoteDisk`] is cached.
const FRESH: Duration = Duration::from_secs(2);

/// The disk that the folder is on. An offline server has no space.
#[derive(Clone, Copy, Default)]
pub(super) struct RemoteDisk {
    pub real_files: bool,
    pub free_bytes: Option<u64>,
}

/// The connection and the target's folder path.
pub(super) struct RemoteFolder {
    pub line: SshConnection,
    pub root: String,
    disk: Mutex<Option<(Instant, RemoteDisk)>>,
}

impl RemoteFolder {
    pub fn new(url: &SftpUrl, credentials: Option<&Credentials>) -> Result<Self, TargetError> {
        Ok(Self { line: SshConnection::new(url, credentials)?, root: url.path.clone(), disk: Mutex::default() })
    }

    pub fn disk(&self) -> RemoteDisk {
        if let Some((_, known)) = self.disk.lock().filter(|(at, _)| at.elapsed() < FRESH) {
            return known;
        }
        let mut real_files = false;
        let free = self.line.with(Op::OpenTarget, self.line.url(), |s| {
            real_files = s.can_sync();
            self.free(s)
        });
        self.note(RemoteDisk { real_files, free_bytes: free.ok().flatten() })
    }

    /// Spares the next callers of [`Self::disk`] their round trip.
    pub fn note(&self, disk: RemoteDisk) -> RemoteDisk {
        self.disk.lock().insert((Instant::now(), disk)).1
    }

    fn free(&self, s: &SftpSession) -> Result<Option<u64>, SftpError> {
        s.free(&self.root).map(SftpAnswer::wait).transpose()
    }

    pub fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.root)
    }

    pub fn incoming(&self, which: SectorKey) -> String {
        self.path(&format!("{}/{}", object_names::incoming(which.alias), which.copy))
    }

    pub fn sector(&self, which: SectorKey) -> String {
        self.path(&format!("{}/{}", object_names::sectors(which.alias), object_names::sector_name(which.copy)))
    }

    pub fn sealed_len(&self, op: Op, which: SectorKey) -> Result<Option<u64>, TargetError> {
        self.line.with(op, &which.sector(), |s| file_len(s.stat(&self.sector(which))))
    }

    /// A whole file of at most `limit` bytes.
    pub fn get(&self, op: Op, what: &str, path: &str, limit: u64) -> Result<Vec<u8>, TargetError> {
        let got = self.line.with(op, what, |s| {
            let handle = s.open(path, READ).wait()?;
            let read = s.read_whole(&handle, limit);
            drop(s.close(&handle));
            read
        })?;
        got.map_err(|len| TargetError::TooLarge { op, what: what.to_owned(), len, limit })
    }

    /// Writes a temporary file durably and renames it into place; overwrites only if `over` is set.
    pub fn put(&self, op: Op, what: &str, near: &str, path: &str, bytes: &[u8], over: bool) -> Result<(), TargetError> {
        let mut random = [0; 8];
        fill_random(&mut random);
        let new = format!("{near}.{}", hex(&random));
        let put = self.line.with(op, what, |s| {
            self.parents(s, &new).make()?;
            let handle = s.open(&new, WRITE | CREATE | TRUNCATE).wait()?;
            let mut steps = s.write(&handle, 0, bytes);
            steps.extend(s.sync_and_close(&handle, 0));
            let rename = |()| if over { s.rename_over(&new, path) } else { s.rename_new(&new, path).wait() };
            // The first error matters more than the removal's.
            wait_all(steps).and_then(rename).inspect_err(|_| drop(s.remove(&new).wait()))
        });
        put.map_err(|e| self.or_full(e))
    }

    /// Removes a file; succeeds if missing.
    pub fn remove(&self, op: Op, what: &str, path: &str) -> Result<(), TargetError> {
        self.line.with(op, what, |s| {
            if self.parents(s, path).missing()?.is_empty() {
                unless(NO_SUCH_FILE, s.remove(path).wait())?;
            }
            Ok(())
        })
    }

    /// Tells a full disk from other failures of a write. The protocol has one answer for both.
    pub fn or_full(&self, e: TargetError) -> TargetError {
        let TargetError::Io { op, what, source } = e else { return e };
        match self.line.with(op, &what, |s| self.free(s)) {
            Ok(Some(free)) if free <= FULL_BELOW => TargetError::Full { op, what, source },
            _ => TargetError::Io { op, what, source },
        }
    }

    /// Asks for the directories between the root and a file.
    pub fn parents<'a>(&self, session: &'a SftpSession, file: &'a str) -> Parents<'a> {
        Parents::ask(session, file, self.root.len(), SftpSession::stat)
    }

    /// Creates the target's own directory and its parents.
    pub fn make_root(&self, s: &SftpSession) -> Result<(), SftpError> {
        if s.find(&self.root).wait()?.is_some_and(Attrs::is_dir) {
            return Ok(());
        }
        Parents::ask(s, &self.path(""), 0, SftpSession::find).make()
    }

    /// The directories that [`Self::make_root`] would create, the outermost first.
    pub fn missing_root(&self, s: &SftpSession) -> Result<Vec<String>, SftpError> {
        if s.find(&self.root).wait()?.is_some() {
            return Ok(Vec::new());
        }
        let inside = self.path("");
        let missing = Parents::ask(s, &inside, 0, SftpSession::find).missing()?;
        Ok(missing.into_iter().map(str::to_owned).collect())
    }

    pub fn read_marker(&self, op: Op) -> Result<Option<TargetId>, TargetError> {
        let what = self.line.url();
        marker::found(op, what, self.get(op, what, &self.path(marker::NAME), MARKER_LEN_MAX))
    }
}

/// The length of a plain file; `None` if nothing is there.
pub(super) fn file_len(stat: SftpAnswer<Option<Attrs>>) -> Result<Option<u64>, SftpError> {
    stat.wait()?.map(|attrs| if attrs.is_file() { Ok(attrs.len) } else { Err(SftpError::NoFile) }).transpose()
}

type Look = fn(&SftpSession, &str) -> SftpAnswer<Option<Attrs>>;

/// The directories above a file, outermost first. All are asked for in one round trip.
pub(super) struct Parents<'a> {
    session: &'a SftpSession,
    look: Look,
    asked: Vec<(&'a str, SftpAnswer<Option<Attrs>>)>,
}

impl<'a> Parents<'a> {
    /// Leaves out the directories in the first `known` bytes of the path.
    fn ask(session: &'a SftpSession, file: &'a str, known: usize, look: Look) -> Self {
        let dirs = file.match_indices('/').filter(|(end, _)| *end > known).map(|(end, _)| &file[..end]);
        Self { session, look, asked: dirs.map(|dir| (dir, look(session, dir))).collect() }
    }

    fn missing(self) -> Result<Vec<&'a str>, SftpError> {
        let mut missing = Vec::new();
        for (dir, answer) in self.asked {
            // Servers differ in what they say of a path below a missing directory.
            match if missing.is_empty() { answer.wait()? } else { None } {
                Some(attrs) if attrs.is_dir() => {}
                Some(_) => return Err(SftpError::NoDirectory(dir.to_owned())),
                None => missing.push(dir),
            }
        }
        Ok(missing)
    }

    /// Requests creation of the missing ones without waiting. Whoever needs them checks again, and gets the errors.
    pub fn make_ahead(self) {
        let s = self.session;
        for dir in self.missing().unwrap_or_default() {
            drop(s.make_dir(dir));
        }
    }

    /// Creates the missing ones.
    pub fn make(self) -> Result<(), SftpError> {
        let s = self.session;
        let look = self.look;
        for dir in self.missing()? {
            match s.make_dir(dir).wait() {
                // Another writer won.
                Err(SftpError::Status(..)) if look(s, dir).wait()?.is_some_and(Attrs::is_dir) => {}
                made => made?,
            }
        }
        Ok(())
    }
}
