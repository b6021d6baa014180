//! Continuous databases. A *history* is a base and the server's unbroken log after it.
//!
//! A [`receiver`] brings the log into a [`log_buffer`] in the state directory. Backups and the follower both store it
//! from there, in the same [`layout`].

pub(super) mod backup;
pub mod layout;
pub mod log_buffer;
pub mod mark;
pub mod receiver;
pub(super) mod replay;
pub mod slots;

use std::io::{BufRead, BufReader, Read};
use std::ops::Range;
use std::path::Path;

use zoneward_base::message::Text;
use zoneward_model::records::Source;
use zoneward_zone::errors::WorkloadError;

use self::mark::LogPosition;
use self::replay::{Replay, ReplayReport};
use super::server::DatabaseServer;
use super::site::{TestInstanceDir, ToolCall, ToolSite};
use super::{DatabaseAbout, Result, address_of, engine_of};
use crate::kinds::database::log_archive::log_buffer::LogBuffer;
use crate::kinds::shared::server_address::ServerAddress;
use crate::kinds::shared::tool::{ANSWER_LEN_MAX, Tool, WaitLimits, unexpected};
use crate::kinds::shared::workload::ContentStream;

/// The receiver's folder, as the receiver names it. It may run as an account that cannot enter the state directory.
pub(super) const INBOX: &str = "/proc/self/fd/0/";
/// The fact that names the user of a test instance, if the base brings its own users.
pub(super) const ADMIN: &str = "admin";

/// The warning about a server whose log has statements. It refuses a new source, and is a problem of an older one.
pub const NEEDS_ROWS: &str = "the server logs statements, which may replay to other rows. Put binlog_format=ROW under [mysqld], and restart the server";

/// A server's report on its log.
pub(super) struct LogStatus {
    /// Differs if the log cannot continue an earlier one.
    pub identity: String,
    pub end: LogPosition,
    pub clock_ms: u64,
    /// Commits within this many last milliseconds may still be beyond the end.
    pub lag_ms: u64,
}

/// The part of an engine that knows its log.
pub(super) trait EngineLog: Sync {
    /// The name of a base's data, and the text of `RESTORE.txt`.
    fn base_file(&self) -> &'static str;
    fn guide(&self) -> &'static str;

    /// Adds the facts that a replay needs. Fails if a tool or a right is missing.
    fn complete(&self, server: &DatabaseServer, about: &mut DatabaseAbout) -> Result<()>;

    fn settings(&self, server: &DatabaseServer) -> Result<String>;

    fn session(&self, server: &DatabaseServer) -> Result<LogSession>;

    /// Fails if the server's settings do not allow a history. A slot that has lost its limit is dropped.
    fn status(&self, session: &mut LogSession, slot: &str) -> Result<LogStatus>;

    fn has_file(&self, session: &mut LogSession, file: &str) -> Result<bool>;

    /// Has the server keep its log from this file on, if it can.
    fn hold(&self, _: &mut LogSession, _slot: &str, _file: &str) -> Result<()> {
        Ok(())
    }

    fn release(&self, _: &DatabaseServer, _slot: &str) -> Result<()> {
        Ok(())
    }

    /// The program that writes the log into [`INBOX`], from the start of a file on.
    fn receiver(
        &self,
        server: &DatabaseServer,
        session: &mut LogSession,
        order: &ReceiverOrder<'_>,
    ) -> Result<ToolCall>;

    /// A position up to which the receiver of this name has surely written. The caller waits for `wanted`.
    fn received(
        &self,
        session: &mut LogSession,
        name: &str,
        inbox: &Path,
        wanted: &LogPosition,
    ) -> Result<Option<LogPosition>>;

    /// The file after one that ends here.
    fn next_file(&self, end: &LogPosition) -> Option<String>;

    /// Begins a new file, if the present one may hold much that a new base does not need.
    fn rotate(&self, _: &DatabaseServer) -> Result<()> {
        Ok(())
    }

    fn base(&self, server: &DatabaseServer, about: &DatabaseAbout, warn: &dyn Fn(Text)) -> Result<ContentStream>;

    /// Fails if the log that was written during a base cannot be replayed on it.
    fn check_base(&self, _: &DatabaseAbout, _: &LogBuffer, _during: Range<&LogPosition>) -> Result<()> {
        Ok(())
    }

