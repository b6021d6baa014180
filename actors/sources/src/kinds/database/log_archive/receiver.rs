//! Brings a server's log into the buffer. Of all log receivers on a source, in any process, one runs the server's
//! program; the others wait for its bytes, and take over when it ends.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::fs::{OpenOptionsExt, lchown};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::OFlags;
use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_sectors::fsx;
use zoneward_sectors::ids::LayerId;
use zoneward_zone::errors::WorkloadError;
use zoneward_zone::util::clock::now_ms;
use zoneward_zone::util::log::dropped;

use super::log_buffer::{LogBuffer, files_in, folder_of, remove};
use super::mark::{FileName, LogMark, LogPosition};
use super::slots::{RECEIVED, ReplicationSlot, try_lock};
use super::{DatabaseServer, EngineLog, LogSession, ReceiverOrder, Result, check, engine_of, log_of};
use crate::ReadingDevice;
use crate::kinds::database::back_off;
use crate::kinds::shared::tool::{Tool, WaitLimits};

/// Bytes of one source's log in the state directory. It also takes no more than it leaves free.
const KEPT_LEN_MAX: u64 = 16 << 30;
/// A receiver that exits this often at the same position has hit a part that the server cannot send.
const TRIES: u32 = 3;
const BETWEEN_TRIES: Duration = Duration::from_millis(100);

const OTHER: &str = "the server's identity or timeline has changed";
const REWRITTEN: &str = "the server's log no longer matches the log that was read earlier";
const DELETED: &str = "the server deleted part of its log before it was read";
const UNSENT: &str = "the server cannot send part of its log";
pub const FULL: &str = "the state directory has no space for more of its log";

#[derive(Clone)]
pub struct ReceiverAccess {
    pub(super) log: &'static dyn EngineLog,
    pub(super) server: DatabaseServer,
    pub(super) slot: ReplicationSlot,
    top: PathBuf,
}

impl ReceiverAccess {
    pub fn of(here: ReadingDevice<'_>, source: &Source, timeouts: &WaitLimits) -> Result<Self> {
        check(source)?;
        let server = DatabaseServer::of(source, engine_of(source)?.defaults(), timeouts)?;
        Ok(Self {
            log: log_of(source)?,
            server,
            slot: ReplicationSlot::of(here, source),
            top: folder_of(here.home, source),
        })
    }

    fn buffer(&self) -> Option<LogBuffer> {
        LogBuffer::find(&self.top)
    }

    pub fn open(&self) -> Result<LogReceiver> {
        Ok(LogReceiver {
            session: self.log.session(&self.server)?,
            access: self.clone(),
            receiver: None,
            ended: None,
            lock: None,
        })
    }
}

struct Process {
    name: String,
    tool: Tool,
    /// Whether it has sent the buffer's last file again, with the same bytes.
    has_joined: bool,
}

/// What to do when the buffer is full.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum IfFull {
    Stop,
    BeginAnew,
}

pub struct LogReceiver {
    access: ReceiverAccess,
    session: LogSession,
    receiver: Option<Process>,
    /// Where receivers have ended, and how often.
    ended: Option<(LogPosition, u32)>,
    lock: Option<File>,
}

impl LogReceiver {
    /// The end of the server's log, and the server's identity.
    pub(super) fn mark(&mut self) -> Result<(LogMark, String)> {
        let asked_ms = now_ms();
        let status = self.access.log.status(&mut self.session, &self.access.slot.name)?;
        let seen_ms = now_ms().max(asked_ms) + 1;
        // Only a difference that the query's own duration cannot explain counts.
        let ahead_ms = status.clock_ms as i64 - status.clock_ms.clamp(asked_ms, seen_ms) as i64;
        Ok((
            LogMark { end: status.end, seen_ms, sure_ms: asked_ms.saturating_sub(status.lag_ms), ahead_ms },
            status.identity,
        ))
    }

