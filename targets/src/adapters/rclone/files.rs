//! The files of a cloud drive, as a source.
//!
//! A drive may give more or fewer bytes than it lists, and rclone's server promises the listed length. So each download
//! is checked against rclone's own record of it, and one of another length is made again by [`Cat`].

use std::future::Future;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use percent_encoding::percent_encode;
use reqwest::{RequestBuilder, Response, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};
use zoneward_base::ids::CopyId;
use zoneward_base::message::Text;

use super::cat::Cat;
use super::log::without_queries;
use super::{Rclone, UNKNOWN_REMOTE};
use crate::limits::NAMES_MAX;
use crate::remote_client::{
    ItemKind, PIECE_LEN, PieceSink, ReadStart, RemoteClient, RemoteFault, RemoteHead, RemoteItem, RemoteVersion, below,
};
use crate::transfer::error_text::after_colon;
use crate::transfer::runtime::runtime;
use crate::url::{IN_PATH, RcloneUrl};

/// rclone waits for a drive that throttles, and responds only when it has a folder's complete listing.
const SILENCE: Duration = Duration::from_secs(600);
const LISTING_LEN_MAX: usize = 256 << 20;

pub(crate) struct RcloneFiles {
    client: reqwest::Client,
    server: Rclone,
    url: RcloneUrl,
}

/// rclone counts the failures of all downloads under this name.
const DOWNLOADS: &str = "global_stats";
/// Its server's message for a file that is longer than listed.
const OVERRUN: &str = "declared Content-Length";
/// The longest pause between two polls for a download's end.
const ASK_AGAIN: Duration = Duration::from_millis(500);

/// The fields of all answers that are used.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RcloneAnswer {
    error: String,
    list: Option<Vec<RcloneEntry>>,
    item: Option<RcloneEntry>,
    errors: u64,
    last_error: String,
    /// The downloads under way, and about the last hundred that have ended.
    transferring: Option<Vec<Transfer>>,
    transferred: Option<Vec<Transfer>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Transfer {
    name: String,
    error: String,
}

/// How the drive's file compares with a download that has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DownloadLengthCheck {
    Same,
    Longer,
    /// The drive ended it early without a failure, or rclone no longer knows.
    Doubtful,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RcloneEntry {
    name: String,
    /// -1 for a document that is made when it is fetched.
    size: i64,
    mod_time: String,
    is_dir: bool,
    /// For a shortcut of Google Drive: its target's id, a tab, and its own.
    #[serde(default, rename = "ID")]
    id: String,
}

impl RcloneEntry {
    fn is_folder_shortcut(&self) -> bool {
        self.is_dir && self.id.contains('\t')
    }

    fn target_id(&self) -> &str {
        self.id.split('\t').next().unwrap_or_default()
    }
}

impl From<RcloneEntry> for RemoteItem {
    fn from(entry: RcloneEntry) -> Self {
        // Many drives give a folder the time of the listing.
        let time = if entry.is_dir { None } else { entry.mod_time.parse::<jiff::Timestamp>().ok() };
        let nanos = time.map_or(0, jiff::Timestamp::as_nanosecond);
        let modified = (nanos.div_euclid(1_000_000_000) as i64, nanos.rem_euclid(1_000_000_000) as u32);
        let kind = if entry.is_dir { ItemKind::Folder } else { ItemKind::File };
        let size = entry.size.try_into().unwrap_or(0);
        Self { name: entry.name.into(), kind, size, modified, changed: modified, access: None }
    }
}

fn wait<T>(work: impl Future<Output = reqwest::Result<T>>) -> Result<T, RemoteFault> {
    let runtime = runtime().map_err(|e| RemoteFault::Other(Text::of(&e)))?;
    let done = runtime.block_on(async { tokio::time::timeout(SILENCE, work).await });
    done.ok().and_then(Result::ok).ok_or_else(broke_off)
}

fn broke_off() -> RemoteFault {
    RemoteFault::Silent(t!("rclone was interrupted"))
}

