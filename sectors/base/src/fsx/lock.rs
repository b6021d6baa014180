//! Locks on files (`flock`). One ends with its process, so a dead process holds nothing.

use std::fs::{File, TryLockError};
use std::io;
use std::ops::Deref;

/// A file that is locked until this is dropped.
#[derive(Debug)]
pub struct LockedFile(File);

impl LockedFile {
    /// Locks a file for this handle alone. `None`: another one has it.
    pub fn take(file: File) -> io::Result<Option<Self>> {
        Self::tried(file.try_lock(), file)
    }

    /// Like [`Self::take`], but other handles may share the lock.
    pub fn share(file: File) -> io::Result<Option<Self>> {
        Self::tried(file.try_lock_shared(), file)
    }

    /// Like [`Self::take`], but waits for the other handle.
    pub fn wait(file: File) -> io::Result<Self> {
        file.lock()?;
        Ok(Self(file))
    }

    fn tried(result: Result<(), TryLockError>, file: File) -> io::Result<Option<Self>> {
        match result {
            Ok(()) => Ok(Some(Self(file))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(e)) => Err(e),
        }
    }
}

impl Deref for LockedFile {
    type Target = File;

    fn deref(&self) -> &File {
        &self.0
    }
}

impl Drop for LockedFile {
    fn drop(&mut self) {
        // A child that is just being started shares the file, and would keep its lock briefly. If this fails, the lock
        // ends with the file.
        let _ = self.0.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_keeps_others_out_and_ends_though_a_child_still_has_the_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let open = || File::open(file.path()).unwrap();
        let alone = LockedFile::take(open()).unwrap().unwrap();
        assert!(LockedFile::take(open()).unwrap().is_none() && LockedFile::share(open()).unwrap().is_none());
        let _inherited = alone.try_clone().unwrap();
        drop(alone);
        let shared = [(); 2].map(|()| LockedFile::share(open()).unwrap().unwrap());
        assert!(LockedFile::take(open()).unwrap().is_none());
        let _inherited = shared[0].try_clone().unwrap();
        drop(shared);
        assert!(LockedFile::take(open()).unwrap().is_some());
    }
}
