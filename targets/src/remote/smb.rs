//! The files of a Windows share. No other module names the library.
//!
//! Its own calls map characters in names, which Samba does not map back, and hide a change during a read. So the
//! requests are made here, and the library signs, sends and parses them.

mod login;
mod names;
mod offer;

use std::future::Future;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use smb2::client::connection::Connection;
use smb2::msg::close::{CloseRequest, CloseResponse, SMB2_CLOSE_FLAG_POSTQUERY_ATTRIB};
use smb2::msg::create::{CreateDisposition, CreateRequest, CreateResponse, ImpersonationLevel, ShareAccess};
use smb2::msg::directory_info::DirectoryInfoEntry;
use smb2::msg::query_directory::{QueryDirectoryFlags, QueryDirectoryRequest, QueryDirectoryResponse};
use smb2::msg::read::{ReadRequest, ReadResponse};
use smb2::pack::{FileTime, Pack, ReadCursor, Unpack};
use smb2::types::flags::{Capabilities, FileAccessMask};
use smb2::types::status::NtStatus;
use smb2::types::{Command, CreditCharge, FileId, OplockLevel, TreeId};
use smb2::{CompoundOp, Error, ErrorKind, Frame};
use zoneward_base::message::Text;

use self::login::ShareConnection;
use self::names::{LISTING, OpenRequest};
use super::address::SmbShare;
use crate::Credentials;
use crate::limits::NAMES_MAX;
use crate::remote_client::{
    ItemKind, PieceSink, ReadStart, RemoteClient, RemoteFault, RemoteHead, RemoteItem, RemoteTime, RemoteVersion,
    ServerQuirks, below,
};
use crate::transfer::net::request_ms;
use crate::transfer::runtime::runtime;

/// The bytes that one credit pays for.
const CREDIT_LEN: u32 = 64 << 10;
const READ_LEN_MAX: u32 = 1 << 20;
const READS_IN_FLIGHT: usize = 4;
/// The credits that opening and closing a file cost together.
const OPEN_AND_CLOSE_CREDITS: u32 = 2;
/// How long a request waits before it asks for credits again. See [`Smb::send`].
const CREDIT_PAUSE: Duration = Duration::from_millis(2);

/// Rights of an open: those to fetch a file, and all without which Windows may hide one.
const TO_FETCH: u32 = FileAccessMask::FILE_READ_DATA | FileAccessMask::FILE_READ_ATTRIBUTES;
const TO_BE_LISTED: u32 = TO_FETCH | FileAccessMask::FILE_READ_EA | FileAccessMask::READ_CONTROL;
/// Options of an open.
const AS_FOLDER: u32 = 0x1;
const AS_FILE: u32 = 0x40;
const NO_RECALL: u32 = 0x40_0000;
/// Attributes of a file.
const DIRECTORY: u32 = 0x10;
const REPARSE_POINT: u32 = 0x400;
/// Offline, recalled when it is opened, and recalled when it is read.
const ONLY_IN_CLOUD: u32 = 0x1000 | 0x4_0000 | 0x40_0000;
/// The bit of a reparse tag that marks junctions and links.
const NAME_SURROGATE: u32 = 0x2000_0000;
/// Statuses of a range that is locked.
const LOCKS: [u32; 2] = [0xC000_0054, 0xC000_0055];
/// Samba lists a name with a lone surrogate, and gives this status for it.
const ILLEGAL_CHARACTER: u32 = 0xC000_0161;
/// Statuses of a session or a share that the server has ended.
const ENDED: [u32; 3] = [0xC000_0203, 0xC000_00C9, 0xC000_035C];

pub(super) struct Smb {
    connection: Connection,
    tree: TreeId,
    folder: Vec<u8>,
    read_len: u32,
    /// The credits suffice to open, read and close a file in one packet.
    can_read_at_once: bool,
    hides_closed: bool,
}