fn send(request: RequestBuilder) -> Result<Response, RemoteFault> {
    wait(async { request.send().await })
}

fn own_words(error: &str) -> RemoteFault {
    RemoteFault::Other(t!("rclone: {}", without_queries(error)))
}

fn unknown_form() -> RemoteFault {
    RemoteFault::Other(t!("rclone's response has an unknown format"))
}

impl RcloneFiles {
    pub fn connect(url: &RcloneUrl) -> Result<Self, RemoteFault> {
        let server = Rclone::new(&[
            "rcd",
            "--rc-serve",
            "--rc-no-auth",
            "--rc-server-read-timeout=0",
            "--rc-server-write-timeout=0",
            "--rc-addr",
        ]);
        let files = Self { client: server.sockets().map_err(RemoteFault::Refused)?.files, server, url: url.clone() };
        match files.ask_list(b"") {
            Ok(_) | Err(RemoteFault::Gone) => Ok(files),
            Err(RemoteFault::Other(why)) if why.english().contains("didn't find section") => {
                Err(RemoteFault::Refused(UNKNOWN_REMOTE.into()))
            }
            Err(e) => Err(RemoteFault::Refused(Text::of(&e))),
        }
    }

    /// The path below the drive's top. rclone's names are UTF-8.
    fn path(&self, path: &[u8]) -> String {
        String::from_utf8_lossy(&below(self.url.below_top().as_bytes(), path)).into_owned()
    }

    fn ask(&self, call: &str, request: &Value) -> Result<RcloneAnswer, RemoteFault> {
        let post = self.client.post(format!("http://rclone/{call}")).header("content-type", "application/json");
        let mut response = send(post.body(request.to_string()))?;
        let mut body = Vec::new();
        while let Some(piece) = wait(response.chunk())? {
            body.extend_from_slice(&piece);
            if body.len() > LISTING_LEN_MAX {
                return Err(RemoteFault::too_many());
            }
        }
        match serde_json::from_slice(&body) {
            Ok(answer) if response.status().is_success() => Ok(answer),
            Ok(RcloneAnswer { error, .. }) if error.ends_with("directory not found") => Err(RemoteFault::Gone),
            Ok(RcloneAnswer { error, .. }) => Err(own_words(&error)),
            Err(_) => Err(unknown_form()),
        }
    }

    /// Queries a path below the drive's root. rclone responds in spite of some failures, and only counts them.
    fn ask_about(&self, call: &str, remote: &str) -> Result<RcloneAnswer, RemoteFault> {
        let group = CopyId::random().to_string();
        let request = json!({"fs": self.url.top(), "remote": remote, "opt": {"noMimeType": true}, "_group": group});
        let answer = self.ask(call, &request)?;
        let counted = self.counts(&group)?;
        if counted.errors == 0 { Ok(answer) } else { Err(own_words(&counted.last_error)) }
    }

    fn counts(&self, group: &str) -> Result<RcloneAnswer, RemoteFault> {
        self.ask("core/stats", &json!({"group": group}))
    }

    fn ask_list(&self, path: &[u8]) -> Result<Vec<RemoteItem>, RemoteFault> {
        let folder = self.path(path);
        let all = self.ask_about("operations/list", &folder)?.list.ok_or_else(unknown_form)?;
        if all.len() > NAMES_MAX {
            return Err(RemoteFault::too_many());
        }
        let above =
            if all.iter().any(RcloneEntry::is_folder_shortcut) { self.ids_on_the_way(&folder)? } else { Vec::new() };
        let item = |entry: RcloneEntry| {
            // A shortcut to an ancestor folder would form a cycle.
            if entry.is_folder_shortcut() && above.iter().any(|id| id == entry.target_id()) {
                RemoteItem { kind: ItemKind::Junction, ..entry.into() }
            } else {
                entry.into()
            }
        };
        Ok(all.into_iter().map(item).collect())
    }

