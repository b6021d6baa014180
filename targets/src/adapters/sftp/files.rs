//! The files of another computer behind SSH, as a source.

use zoneward_base::message::Text;

use super::login::SftpLogin;
use super::packet::{Attrs, DENIED, EOF, NO_SUCH_FILE, SftpError};
use super::session::SftpSession;
use super::wire::{self, READ, unless};
use crate::errors::Op;
use crate::limits::NAMES_MAX;
use crate::remote_client::reach::{CONNECT_TIME, ConnectFailure, is_mdns_name, reach};
use crate::remote_client::{
    ItemKind, PIECE_LEN, PieceSink, ReadStart, RemoteClient, RemoteFault, RemoteHead, RemoteItem, RemoteVersion, below,
};
use crate::transfer::error_text::after_colon;
use crate::{Credentials, SftpUrl, TargetError};

/// Pages of a listing that are asked for at once. OpenSSH's have 100 entries.
const PAGES_AT_ONCE_MAX: usize = 16;
/// Failures that persist after the computer wakes.
const LASTING: [&str; 3] = ["the program ssh", "subsystem request failed", "Unable to negotiate"];

pub(crate) struct SftpFiles {
    session: SftpSession,
    folder: Vec<u8>,
}

fn item((name, attrs): (Vec<u8>, Attrs)) -> RemoteItem {
    let kind = match attrs.mode & 0o170_000 {
        0o100_000 => ItemKind::File,
        0o040_000 => ItemKind::Folder,
        0o120_000 => ItemKind::Link,
        0o010_000 => ItemKind::Fifo,
        _ => ItemKind::Special,
    };
    let modified = (attrs.modified.into(), 0);
    let access = Some((attrs.mode & 0o7777, attrs.owner.0, attrs.owner.1));
    RemoteItem { name, kind, size: attrs.len, modified, changed: modified, access }
}

fn log_in(url: &SftpUrl, credentials: &Credentials) -> Result<SftpSession, TargetError> {
    let login = SftpLogin::new(url, Some(credentials))?;
    if !is_mdns_name(&url.host) {
        return login.connect();
    }
    match reach(&url.host, url.port, CONNECT_TIME) {
        Ok(address) => login.at(address).connect(),
        // `ssh` may have a resolver that this program lacks.
        Err(ConnectFailure::NoLocalName | ConnectFailure::Failed(_)) => login.connect(),
        Err(why) => Err(TargetError::Unreachable { op: Op::OpenTarget, what: url.to_string(), reason: Text::of(&why) }),
    }
}

impl SftpFiles {
    pub fn connect(url: &SftpUrl, credentials: &Credentials) -> Result<Self, RemoteFault> {
        let session = log_in(url, credentials).map_err(|e| match e {
            TargetError::Unreachable { reason, .. }
                if !LASTING.iter().any(|words| reason.english().contains(words)) =>
            {
                RemoteFault::Silent(reason)
            }
            TargetError::Unreachable { reason, .. }
            | TargetError::Auth { reason, .. }
            | TargetError::Protocol { reason, .. } => RemoteFault::Refused(reason),
            e => RemoteFault::Refused(Text::of(&e)),
        })?;
        Ok(Self { session, folder: url.path.clone().into() })
    }

    fn fault(&self, e: SftpError) -> RemoteFault {
        match e {
            SftpError::Status(NO_SUCH_FILE, _) => RemoteFault::Gone,
            SftpError::Status(DENIED, _) => RemoteFault::Denied,
            SftpError::Status(n, said) => RemoteFault::Other(t!("the server returned error {n}") + &after_colon(&said)),
            SftpError::TooMany => RemoteFault::too_many(),
            SftpError::NoFile | SftpError::NoDirectory(_) => RemoteFault::Other(t!("it is no longer a file")),
            SftpError::End(_) => RemoteFault::Other(t!("it became shorter while it was read")),
            SftpError::Line(kind) => RemoteFault::Silent(Text::of(kind)),
            SftpError::Nonsense(why) => {
                self.session.end(e);
                RemoteFault::Silent(why.into())
            }
        }
    }