    /// Waits until a buffer has the server's log up to now, and at least all commits up to `sure_ms`. It is a new
    /// buffer if the log has broken. `None` if it is full.
    pub fn catch_up(&mut self, sure_ms: u64, mut if_full: IfFull) -> Result<Option<(LogBuffer, LogMark)>> {
        let timeouts = self.access.server.site.timeouts.clone();
        let begun = Instant::now();
        let mut since = begun;
        let mut progress = None;
        let wait = |since| timeouts.check("the log receiver", since).map(|()| back_off(begun));
        loop {
            let known = self.access.buffer().and_then(|buffer| Some((buffer.end()?, buffer)));
            let (mark, identity) = self.mark()?;
            let why = match known {
                None => None,
                Some((_, buffer)) if buffer.label.identity != identity => Some(OTHER),
                Some((end, _)) if end > mark.end => Some(REWRITTEN),
                Some((_, buffer)) => loop {
                    let is_ours = self.take_lock()?;
                    let Some(end) = buffer.end() else { break None };
                    let len = self.len_with(&buffer);
                    if is_ours && len > self.free().min(KEPT_LEN_MAX) {
                        self.receiver = None;
                        match std::mem::replace(&mut if_full, IfFull::Stop) {
                            IfFull::Stop => return Ok(None),
                            IfFull::BeginAnew => break Some(FULL),
                        }
                    }
                    if is_ours && let Some(why) = self.pull(&buffer, end, &mark.end)? {
                        break Some(why);
                    }
                    let end = buffer.end();
                    let has_joined = self.receiver.as_ref().is_some_and(|r| r.has_joined);
                    if let Some(end) = end.as_ref().filter(|end| **end >= mark.end && (has_joined || !is_ours)) {
                        if is_ours {
                            self.access.log.hold(&mut self.session, &self.access.slot.name, end.file.as_str())?;
                        }
                        if mark.sure_ms >= sure_ms {
                            return Ok(Some((buffer, mark)));
                        }
                        break None;
                    }
                    if progress.replace((end.clone(), len)) != Some((end, len)) {
                        since = Instant::now();
                    }
                    wait(since)?;
                },
            };
            // A finding counts only if it was made under the lock.
            if self.lock.is_some() && (why.is_some() || self.access.buffer().and_then(|buffer| buffer.end()).is_none())
            {
                self.receiver = None;
                remove(&self.inbox())?;
                LogBuffer::begin(&self.access.top, &identity, &mark.end.file, why.map(Text::from))?;
            }
            self.take_lock()?;
            wait(since)?;
        }
    }

    fn take_lock(&mut self) -> Result<bool> {
        if self.lock.is_none()
            && let Some(lock) = try_lock(&self.access.top)?
        {
            self.access.slot.write_down(&self.access.top)?;
            self.lock = Some(lock);
        }
        Ok(self.lock.is_some())
    }

    fn inbox(&self) -> PathBuf {
        self.access.top.join(RECEIVED)
    }

    fn len_with(&self, buffer: &LogBuffer) -> u64 {
        buffer.files().values().chain(files_in(&self.inbox()).unwrap_or_default().values()).sum()
    }

    fn free(&self) -> u64 {
        rustix::fs::statvfs(&self.access.top).map_or(u64::MAX, |fs| fs.f_bavail.saturating_mul(fs.f_frsize))
    }

    /// `None` if the server no longer has the file.
    fn start(&mut self, file: &str) -> Result<Option<Process>> {
        let inbox = &self.inbox();
        let ReceiverAccess { log, server, slot, .. } = &self.access;
        log.hold(&mut self.session, &slot.name, file)?;
        if !log.has_file(&mut self.session, file)? {
            return Ok(None);
        }
        remove(inbox)?;
        fsx::create_dir_all(inbox, 0o700).map_err(WorkloadError::at(inbox))?;
        let name = format!("zoneward_{:.12}", LayerId::random().to_string());
        let call =
            log.receiver(server, &mut self.session, &ReceiverOrder { name: &name, slot: &slot.name, inbox, file })?;
        if let Some(account) = server.site.account {
            for path in files_in(inbox)?.keys().map(|file| inbox.join(file.as_str())).chain([inbox.clone()]) {
                lchown(&path, Some(account.uid), Some(account.gid)).map_err(WorkloadError::at(&path))?;
            }
        }
        let tool = call.start_on(File::open(inbox)?.into(), &server.site.timeouts)?;
        Ok(Some(Process { name, tool, has_joined: false }))
    }