fn fault(e: Error) -> RemoteFault {
    let status = e.status().map_or(0, |status| status.0);
    match e.kind() {
        _ if LOCKS.contains(&status) => RemoteFault::Locked,
        _ if status == ILLEGAL_CHARACTER => RemoteFault::Other(t!("its server cannot open this name. Rename it there")),
        _ if ENDED.contains(&status) => RemoteFault::Silent(Text::of(&e)),
        ErrorKind::ConnectionLost | ErrorKind::TimedOut | ErrorKind::Io | ErrorKind::SessionExpired => {
            RemoteFault::Silent(Text::of(&e))
        }
        ErrorKind::NotFound => RemoteFault::Gone,
        ErrorKind::SharingViolation => RemoteFault::Locked,
        ErrorKind::AccessDenied => RemoteFault::Denied,
        _ => RemoteFault::Other(Text::of(&e)),
    }
}

/// A server could keep a request alive for ever with answers that need no signature.
async fn within<T>(time: Duration, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    tokio::time::timeout(time, work).await.unwrap_or(Err(Error::Timeout))
}

fn block_on<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    runtime()?.block_on(work)
}

fn parsed<T: Unpack>(frame: Option<Result<Frame, Error>>) -> Result<T, Error> {
    let Frame { header, body, .. } = frame.ok_or_else(|| Error::invalid_data("a response is missing"))??;
    if header.status != NtStatus::SUCCESS {
        return Err(Error::Protocol { status: header.status, command: header.command });
    }
    T::unpack(&mut ReadCursor::new(&body))
}

/// `None` for these statuses.
fn unless<T>(ends: &[NtStatus], answer: Result<T, Error>) -> Result<Option<T>, Error> {
    match answer {
        Err(e) if e.status().is_some_and(|status| ends.contains(&status)) => Ok(None),
        other => other.map(Some),
    }
}

fn time(FileTime(ticks): FileTime) -> RemoteTime {
    const SECONDS_BEFORE_1970: i64 = 11_644_473_600;
    ((ticks / 10_000_000).cast_signed() - SECONDS_BEFORE_1970, (ticks % 10_000_000) as u32 * 100)
}

/// In a listing, a reparse point has its tag in place of the size of its extended attributes.
fn kind_of(attributes: u32, tag: u32) -> ItemKind {
    if attributes & REPARSE_POINT != 0 && tag & NAME_SURROGATE != 0 {
        ItemKind::Junction
    } else if attributes & DIRECTORY != 0 {
        // Listing a cloud folder fetches only names.
        ItemKind::Folder
    } else if attributes & ONLY_IN_CLOUD != 0 {
        ItemKind::Placeholder
    } else {
        ItemKind::File
    }
}

fn item((name, entry): (Vec<u8>, DirectoryInfoEntry)) -> RemoteItem {
    RemoteItem {
        name,
        kind: kind_of(entry.file_attributes, entry.ea_size),
        size: entry.end_of_file,
        modified: time(entry.last_write_time),
        changed: time(entry.change_time),
        access: None,
    }
}

fn read_request(file_id: FileId, offset: u64, length: u32) -> ReadRequest {
    let (minimum_count, channel, remaining_bytes, read_channel_info) = Default::default();
    ReadRequest {
        padding: 0x50,
        flags: 0,
        length,
        offset,
        file_id,
        minimum_count,
        channel,
        remaining_bytes,
        read_channel_info,
    }
}

fn close_request(file_id: FileId) -> CloseRequest {
    CloseRequest { flags: SMB2_CLOSE_FLAG_POSTQUERY_ATTRIB, file_id }
}

fn is_steady(opened: &CreateResponse, closed: &CloseResponse) -> bool {
    // A server need not return attributes on close.
    closed.flags & SMB2_CLOSE_FLAG_POSTQUERY_ATTRIB == 0
        || (opened.end_of_file, opened.last_write_time) == (closed.end_of_file, closed.last_write_time)
}

impl Smb {
    pub fn connect(share: &SmbShare, credentials: &Credentials, must_encrypt: bool) -> Result<Self, RemoteFault> {
        let ShareConnection { connection, params, tree, hides_closed } =
            login::connect(share, credentials, must_encrypt)?;
        // No request is under way, so these are all credits that the server grants. Half of them pay for one read.
        let credits = u32::from(connection.credits());
        let read_credits = if params.capabilities.contains(Capabilities::LARGE_MTU) { credits / 2 } else { 1 };
        let read_len = params.max_read_size.min(read_credits * CREDIT_LEN).clamp(CREDIT_LEN, READ_LEN_MAX);
        let can_read_at_once = read_len.div_ceil(CREDIT_LEN) + OPEN_AND_CLOSE_CREDITS <= credits;
        Ok(Self { connection, tree, folder: share.folder.clone().into(), read_len, can_read_at_once, hides_closed })
    }

