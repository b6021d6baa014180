//! The connection to a server: one main session, started on demand and again after it breaks.
//!
//! SSH lets a session have 2 MiB in flight, which is 26 MB/s at 80 ms. So a large transfer gets extra sessions. Nothing
//! depends on them: a server may refuse them, and the main session retries what fails in one.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use zoneward_base::message::Text;

use super::login::SftpLogin;
use super::packet::{DENIED, NO_SPACE, NO_SUCH_FILE, SftpError};
use super::session::SftpSession;
use crate::credentials::Credentials;
use crate::errors::{Op, TargetError};
use crate::limits::{SSH_SESSIONS_MAX, SSH_WINDOW};
use crate::transfer::error_text::{after_colon, reports_no_space};
use crate::transfer::net::{Backoff, RetryPolicy};
use crate::transfer::rate_limit::{Flow, FlowStopped};
use crate::url::SftpUrl;

/// Bytes that the main session moves alone: a small transfer ends before another login would.
const ALONE_LEN: u64 = 8 << 20;
/// Bytes for which extra sessions start before the transfer: the main session needs longer for them than a login takes.
const LARGE_LEN: u64 = 16 * SSH_WINDOW;
/// Time between two attempts to start extra sessions. Firewalls count logins.
const EXTRA_PAUSE: Duration = Duration::from_secs(90);
/// An extra session that was idle for so long ends with the next call. Servers limit a user's sessions.
const EXTRA_IDLE: Duration = Duration::from_secs(60);

pub(super) struct SshConnection {
    login: Arc<SftpLogin>,
    main: Mutex<Option<Arc<SftpSession>>>,
    /// When the server last could not be reached, and why.
    failed_login: Mutex<Option<(Instant, Text)>>,
    extra: Arc<Mutex<Extra>>,
    pub pauses: Backoff,
}

#[derive(Default)]
struct Extra {
    sessions: Vec<Arc<SftpSession>>,
    started: Option<Instant>,
}

impl SshConnection {
    pub fn new(url: &SftpUrl, credentials: Option<&Credentials>) -> Result<Self, TargetError> {
        let login = Arc::new(SftpLogin::new(url, credentials)?);
        let (main, failed_login, extra, pauses) = Default::default();
        Ok(Self { login, main, failed_login, extra, pauses })
    }

    pub fn url(&self) -> &str {
        self.login.url()
    }

    /// Runs an operation in the main session. If the connection breaks, it is retried in a new one, so it must be
    /// idempotent.
    pub fn with<T>(
        &self,
        op: Op,
        what: &str,
        mut work: impl FnMut(&Arc<SftpSession>) -> Result<T, SftpError>,
    ) -> Result<T, TargetError> {
        self.extra.lock().sessions.retain(|s| !s.is_broken() && !s.is_idle_for(EXTRA_IDLE));
        let mut trial = self.pauses.begin(RetryPolicy::of(op));
        // A session may have died while it was idle. Then a new one is tried at once.
        let mut at_once = self.main.lock().as_ref().is_some_and(|s| !s.is_broken());
        loop {
            if Flow::current().must_stop() {
                return Err(FlowStopped.named(op, what));
            }
            let done = self.main().and_then(|session| {
                work(&session).map_err(|e| {
                    if let SftpError::Line(_) | SftpError::Nonsense(_) | SftpError::TooMany = e {
                        session.end(e.clone());
                    }
                    to_target(e, op, what)
                })
            });
            match done {
                Err(TargetError::Unreachable { .. }) if std::mem::take(&mut at_once) => {}
                Err(e @ TargetError::Unreachable { .. }) if trial.timeouts == RetryPolicy::Long => {
                    self.pauses.block(trial.again(None).ok_or(e)?);
                }
                done => return done.inspect(|_| self.pauses.answered()),
            }
        }
    }

    fn main(&self) -> Result<Arc<SftpSession>, TargetError> {
        let asked = Instant::now();
        let mut main = self.main.lock();
        if let Some(session) = main.as_ref().filter(|s| !s.is_broken()) {
            return Ok(session.clone());
        }
        // Threads that waited for the same login share its failure: each further one could cost a timeout.
        let mut failed = self.failed_login.lock();
        if let Some((_, reason)) = failed.clone().filter(|(at, _)| *at > asked) {
            return Err(TargetError::Unreachable { op: Op::OpenTarget, what: self.url().to_owned(), reason });
        }
        let session = self.login.connect().inspect_err(|e| {
            if let TargetError::Unreachable { reason, .. } = e {
                *failed = Some((Instant::now(), reason.clone()));
            }
        })?;
        Ok(main.insert(Arc::new(session)).clone())
    }