    /// Whether a stretch of the log may replay to other rows than the server had. Then only a new base has them.
    fn may_replay_otherwise(&self, _: &LogBuffer, _stretch: Range<&LogPosition>) -> Result<bool> {
        Ok(false)
    }

    /// Like [`Engine::set_up`](super::DatabaseEngine::set_up). Either this or `replay_into` replays the log.
    fn set_up(&self, site: &ToolSite, folder: &TestInstanceDir, replay: &Replay<'_>) -> Result<ToolCall>;

    /// Finishes a replay in the instance, which is running by now.
    fn replay_into(&self, copy: &DatabaseServer, folder: &TestInstanceDir, replay: &Replay<'_>)
    -> Result<ReplayReport>;
}

pub(super) struct ReceiverOrder<'a> {
    /// The name of this one process, and the name that all receivers of its source share.
    pub name: &'a str,
    pub slot: &'a str,
    pub inbox: &'a Path,
    pub file: &'a str,
}

/// A client that stays connected, so that a poll costs no process and no login.
pub(super) struct LogSession {
    name: &'static str,
    client: BufReader<Tool>,
}

impl LogSession {
    pub fn new(name: &'static str, client: ToolCall, server: &DatabaseServer) -> Result<Self> {
        Ok(Self { name, client: BufReader::new(client.start(&server.site.timeouts)?) })
    }

    /// The rows that some statements give.
    pub fn ask(&mut self, statements: &str) -> Result<Vec<String>> {
        self.send(statements)?;
        let mut rows = Vec::new();
        let mut left = ANSWER_LEN_MAX;
        while let Some(row) = self.row(left)? {
            left -= row.len() as u64 + 1;
            rows.push(row);
        }
        Ok(rows)
    }

    /// Sends statements whose rows are then fetched one by one.
    pub fn send(&mut self, statements: &str) -> Result<()> {
        let sent = self.client.get_mut().send([statements, r"; select '.';", "\n"].concat());
        // A client that has exited reports why when it is read.
        Ok(sent.or_else(|e| std::io::copy(&mut self.client, &mut std::io::sink()).and(Err(e)))?)
    }

    /// `None` after the last row.
    pub fn row(&mut self, len_max: u64) -> Result<Option<String>> {
        let mut row = String::new();
        (&mut self.client).take(len_max).read_line(&mut row)?;
        row.pop().filter(|end| *end == '\n').ok_or_else(|| unexpected(self.name))?;
        Ok(Some(row).filter(|row| row != "."))
    }

    /// The JSON value in the last row.
    pub fn value<T: serde::de::DeserializeOwned>(&mut self, statements: &str) -> Result<T> {
        self.ask(statements)?.last().and_then(|row| serde_json::from_str(row).ok()).ok_or_else(|| unexpected(self.name))
    }
}

fn log_of(source: &Source) -> Result<&'static dyn EngineLog> {
    engine_of(source)?.log().ok_or_else(no_log)
}

pub(super) fn no_log() -> WorkloadError {
    unfit(&t!("continuous log backup supports only PostgreSQL and MariaDB. Use --continuous=no"))
}

pub(super) fn unfit(why: &Text) -> WorkloadError {
    WorkloadError::Failed(why.into())
}

/// Refuses the settings of a source that no history can keep.
fn check(source: &Source) -> Result<()> {
    if !source.excludes.is_empty() {
        return Err(unfit(&t!(
            "a server has one log for all its databases, so --continuous cannot be combined with --exclude"
        )));
    }
    match address_of(source)? {
        ServerAddress::Container(_) => {
            Err(unfit(&t!("the log receiver cannot run in a container. Publish the server's port, and use --from \
             USER@127.0.0.1:PORT --password-file FILE")))
        }
        _ => Ok(()),
    }
}

/// Describes a server, and fails if it cannot have a history.
pub(super) fn describe(source: &Source, slot: &str, timeouts: &WaitLimits) -> Result<(DatabaseServer, DatabaseAbout)> {
    check(source)?;
    let log = log_of(source)?;
    let (server, mut about) = super::describe(source, timeouts)?;
    log.status(&mut log.session(&server)?, slot)?;
    log.complete(&server, &mut about)?;
    Ok((server, about))
}