    fn open_request(&self, path: &[u8], create_options: u32) -> OpenRequest {
        self.open_request_for(TO_FETCH, path, create_options)
    }

    /// Others may write, rename and delete meanwhile, and no lease makes them wait.
    fn open_request_for(&self, rights: u32, path: &[u8], create_options: u32) -> OpenRequest {
        let request = CreateRequest {
            requested_oplock_level: OplockLevel::None,
            impersonation_level: ImpersonationLevel::Impersonation,
            desired_access: FileAccessMask::new(rights),
            file_attributes: 0,
            share_access: ShareAccess(
                ShareAccess::FILE_SHARE_READ | ShareAccess::FILE_SHARE_WRITE | ShareAccess::FILE_SHARE_DELETE,
            ),
            create_disposition: CreateDisposition::FileOpen,
            create_options,
            name: String::new(),
            create_contexts: Vec::new(),
        };
        OpenRequest::new(request, &below(&self.folder, path))
    }

    /// Waits for credits as long as the caller's deadline allows. The library gives up at once if no request is under
    /// way, though another thread may just hold the last credits for its own. Nothing has been sent then.
    async fn send(&self, ops: &[CompoundOp<'_>]) -> Result<Vec<Result<Frame, Error>>, Error> {
        loop {
            match self.connection.execute_compound(ops).await {
                Err(Error::CreditStarvation { .. }) => tokio::time::sleep(CREDIT_PAUSE).await,
                done => return done,
            }
        }
    }

    /// Sends requests in one packet. Each has the bytes that its answer may have.
    async fn ask(
        &self,
        requests: &[(Command, &dyn Pack, u32)],
    ) -> Result<impl Iterator<Item = Result<Frame, Error>> + use<>, Error> {
        let ops = Vec::from_iter(requests.iter().map(|&(command, body, len)| CompoundOp {
            credit_charge: CreditCharge(len.div_ceil(CREDIT_LEN).max(1) as u16),
            ..CompoundOp::new(command, body, Some(self.tree))
        }));
        let time = request_ms(u64::from(self.read_len) * READS_IN_FLIGHT as u64);
        Ok(within(time, self.send(&ops)).await?.into_iter())
    }

    async fn close(&self, file: FileId) -> Result<CloseResponse, Error> {
        parsed(self.ask(&[(Command::Close, &close_request(file), 0)]).await?.next())
    }

    /// `None` if it has too many entries.
    async fn list_open(&self, folder: FileId) -> Result<Option<Vec<RemoteItem>>, Error> {
        let query = QueryDirectoryRequest {
            file_information_class: LISTING,
            flags: QueryDirectoryFlags(0),
            file_index: 0,
            file_id: folder,
            output_buffer_length: CREDIT_LEN,
            file_name: "*".into(),
        };
        let mut all = Vec::new();
        let mut count = 0;
        while count <= NAMES_MAX {
            let page = parsed(self.ask(&[(Command::QueryDirectory, &query, CREDIT_LEN)]).await?.next());
            // The root of a disk may be quite empty.
            let ends = [NtStatus::NO_MORE_FILES, NtStatus::NO_SUCH_FILE];
            let Some(QueryDirectoryResponse { output_buffer }) = unless(&ends, page)? else { return Ok(Some(all)) };
            let entries = names::entries(output_buffer)?;
            // Empty pages must end too.
            count += entries.len().max(100);
            all.extend(entries.into_iter().map(item).filter(|item| !matches!(&item.name[..], b"." | b"..")));
        }
        Ok(None)
    }

    /// One round trip. `None` if the file has grown beyond `len`.
    async fn read_short(&self, path: &[u8], len: u32, sink: PieceSink<'_>) -> Result<Option<bool>, Error> {
        let open = self.open_request(path, AS_FILE);
        let same = FileId::SENTINEL;
        let read = read_request(same, 0, len);
        let close = close_request(same);
        let requests: [(_, &dyn Pack, _); 3] =
            [(Command::Create, &open, 0), (Command::Read, &read, len), (Command::Close, &close, 0)];
        let mut answers = self.ask(&requests).await?;
        let opened: CreateResponse = parsed(answers.next())?;
        let content = unless(&[NtStatus::END_OF_FILE], parsed::<ReadResponse>(answers.next()));
        // After a failed read, a server may pass over the rest of the packet.
        let closed = match parsed(answers.next()) {
            Err(_) => self.close(opened.file_id).await,
            closed => closed,
        };
        let content = content?.map_or_else(Vec::new, |read| read.data);
        let closed = closed?;
        if content.len() as u64 != opened.end_of_file {
            return Ok(None);
        }
        sink(content.into());
        Ok(Some(is_steady(&opened, &closed)))
    }

    /// Fewer than `len` bytes only at the end of the file.
    async fn read_piece(&self, file: FileId, at: u64, len: u32) -> Result<Vec<u8>, Error> {
        let mut piece = Vec::new();
        while let Some(rest) = len.checked_sub(piece.len() as u32).filter(|rest| *rest > 0) {
            let read = read_request(file, at + piece.len() as u64, rest);
            let answer = parsed::<ReadResponse>(self.ask(&[(Command::Read, &read, rest)]).await?.next());
            match unless(&[NtStatus::END_OF_FILE], answer)?.map(|read| read.data).filter(|data| !data.is_empty()) {
                Some(data) if data.len() > rest as usize => {
                    return Err(Error::invalid_data("a read returned too much data"));
                }
                Some(data) if piece.is_empty() => piece = data,
                Some(data) => piece.extend(data),
                None => break,
            }
        }
        Ok(piece)
    }

    fn read_long(&self, path: &[u8], start: ReadStart<'_>, sink: PieceSink<'_>) -> Result<bool, Error> {
        let open = self.open_request(path, AS_FILE);
        let opened: CreateResponse = parsed(block_on(self.ask(&[(Command::Create, &open, 0)]))?.next())?;
        let file = opened.file_id;
        let size = opened.end_of_file;
        let version = RemoteVersion { size, modified: time(opened.last_write_time), changed: time(opened.change_time) };
        let Some(offset) = start(version) else { return block_on(self.close(file)).map(|_| false) };
        let piece = |at: u64| {
            let len = (size - at).min(self.read_len.into()) as u32;
            async move { self.read_piece(file, at, len).await.map(|piece| (piece.len() == len as usize, piece)) }
        };
        // The sink may wait for long, and no request's time may run meanwhile.
        let batch_len = u64::from(self.read_len) * READS_IN_FLIGHT as u64;
        let mut all = || {
            for from in (offset..size).step_by(batch_len as usize) {
                let starts = (from..size.min(from.saturating_add(batch_len))).step_by(self.read_len as usize);
                let pieces = stream::iter(starts).map(&piece).buffered(READS_IN_FLIGHT).collect::<Vec<_>>();
                for piece in block_on(async { Ok(pieces.await) })? {
                    let (is_whole, piece) = piece?;
                    if !sink(piece.into()) || !is_whole {
                        return Ok(false);
                    }
                }
            }
            Ok(true)
        };
        let is_whole = self.or_close(file, all())?;
        let closed = block_on(self.close(file))?;
        Ok(is_whole && is_steady(&opened, &closed))
    }

    /// Closes a file after a failure, unless the server is silent.
    fn or_close<T>(&self, file: FileId, done: Result<T, Error>) -> Result<T, Error> {
        done.inspect_err(|e| {
            if e.status().is_some() || e.kind() == ErrorKind::InvalidData {
                // The first failure tells more.
                let _ = block_on(self.close(file));
            }
        })
    }
}

/// The server would take a backslash in a name for a path separator, and return another file.
fn check_name(path: &[u8]) -> Result<(), RemoteFault> {
    if path.contains(&b'\\') {
        Err(RemoteFault::Other(t!("SMB cannot request a name that contains a backslash")))
    } else {
        Ok(())
    }
}

impl RemoteClient for Smb {
    fn list(&self, path: &[u8]) -> Result<Vec<RemoteItem>, RemoteFault> {
        check_name(path)?;
        let all = || {
            let open = self.open_request(path, AS_FOLDER);
            let opened: CreateResponse = parsed(block_on(self.ask(&[(Command::Create, &open, 0)]))?.next())?;
            let items = self.or_close(opened.file_id, block_on(self.list_open(opened.file_id)))?;
            block_on(self.close(opened.file_id)).map(|_| items)
        };
        all().map_err(fault)?.ok_or_else(RemoteFault::too_many)
    }