    /// The ids of a folder and of those above it, with shortcuts followed.
    fn ids_on_the_way(&self, folder: &str) -> Result<Vec<String>, RemoteFault> {
        let mut ids = Vec::new();
        let mut way = String::new();
        for name in folder.split('/').filter(|name| !name.is_empty()) {
            // With a slash at its end, a file of the same name is not meant.
            way.extend([name, "/"]);
            if let Some(entry) = self.ask_about("operations/stat", &way)?.item {
                ids.push(entry.target_id().to_owned());
            }
        }
        Ok(ids)
    }

    /// The size and time of a long file. For each short one, that would cost a drive too many requests.
    fn version(&self, path: &str, size: u64) -> Result<Option<RemoteItem>, RemoteFault> {
        if size < PIECE_LEN as u64 {
            return Ok(None);
        }
        let answer = self.ask_about("operations/stat", path).map_err(|e| self.unless_away(e))?;
        Ok(answer.item.map(RemoteItem::from))
    }

    /// One failure does not prove that the drive is offline, so its root is probed.
    fn unless_away(&self, fault: RemoteFault) -> RemoteFault {
        self.ask_list(b"").map_or_else(|e| RemoteFault::Silent(Text::of(&e)), |_| fault)
    }

    fn unfetched(&self) -> RemoteFault {
        self.unless_away(RemoteFault::Other(t!("rclone cannot fetch it{}", after_colon(self.server.last_error()))))
    }

    /// Judges a download whose answer has ended. `is_short`: it ended before the length that it promised.
    fn judge_download(&self, path: &str, is_short: bool) -> Result<DownloadLengthCheck, RemoteFault> {
        let deadline = Instant::now() + SILENCE;
        let mut pause = Duration::from_millis(1);
        let mut counted = self.counts(DOWNLOADS)?;
        // The promised bytes can arrive before rclone meets further ones.
        while counted.transferring.iter().flatten().any(|transfer| transfer.name == path) {
            if Instant::now() > deadline {
                return Err(broke_off());
            }
            std::thread::sleep(pause);
            pause = ASK_AGAIN.min(pause * 2);
            counted = self.counts(DOWNLOADS)?;
        }
        if counted.errors == 0 {
            return Ok(if is_short { DownloadLengthCheck::Doubtful } else { DownloadLengthCheck::Same });
        }
        let ended = self.ask("core/transferred", &json!({"group": DOWNLOADS}))?.transferred;
        match ended.iter().flatten().rfind(|transfer| transfer.name == path) {
            Some(transfer) if transfer.error.contains(OVERRUN) => Ok(DownloadLengthCheck::Longer),
            Some(transfer) if !transfer.error.is_empty() => Err(self.unfetched()),
            Some(_) if !is_short => Ok(DownloadLengthCheck::Same),
            _ => Ok(DownloadLengthCheck::Doubtful),
        }
    }

    /// Reads a file from `offset` to its real end. The first download had `seen` there, and both must agree.
    fn read_to_real_end(
        &self,
        path: &str,
        offset: u64,
        seen: &[u8],
        length: DownloadLengthCheck,
        sink: PieceSink<'_>,
    ) -> Result<bool, RemoteFault> {
        let failed =
            |why: Text| self.unless_away(RemoteFault::Other(t!("rclone cannot fetch it{}", after_colon(&why))));
        let mut cat = Cat::start(&self.url, path).map_err(failed)?;
        cat.skip(offset).map_err(failed)?;
        let mut piece = cat.next_piece().map_err(failed)?;
        // rclone prints nothing for a file that is gone, and succeeds.
        if piece.is_empty() && (offset > 0 || !seen.is_empty() || length == DownloadLengthCheck::Longer) {
            return Err(RemoteFault::Changed);
        }
        if offset > 0 && !piece.starts_with(seen) {
            return Err(RemoteFault::Changed);
        }
        while !piece.is_empty() {
            if !sink(piece.into()) {
                return Ok(false);
            }
            piece = cat.next_piece().map_err(failed)?;
        }
        Ok(true)
    }
}