    /// The extra session with the fewest bytes in flight, if it has fewer than the main one. Starts extra sessions when
    /// all windows are full.
    pub fn less_busy_than(&self, main: &SftpSession) -> Option<Arc<SftpSession>> {
        let mut extra = self.extra.lock();
        let lighter = extra.sessions.iter().filter(|s| !s.is_broken() && s.load() < main.load());
        let best = lighter.min_by_key(|s| s.load()).cloned();
        let full = best.as_deref().unwrap_or(main).load() >= SSH_WINDOW && main.total() >= ALONE_LEN;
        if full {
            self.widen(&mut extra);
        }
        best
    }

    /// Starts extra sessions at once if this many bytes justify them.
    pub fn prepare_for(&self, bytes: u64) {
        if bytes >= LARGE_LEN && self.main.lock().as_ref().is_some_and(|s| s.can_sync()) {
            self.widen(&mut self.extra.lock());
        }
    }

    fn widen(&self, extra: &mut Extra) {
        if extra.started.is_none_or(|at| at.elapsed() >= EXTRA_PAUSE) {
            extra.started = Some(Instant::now());
            for _ in 1 + extra.sessions.len()..SSH_SESSIONS_MAX {
                self.start_extra();
            }
        }
    }

    fn start_extra(&self) {
        let login = self.login.clone();
        let extra = self.extra.clone();
        let connect = move || match login.connect() {
            Ok(session) => extra.lock().sessions.push(Arc::new(session)),
            Err(error) => tracing::info!(%error, "the server takes no further SSH session"),
        };
        if let Err(error) = std::thread::Builder::new().name("sftp-login".into()).spawn(connect) {
            tracing::warn!(%error, "no thread for a further SSH session");
        }
    }

    pub fn extra_sessions(&self) -> Vec<Arc<SftpSession>> {
        self.extra.lock().sessions.clone()
    }

    #[cfg(test)]
    pub fn has_widened(&self) -> bool {
        self.extra.lock().started.is_some()
    }

    /// Breaks the main session, like a network fault.
    #[cfg(test)]
    pub fn break_now(&self) {
        if let Some(session) = &*self.main.lock() {
            session.end(SftpError::Line(std::io::ErrorKind::ConnectionReset));
        }
    }
}

/// Ends an extra session in which something failed.
pub(super) fn give_up(extra: &SftpSession, error: SftpError) {
    tracing::debug!(?error, "an extra SSH session failed; the main one takes over");
    extra.end(error);
}

fn to_target(e: SftpError, op: Op, what: &str) -> TargetError {
    let what = what.to_owned();
    match e {
        SftpError::Status(NO_SUCH_FILE, _) => TargetError::NotFound { op, what },
        SftpError::Status(n, said) => {
            let own =
                if n == DENIED { t!("the server refused the request") } else { t!("the server returned error {n}") };
            let source = std::io::Error::other(own + &after_colon(&said));
            match n {
                _ if NO_SPACE.contains(&n) || reports_no_space(&said) => TargetError::Full { op, what, source },
                DENIED => TargetError::Denied { op, what, source },
                _ => TargetError::Io { op, what, source },
            }
        }
        SftpError::Line(e) => TargetError::Unreachable { op, what, reason: Text::of(e) },
        SftpError::Nonsense(reason) => TargetError::Protocol { op, what, reason: reason.into() },
        SftpError::End(have) => TargetError::Truncated { op, what, offset: have, wanted: 1, have },
        SftpError::NoDirectory(path) => {
            let reason = "something that is not a directory";
            TargetError::Foreign { op, what: format!("{what} in {path}"), reason }
        }
        SftpError::NoFile => TargetError::Foreign { op, what, reason: "something that is not a file" },
        SftpError::TooMany => {
            let limit = crate::limits::NAMES_MAX as u64;
            TargetError::TooLarge { op, what, len: limit + 1, limit }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_brings_the_servers_words_and_they_can_mean_that_it_is_full() {
        let of = |n, said: &str| to_target(SftpError::Status(n, said.into()), Op::Write, "x");
        assert!(
            of(DENIED, "account suspended").to_string().contains("(the server refused the request: account suspended)")
        );
        assert!(matches!(of(4, "Failure"), TargetError::Io { .. }));
        assert!([of(4, "Disk quota exceeded"), of(14, "")].iter().all(|e| matches!(e, TargetError::Full { .. })));
    }
}