    fn read(
        &self,
        path: &[u8],
        _: ItemKind,
        size: u64,
        start: ReadStart<'_>,
        sink: PieceSink<'_>,
    ) -> Result<bool, RemoteFault> {
        check_name(path)?;
        if self.can_read_at_once
            && let Some(len) = u32::try_from(size).ok().filter(|len| *len <= self.read_len)
            && let Some(is_steady) = block_on(self.read_short(path, len.max(1), sink)).map_err(fault)?
        {
            return Ok(is_steady);
        }
        self.read_long(path, start, sink).map_err(fault)
    }

    fn read_head(&self, path: &[u8], _: u64, len: u32) -> Result<RemoteHead, RemoteFault> {
        check_name(path)?;
        let read = || {
            let open = self.open_request(path, AS_FILE);
            let opened: CreateResponse = parsed(block_on(self.ask(&[(Command::Create, &open, 0)]))?.next())?;
            let file = opened.file_id;
            let len = opened.end_of_file.min(len.into()) as u32;
            let bytes = self.or_close(file, block_on(self.read_piece(file, 0, len)))?;
            let closed = block_on(self.close(file))?;
            let modified = if is_steady(&opened, &closed) { opened.last_write_time } else { closed.last_write_time };
            Ok(RemoteHead { bytes, modified: Some(time(modified)) })
        };
        read().map_err(fault)
    }