    /// Moves the received bytes to a buffer that has this end. Returns why the log is broken, if it is.
    fn pull(&mut self, buffer: &LogBuffer, mut end: LogPosition, wanted: &LogPosition) -> Result<Option<&'static str>> {
        if self.receiver.is_none() {
            self.receiver = self.start(end.file.as_str())?;
        }
        let log = self.access.log;
        let inbox = self.inbox();
        let Some(receiver) = &mut self.receiver else { return Ok(Some(DELETED)) };
        let runs = receiver.tool.runs();
        // The lock's last holder may have pulled beyond `wanted`, and a receiver joins only at the buffer's end.
        let received = log.received(&mut self.session, &receiver.name, &inbox, wanted.max(&end))?;
        while let Some(received) = received.as_ref().filter(|to| **to > end || (**to == end && !receiver.has_joined)) {
            let Some((path, mut file)) = open_received(&inbox, &end.file)? else { return Ok(Some(DELETED)) };
            let is_whole = end.file < received.file;
            let len = if is_whole { file.metadata()?.len() } else { received.offset };
            if len < end.offset
                || (!receiver.has_joined && digest(&file, &end)? != digest(&File::open(buffer.path(&end.file))?, &end)?)
            {
                return Ok(Some(REWRITTEN));
            }
            receiver.has_joined = true;
            file.seek(SeekFrom::Start(end.offset))?;
            buffer.append(&end, file.take(len - end.offset))?;
            end.offset = len;
            if is_whole {
                let Some(next) = log.next_file(&end).and_then(|name| FileName::new(&name)) else {
                    return Ok(Some(UNSENT));
                };
                fs::remove_file(&path).map_err(WorkloadError::at(&path))?;
                end = next.at(0);
            }
        }
        if matches!(runs, Ok(true)) {
            return Ok(None);
        }
        let has_joined = self.receiver.take().is_some_and(|receiver| receiver.has_joined);
        let tries = 1 + self.ended.take().filter(|(at, _)| *at == end).map_or(0, |(_, tries)| tries);
        self.ended = Some((end.clone(), tries));
        match runs {
            Err(WorkloadError::Stopped) => Err(WorkloadError::Stopped),
            _ if tries < TRIES => {
                std::thread::sleep(BETWEEN_TRIES);
                Ok(None)
            }
            Err(e) if !has_joined => Err(e),
            // A proxy may drop an idle connection repeatedly. That loses nothing.
            _ => Ok((has_joined && self.mark()?.0.end.file > end.file).then_some(UNSENT)),
        }
    }
}

impl Drop for LogReceiver {
    fn drop(&mut self) {
        self.receiver = None;
        if let Some(lock) = &self.lock {
            dropped("delete a stored log", remove(&self.inbox()));
            // A child that is being started shares the lock, so closing would not release it.
            dropped("release a lock", lock.unlock());
        }
    }
}

/// A file may lose its suffix at any time. The folder may belong to the server's account, so no link is followed.
pub(in crate::kinds::database) fn open_received(inbox: &Path, file: &FileName) -> Result<Option<(PathBuf, File)>> {
    for path in [".partial", ""].map(|suffix| inbox.join([file.as_str(), suffix].concat())) {
        match File::options().read(true).custom_flags((OFlags::NOFOLLOW | OFlags::NONBLOCK).bits() as i32).open(&path) {
            Ok(file) => return Ok(Some((path, file))),
            Err(e) if e.kind() == ErrorKind::NotFound => {}
            Err(e) => return Err(WorkloadError::at(&path)(e)),
        }
    }
    Ok(None)
}

fn digest(file: &File, end: &LogPosition) -> io::Result<blake3::Hash> {
    Ok(blake3::Hasher::new().update_reader(file.take(end.offset))?.finalize())
}