impl RemoteClient for RcloneFiles {
    fn list(&self, path: &[u8]) -> Result<Vec<RemoteItem>, RemoteFault> {
        self.ask_list(path).map_err(|e| if matches!(e, RemoteFault::Other(_)) { self.unless_away(e) } else { e })
    }

    fn read(
        &self,
        path: &[u8],
        _: ItemKind,
        size: u64,
        start: ReadStart<'_>,
        sink: PieceSink<'_>,
    ) -> Result<bool, RemoteFault> {
        let path = &self.path(path);
        let before = self.version(path, size)?;
        let version =
            before.as_ref().map(|it| RemoteVersion { size: it.size, modified: it.modified, changed: it.changed });
        let Some(mut offset) = version.map_or(Some(0), start) else { return Ok(false) };
        if offset > 0 && before.as_ref().is_some_and(|listed| offset >= listed.size) {
            let is_read = self.read_to_real_end(path, offset, &[], DownloadLengthCheck::Longer, sink)?;
            return Ok(is_read && self.version(path, size)? == before);
        }
        let whole = format!("[{}]/{path}", self.url.top());
        let get = self.client.get(format!("http://rclone/{}", percent_encode(whole.as_bytes(), IN_PATH)));
        // rclone may end an open range at the listed size, and never meet further bytes. So this asks for one more.
        let range = format!("bytes={offset}-{}", before.as_ref().map_or(0, |listed| listed.size));
        let mut response = send(if offset > 0 { get.header("range", range) } else { get })?;
        match response.status() {
            StatusCode::PARTIAL_CONTENT if offset > 0 => {}
            StatusCode::OK | StatusCode::RANGE_NOT_SATISFIABLE if offset > 0 => return Ok(false),
            StatusCode::OK => {}
            // rclone says this of each file that it cannot open.
            StatusCode::NOT_FOUND => return Err(RemoteFault::Gone),
            _ => return Err(self.unfetched()),
        }
        // The last piece is deferred until the length is known.
        let mut piece = BytesMut::new();
        let is_short = loop {
            let part = match wait(async { Ok(response.chunk().await) })? {
                Ok(Some(part)) => part,
                Ok(None) => break false,
                Err(_) => break true,
            };
            if piece.len() + part.len() > PIECE_LEN {
                offset += piece.len() as u64;
                if !sink(piece.split().freeze()) {
                    return Ok(false);
                }
            }
            piece.extend_from_slice(&part);
        };
        let is_read = match self.judge_download(path, is_short)? {
            DownloadLengthCheck::Same => sink(piece.freeze()),
            length => self.read_to_real_end(path, offset, &piece, length, sink)?,
        };
        Ok(is_read && self.version(path, size)? == before)
    }

    fn read_head(&self, path: &[u8], size: u64, len: u32) -> Result<RemoteHead, RemoteFault> {
        let path = &self.path(path);
        let whole = format!("[{}]/{path}", self.url.top());
        let get = self.client.get(format!("http://rclone/{}", percent_encode(whole.as_bytes(), IN_PATH)));
        let mut response = send(get.header("range", format!("bytes=0-{}", len - 1)))?;
        match response.status() {
            StatusCode::OK | StatusCode::PARTIAL_CONTENT => {}
            StatusCode::NOT_FOUND => return Err(RemoteFault::Gone),
            _ => return Err(self.unfetched()),
        }
        let mut bytes = Vec::new();
        // For a file of unknown length, the range is ignored.
        while bytes.len() <= len as usize {
            match wait(async { Ok(response.chunk().await) })? {
                Ok(Some(part)) => bytes.extend_from_slice(&part),
                Ok(None) => break,
                Err(_) => return Err(broke_off()),
            }
        }
        bytes.truncate(len as usize);
        Ok(RemoteHead { bytes, modified: self.version(path, size)?.map(|item| item.modified) })
    }

    fn describe(&self) -> String {
        "rclone".into()
    }
}