    fn caveats(&self) -> ServerQuirks {
        ServerQuirks { hides_closed: self.hides_closed, is_unencrypted: !self.connection.should_encrypt() }
    }

    fn is_closed(&self, path: &[u8]) -> Result<bool, RemoteFault> {
        if check_name(path).is_err() {
            return Ok(false);
        }
        let open = self.open_request_for(TO_BE_LISTED, path, NO_RECALL);
        let answers = block_on(self.ask(&[(Command::Create, &open, 0)]));
        match answers.and_then(|mut answers| parsed::<CreateResponse>(answers.next())) {
            // The server ignores case, so this name has changed its spelling, or has just been recreated.
            Ok(opened) => block_on(self.close(opened.file_id)).map(|_| false).map_err(fault),
            Err(e) if matches!(e.status(), Some(NtStatus::DELETE_PENDING | NtStatus(ILLEGAL_CHARACTER))) => Ok(false),
            Err(e) if matches!(e.kind(), ErrorKind::NotADirectory | ErrorKind::InvalidName) => Ok(false),
            Err(e) => match fault(e) {
                RemoteFault::Denied => Ok(true),
                RemoteFault::Gone | RemoteFault::Locked => Ok(false),
                other => Err(other),
            },
        }
    }

    fn describe(&self) -> String {
        let protection = if self.connection.should_encrypt() { "encrypted" } else { "signed" };
        self.connection.params().map_or_else(String::new, |params| format!("{}, {protection}", params.dialect))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samba shows neither junctions nor the bits of a recall.
    #[test]
    fn junctions_are_not_entered_and_only_files_that_are_present_are_opened() {
        const JUNCTION: u32 = 0xA000_0003;
        const LINK: u32 = 0xA000_000C;
        const CLOUD: u32 = 0x9000_601A;
        for (attributes, tag, kind) in [
            (DIRECTORY | REPARSE_POINT, JUNCTION, ItemKind::Junction),
            (0x20 | REPARSE_POINT, LINK, ItemKind::Junction),
            (0x20, NAME_SURROGATE, ItemKind::File),
            (0x20 | REPARSE_POINT, CLOUD, ItemKind::File),
            (0x40_0020 | REPARSE_POINT, CLOUD, ItemKind::Placeholder),
            (0x4_0020, 0, ItemKind::Placeholder),
            (0x1020, 0, ItemKind::Placeholder),
            (DIRECTORY | 0x4_0000 | REPARSE_POINT, CLOUD, ItemKind::Folder),
        ] {
            assert_eq!(kind_of(attributes, tag), kind, "{attributes:x} {tag:x}");
        }
    }

    #[test]
    fn times_count_from_1601() {
        assert_eq!(time(FileTime(116_444_736_000_000_015)), (0, 1500));
        assert_eq!(time(FileTime(0)), (-11_644_473_600, 0));
    }
}