    fn list_open(&self, handle: &[u8]) -> Result<Vec<RemoteItem>, SftpError> {
        let mut all = Vec::new();
        let mut count = 0;
        let mut at_once = 2;
        while count <= NAMES_MAX {
            for page in Vec::from_iter((0..at_once).map(|_| self.session.read_dir(handle))) {
                let Some(entries) = unless(EOF, page.wait())? else { return Ok(all) };
                // Empty pages must end too.
                count += entries.len().max(1);
                all.extend(entries.into_iter().map(item));
            }
            at_once = PAGES_AT_ONCE_MAX.min(2 * at_once);
        }
        Err(SftpError::TooMany)
    }

    /// A short file takes one round trip.
    fn read_open(&self, handle: &[u8], start: ReadStart<'_>, sink: PieceSink<'_>) -> Result<bool, SftpError> {
        let s = &self.session;
        let before = s.stat_open(handle);
        let first = s.read_piece(handle, 0, wire::PIECE_LEN);
        let after = s.stat_open(handle);
        let before = Some(before.wait()?).filter(|attrs| attrs.is_file()).ok_or(SftpError::NoFile)?;
        let first = first.wait()?.unwrap_or_default();
        let mut after = after.wait()?;
        let modified = (before.modified.into(), 0);
        let Some(offset) = start(RemoteVersion { size: before.len, modified, changed: modified }) else {
            return Ok(false);
        };
        let mut at = if offset == 0 { first.len() as u64 } else { offset };
        let mut goes_on = offset > 0 || sink(first);
        while goes_on && at < before.len {
            let mut piece = vec![0; (before.len - at).min(PIECE_LEN as u64) as usize];
            s.read(handle, at, &mut piece)?;
            at += piece.len() as u64;
            goes_on = sink(piece.into());
            if at == before.len {
                after = s.stat_open(handle).wait()?;
            }
        }
        Ok((before.len, before.modified) == (after.len, after.modified) && at == before.len)
    }

    fn with_open<T>(
        &self,
        opened: Result<wire::SftpHandle, SftpError>,
        work: impl FnOnce(&[u8]) -> Result<T, SftpError>,
    ) -> Result<T, RemoteFault> {
        let handle = opened.map_err(|e| self.fault(e))?;
        let done = work(&handle);
        drop(self.session.close(&handle));
        done.map_err(|e| self.fault(e))
    }
}

impl RemoteClient for SftpFiles {
    fn list(&self, path: &[u8]) -> Result<Vec<RemoteItem>, RemoteFault> {
        self.with_open(self.session.open_dir(&below(&self.folder, path)).wait(), |handle| self.list_open(handle))
    }

    fn read(
        &self,
        path: &[u8],
        kind: ItemKind,
        _: u64,
        start: ReadStart<'_>,
        sink: PieceSink<'_>,
    ) -> Result<bool, RemoteFault> {
        let path = below(&self.folder, path);
        if kind == ItemKind::Link {
            return self.session.read_link(&path).wait().map(sink).map_err(|e| self.fault(e));
        }
        self.with_open(self.session.open(&path, READ).wait(), |handle| self.read_open(handle, start, sink))
    }

    fn read_head(&self, path: &[u8], size: u64, len: u32) -> Result<RemoteHead, RemoteFault> {
        self.with_open(self.session.open(&below(&self.folder, path), READ).wait(), |handle| {
            let mut bytes = vec![0; size.min(len.into()) as usize];
            self.session.read(handle, 0, &mut bytes)?;
            let after = self.session.stat_open(handle).wait()?;
            Ok(RemoteHead { bytes, modified: Some((after.modified.into(), 0)) })
        })
    }

    fn describe(&self) -> String {
        "SFTP 3".into()
    }
}
