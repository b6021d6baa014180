//! Keeps one thread from releasing the POSIX locks of another.
//!
//! Closing any descriptor of a file releases all locks that the process holds on it. A daemon may copy a database under
//! SQLite's locks for a moment while it reads the same folder for a backup. So a thread takes a [`FileClaim`] before it
//! locks a file. An [`OpenedFile`] file that is dropped meanwhile is closed only when the claim ends, and no claim
//! begins while the file is being closed.

use std::fs::File;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

/// Device and inode.
type Key = (u64, u64);

struct Files {
    /// The claimed files, each with the handles that wait to be closed.
    claimed: Vec<(Key, Vec<Arc<File>>)>,
    /// The files that are being closed. Closing may hang on a share, so it is done without the mutex.
    closing: Vec<Key>,
}

static FILES: Mutex<Files> = Mutex::new(Files { claimed: Vec::new(), closing: Vec::new() });

fn files() -> MutexGuard<'static, Files> {
    FILES.lock()
}

/// Blocks claims on a file while it is being closed.
struct Closing(Key);

impl Closing {
    fn begin(files: &mut Files, key: Key) -> Self {
        files.closing.push(key);
        Self(key)
    }
}

impl Drop for Closing {
    fn drop(&mut self) {
        let closing = &mut files().closing;
        if let Some(at) = closing.iter().position(|key| *key == self.0) {
            closing.swap_remove(at);
        }
    }
}

pub struct OpenedFile {
    key: Key,
    file: Arc<File>,
    /// It is dropped after the file.
    closing: Option<Closing>,
}

impl OpenedFile {
    pub(crate) fn new(file: File, key: Key) -> Self {
        Self { key, file: Arc::new(file), closing: None }
    }
}

impl std::ops::Deref for OpenedFile {
    type Target = File;

    fn deref(&self) -> &File {
        &self.file
    }
}

impl std::os::fd::AsFd for OpenedFile {
    fn as_fd(&self) -> std::os::fd::BorrowedFd<'_> {
        self.file.as_fd()
    }
}

impl Drop for OpenedFile {
    fn drop(&mut self) {
        let mut files = files();
        if let Some((_, waiting)) = files.claimed.iter_mut().find(|(key, _)| *key == self.key) {
            waiting.push(self.file.clone());
        }
        self.closing = Some(Closing::begin(&mut files, self.key));
    }
}

/// The right of one thread to lock a file.
pub struct FileClaim(Key);

impl FileClaim {
    /// `None` while another thread claims or closes the file.
    pub fn try_take(key: Key) -> Option<Self> {
        let mut files = files();
        let is_free = !files.closing.contains(&key) && files.claimed.iter().all(|(other, _)| *other != key);
        if !is_free {
            return None;
        }
        files.claimed.push((key, Vec::new()));
        Some(Self(key))
    }
}

impl Drop for FileClaim {
    fn drop(&mut self) {
        // Locals are dropped in reverse: the waiting handles are closed first, without the mutex.
        let _closing = Closing::begin(&mut files(), self.0);
        let _waiting = files().claimed.extract_if(.., |(key, _)| *key == self.0).next();
    }
}
