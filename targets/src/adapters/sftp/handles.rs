//! One file that is open in several sessions.

use std::sync::{Arc, Weak};

use super::connection::{SshConnection, give_up};
use super::packet::SftpError;
use super::session::SftpSession;
use super::wire::SftpHandle;

/// Dropping this closes the handles, without waiting for the answers.
#[derive(Default)]
pub(super) struct Handles(Vec<(Weak<SftpSession>, SftpHandle)>);

impl Handles {
    pub fn get(&self, session: &Arc<SftpSession>) -> Option<SftpHandle> {
        self.0.iter().find(|(s, _)| s.as_ptr() == Arc::as_ptr(session)).map(|(_, handle)| handle.clone())
    }

    /// The file's handle in a session. It is opened if there is none yet.
    pub fn open(&mut self, session: &Arc<SftpSession>, path: &str, flags: u32) -> Result<SftpHandle, SftpError> {
        if let Some(handle) = self.get(session) {
            return Ok(handle);
        }
        let handle = session.open(path, flags).wait()?;
        self.keep(session, handle.clone());
        Ok(handle)
    }

    fn keep(&mut self, session: &Arc<SftpSession>, handle: SftpHandle) {
        self.0.retain(|(s, _)| s.strong_count() > 0);
        self.0.push((Arc::downgrade(session), handle));
    }

    /// An extra session that is less busy than the main one, and the file's handle in it. The file is opened in all
    /// extra sessions together, because the transfer stands still meanwhile.
    pub fn less_busy(
        &mut self,
        line: &SshConnection,
        main: &SftpSession,
        path: &str,
        flags: u32,
    ) -> Option<(Arc<SftpSession>, SftpHandle)> {
        let extra = line.less_busy_than(main)?;
        if self.get(&extra).is_none() {
            let lacking = line.extra_sessions().into_iter().filter(|s| self.get(s).is_none());
            for (answer, session) in lacking.map(|s| (s.open(path, flags), s)).collect::<Vec<_>>() {
                match answer.wait() {
                    Ok(handle) => self.keep(&session, handle),
                    Err(e) => give_up(&session, e),
                }
            }
        }
        self.get(&extra).map(|handle| (extra, handle))
    }

    /// Hands over the handles of live sessions. The caller closes them.
    pub fn take(&mut self) -> impl Iterator<Item = (Arc<SftpSession>, SftpHandle)> {
        self.0.drain(..).filter_map(|(s, handle)| Some((s.upgrade().filter(|s| !s.is_broken())?, handle)))
    }
}

impl Drop for Handles {
    fn drop(&mut self) {
        for (session, handle) in self.take() {
            drop(session.close(&handle));
        }
    }
}
