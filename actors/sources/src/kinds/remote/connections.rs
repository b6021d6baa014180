//! The threads that query one server in parallel, and what they have seen of it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use parking_lot::Mutex;
use zoneward_sectors::limits::SMALL_FILE_MAX;
use zoneward_sectors::ransomware::content_profile::HEAD_LEN;
use zoneward_sectors::tree::entry::Meta;
use zoneward_targets::Credentials;
use zoneward_targets::remote::{
    ItemKind, PIECE_LEN, ReadBookmark, Remote, RemoteAddress, RemoteFault, RemoteItem, RemoteVersion,
};
use zoneward_zone::errors::WorkloadError;

use crate::kinds::shared::tool::LOOK;

/// Requests in flight. A drive counts them, and throttles.
const THREADS: usize = 32;
const THREADS_FOR_A_DRIVE: usize = 8;
/// This many large files saturate the connection. They have their own threads, because the allocator keeps what each
/// thread has freed.
const LONG_THREADS: usize = 2;
/// Requests that wait for a thread.
const QUEUE_MAX: usize = 1024;
/// The bytes that are fetched ahead of the packer.
pub(super) const AHEAD_LEN: u64 = 32 << 20;
/// This many keep the connection to a computer busy. More would only be lost when it falls asleep.
const BUSY_LEN: u64 = 6 << 20;

type Job = Box<dyn FnOnce(&Remote) + Send>;
pub(super) type RemoteAnswer<T> = Receiver<Result<T, RemoteFault>>;

pub(super) enum RemotePiece {
    /// With the version of the file, if reading can resume after an interruption.
    Bytes(Vec<u8>, Option<RemoteVersion>),
    End {
        is_steady: bool,
    },
}

#[derive(Clone, Debug, Default)]
pub(super) struct Observed {
    /// Set once the computer has stopped answering.
    pub silence: Option<RemoteFault>,
    /// Why the top folder cannot be listed.
    pub top: Option<RemoteFault>,
    /// The first SQLite database that is in use.
    pub database: Option<Vec<u8>>,
    /// A round lacked a folder of the saved listing, and so its files.
    pub is_listing_lost: bool,
}

/// Its threads end with its last clone.
#[derive(Clone)]
pub(super) struct RemoteConnections {
    jobs: Sender<Job>,
    long_jobs: Sender<Job>,
    /// No further file is begun while so many bytes are under way.
    pub busy_len: u64,
    pub is_drive: bool,
    stop: Arc<AtomicBool>,
    pub observed: Arc<Mutex<Observed>>,
    /// Buffers for pieces. The allocator would keep freed memory for each thread separately.
    spare: Arc<Mutex<Vec<Vec<u8>>>>,
}

fn threads(remote: &Arc<Remote>, count: usize) -> std::io::Result<Sender<Job>> {
    let (jobs, queue) = bounded::<Job>(QUEUE_MAX);
    for _ in 0..count {
        let remote = remote.clone();
        let queue = queue.clone();
        let work = move || {
            for job in &queue {
                job(&remote);
            }
        };
        std::thread::Builder::new().name("fetch".into()).spawn(work)?;
    }
    Ok(jobs)
}

impl RemoteConnections {
    pub fn new(
        address: RemoteAddress,
        credentials: Credentials,
        stop: &Arc<AtomicBool>,
    ) -> Result<Self, WorkloadError> {
        let is_drive = matches!(address, RemoteAddress::Rclone(_));
        let count = if is_drive { THREADS_FOR_A_DRIVE } else { THREADS };
        let busy_len = if is_drive { AHEAD_LEN } else { BUSY_LEN };
        let remote = Arc::new(Remote::new(address, credentials));
        let jobs = threads(&remote, count)?;
        let long_jobs = threads(&remote, LONG_THREADS)?;
        let stop = stop.clone();
        Ok(Self { jobs, long_jobs, busy_len, is_drive, stop, observed: Arc::default(), spare: Arc::default() })
    }

    pub fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    pub fn seen(&self) -> Observed {
        self.observed.lock().clone()
    }

    /// Has a thread do some work, which answers with about so many bytes.
    pub fn begin<T: Send + 'static>(
        &self,
        size: u64,
        work: impl FnOnce(&Remote, &Sender<Result<T, RemoteFault>>) -> Result<T, RemoteFault> + Send + 'static,
    ) -> RemoteAnswer<T> {
        let (tell, answer) = bounded(2 + (2 * size.min(self.busy_len)).min(AHEAD_LEN) as usize / PIECE_LEN);
        let jobs = if size < self.busy_len / LONG_THREADS as u64 { &self.jobs } else { &self.long_jobs };
        // Nobody may be waiting any more. And without threads, the closed channel reports that.
        let _ = jobs.send(Box::new(move |remote| _ = tell.send(work(remote, &tell))));
        answer
    }

    pub fn describe(&self) -> RemoteAnswer<String> {
        self.begin(0, |remote, _| remote.describe())
    }

    pub fn list(&self, path: Vec<u8>) -> RemoteAnswer<Vec<RemoteItem>> {
        self.begin(0, move |remote, _| remote.list(&path))
    }

    /// Dropping the answer ends the reading.
    pub fn read(&self, path: Vec<u8>, kind: ItemKind, size: u64, bookmark: ReadBookmark) -> RemoteAnswer<RemotePiece> {
        let spare = self.spare.clone();
        self.begin(size, move |remote, tell| {
            let read = remote.read(&path, kind, size, bookmark, &mut |bytes, version| {
                let piece = match size < SMALL_FILE_MAX {
                    true => bytes.into(),
                    false => {
                        let mut space = spare.lock().pop().unwrap_or_default();
                        space.clear();
                        space.extend_from_slice(&bytes);
                        space
                    }
                };
                tell.send(Ok(RemotePiece::Bytes(piece, version))).is_ok()
            });
            read.map(|is_steady| RemotePiece::End { is_steady })
        })
    }

    /// Reads the first bytes of a listed file, which show its format. Fails if the file has changed since the listing.
    pub fn read_head(&self, path: Vec<u8>, listed: Meta) -> RemoteAnswer<Vec<u8>> {
        self.begin(0, move |remote, _| {
            let head = remote.read_head(&path, listed.size, HEAD_LEN as u32)?;
            match head.modified {
                Some(modified) if modified != (listed.mtime.secs, listed.mtime.nanos) => Err(RemoteFault::Changed),
                _ => Ok(head.bytes),
            }
        })
    }

    pub fn give_back(&self, piece: Vec<u8>) {
        let mut spare = self.spare.lock();
        if spare.len() < AHEAD_LEN as usize / PIECE_LEN {
            spare.push(piece);
        }
    }

    /// The next part of an answer.
    pub fn wait<T>(&self, answer: &RemoteAnswer<T>) -> Result<T, RemoteFault> {
        loop {
            match answer.recv_timeout(LOOK) {
                Ok(Err(silent @ RemoteFault::Silent(_))) => {
                    return Err(self.observed.lock().silence.get_or_insert(silent).clone());
                }
                Ok(part) => return part,
                Err(RecvTimeoutError::Timeout) if !self.is_stopped() => {}
                Err(_) => return Err(RemoteFault::Other("interrupted".into())),
            }
        }
    }
}
