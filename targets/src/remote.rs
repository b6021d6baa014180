//! Reads the files of another computer, or of a cloud drive. Nothing here writes to one.

mod address;
mod contact;
mod resume;
mod smb;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

pub use self::address::{AddressError, RemoteAddress};
pub use self::resume::{OVERLAP_LEN, ReadBookmark, VersionedSink};
use crate::Credentials;
pub use crate::remote_client::reach::ConnectFailure;
pub use crate::remote_client::{
    ItemKind, PIECE_LEN, RemoteFault, RemoteHead, RemoteItem, RemoteTime, RemoteVersion, ServerQuirks,
};
use crate::remote_client::{RemoteClient, below};

/// The key in a share's credentials that says whether its server must encrypt, and its two values.
pub const ENCRYPTION: &str = "encryption";
pub const ENCRYPTION_REQUIRED: &str = "required";
const ENCRYPTION_OPTIONAL: &str = "optional";

type Names = HashSet<Vec<u8>>;

/// A remote file tree. It logs in with the first call, and again after a broken connection. Once a login has failed,
/// every call fails at once.
pub struct Remote {
    address: RemoteAddress,
    credentials: Credentials,
    /// Set by the credentials, or by the first encrypted login.
    must_encrypt: AtomicBool,
    client: Mutex<Option<Result<Arc<dyn RemoteClient>, RemoteFault>>>,
    /// The folder that was last listed again, with its names.
    listed_again: Mutex<Option<(Vec<u8>, Names)>>,
}

impl Remote {
    pub fn new(address: RemoteAddress, credentials: Credentials) -> Self {
        let must_encrypt = AtomicBool::new(credentials.get(ENCRYPTION) == Some(ENCRYPTION_REQUIRED));
        Self { address, credentials, must_encrypt, client: Mutex::default(), listed_again: Mutex::default() }
    }

    fn connect(&self) -> Result<Arc<dyn RemoteClient>, RemoteFault> {
        Ok(match &self.address {
            RemoteAddress::Smb(share) => Arc::new(self.connect_smb(share)?),
            RemoteAddress::Sftp(url) => {
                Arc::new(crate::adapters::sftp::files::SftpFiles::connect(url, &self.credentials)?)
            }
            RemoteAddress::Rclone(url) => Arc::new(crate::adapters::rclone::files::RcloneFiles::connect(url)?),
        })
    }

    fn connect_smb(&self, share: &address::SmbShare) -> Result<smb::Smb, RemoteFault> {
        let choice = self.credentials.get(ENCRYPTION);
        if !matches!(choice, None | Some(ENCRYPTION_REQUIRED | ENCRYPTION_OPTIONAL)) {
            return Err(RemoteFault::Refused(t!("encryption in its credentials must be required or optional")));
        }
        let smb = smb::Smb::connect(share, &self.credentials, self.must_encrypt.load(Ordering::Relaxed))?;
        if choice.is_none() && !smb.caveats().is_unencrypted {
            self.must_encrypt.store(true, Ordering::Relaxed);
        }
        Ok(smb)
    }

    /// The connection. One that is `broken` is replaced, unless another thread has done that.
    fn client(&self, broken: Option<&Arc<dyn RemoteClient>>) -> Result<Arc<dyn RemoteClient>, RemoteFault> {
        let mut slot = self.client.lock();
        slot.take_if(|now| now.as_ref().is_ok_and(|now| broken.is_some_and(|broken| Arc::ptr_eq(now, broken))));
        let connect = || match self.connect() {
            // Settings that worked a moment ago are not wrong.
            Err(RemoteFault::Refused(why)) if broken.is_some() => Err(RemoteFault::Silent(why)),
            connected => connected,
        };
        slot.get_or_insert_with(connect).clone()
    }

    /// Runs work, with one retry on a new connection. Only a failed login is [`RemoteFault::Silent`].
    fn with<T>(&self, mut work: impl FnMut(&dyn RemoteClient) -> Result<T, RemoteFault>) -> Result<T, RemoteFault> {
        let mut client = self.client(None)?;
        for _ in 0..2 {
            match work(&*client) {
                Err(RemoteFault::Silent(_)) => client = self.client(Some(&client))?,
                done => return done,
            }
        }
        Err(broke())
    }

    pub fn list(&self, path: &[u8]) -> Result<Vec<RemoteItem>, RemoteFault> {
        let items = self.with(|client| client.list(path)).map_err(|fault| self.unless_listed(path, fault))?;
        // Samba and OpenSSH list a folder as empty if they may read it but not enter it.
        if items.is_empty()
            && !matches!(self.address, RemoteAddress::Rclone(_))
            && let Err(fault @ (RemoteFault::Denied | RemoteFault::Silent(_))) =
                self.with(|client| client.list(&below(path, b"none")))
        {
            return Err(fault);
        }
        Ok(items)
    }

    /// A server may list a name that it cannot open, and call that missing. Only a new listing tells whether it is
    /// gone.
    fn unless_listed(&self, path: &[u8], fault: RemoteFault) -> RemoteFault {
        if fault != RemoteFault::Gone || path.is_empty() {
            return fault;
        }
        let at = path.iter().rposition(|byte| *byte == b'/');
        let (folder, name) = at.map_or((&b""[..], path), |at| (&path[..at], &path[at + 1..]));
        let last = || self.listed_again.lock();
        // One listing does for all files that were deleted together.
        if last().as_ref().is_some_and(|(listed, names)| listed == folder && !names.contains(name)) {
            return fault;
        }
        let listing = self.list(folder);
        // A disk that is unplugged there has not lost its files. The next backup judges the empty or missing folder.
        if folder.is_empty() && listing.as_ref().map_or_else(|fault| *fault == RemoteFault::Gone, Vec::is_empty) {
            return RemoteFault::Silent(t!("its entire folder is missing"));
        }
        let names = match listing {
            Ok(items) => HashSet::from_iter(items.into_iter().map(|item| item.name)),
            Err(fault) => return fault,
        };
        let is_listed = names.contains(name);
        *last() = Some((folder.to_vec(), names));
        if is_listed { RemoteFault::Other(t!("it is listed, but its server does not return it")) } else { fault }
    }

    /// Reads a file that had `size` bytes, or the target of a link. `false`: it changed while it was read.
    ///
    /// It begins at the bookmark. After a broken connection it resumes, as long as each try makes progress.
    pub fn read(
        &self,
        path: &[u8],
        kind: ItemKind,
        size: u64,
        mut bookmark: ReadBookmark,
        sink: VersionedSink<'_>,
    ) -> Result<bool, RemoteFault> {
        loop {
            let further = bookmark.offset + OVERLAP_LEN as u64;
            match self.with(|client| bookmark.read_on(client, path, kind, size, sink)) {
                Err(RemoteFault::Other(_)) if bookmark.version.is_some() && bookmark.offset > further => {}
                done => return done.map_err(|fault| self.unless_listed(path, fault)),
            }
        }
    }

    /// Reads up to `len` bytes at the start of a file that had `size` bytes.
    pub fn read_head(&self, path: &[u8], size: u64, len: u32) -> Result<RemoteHead, RemoteFault> {
        self.with(|client| client.read_head(path, size, len))
    }

    /// The protocol and its protection, for a report.
    pub fn describe(&self) -> Result<String, RemoteFault> {
        Ok(self.client(None)?.describe())
    }
}

fn broke() -> RemoteFault {
    RemoteFault::Other(t!("the connection was lost while reading it"))
}
