//! The log: on standard error, of `up` and `target serve`, and of any command that is asked for one. `docs/dev/log.md`
//! has the levels and the fields.
//!
//! Logging never blocks on standard error: a stalled terminal must not delay a heartbeat. Lines go through a queue; if
//! it is full, they are counted and dropped.

pub mod recent;

use std::borrow::Cow;
use std::fmt::{Debug, Write as _};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::ValueEnum;
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber, warn};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::layer as lines;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use zoneward_ops::text::escape::one_line;
use zoneward_sectors::log_throttle::LogThrottle;
use zoneward_zone::util::clock::now_ms;

use crate::output::tell;

/// Lines that wait for standard error.
const WAITING_MAX: usize = 8_192;
/// How long the end of the process waits for the last lines.
const LAST_LINES: Duration = Duration::from_secs(1);
/// Zone changes that are older than this when the process starts are not logged.
const OLD_MS: u64 = 300_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogLevel {
    Off,
    Error,
    #[value(alias = "warning")]
    Warn,
    Info,
    Debug,
    Trace,
}

impl From<LogLevel> for LevelFilter {
    fn from(level: LogLevel) -> Self {
        match level {
            LogLevel::Off => Self::OFF,
            LogLevel::Error => Self::ERROR,
            LogLevel::Warn => Self::WARN,
            LogLevel::Info => Self::INFO,
            LogLevel::Debug => Self::DEBUG,
            LogLevel::Trace => Self::TRACE,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    Text,
    Json,
}

enum LogQueueItem {
    Line(String),
    /// Signals a waiter that all before this is written.
    End(SyncSender<()>),
}

static QUEUE: OnceLock<SyncSender<LogQueueItem>> = OnceLock::new();

pub fn start(level: LogLevel, format: LogFormat) {
    let (send, waiting) = sync_channel(WAITING_MAX);
    let writer = Writer { send: send.clone(), lost: Arc::default(), format };
    let lost = writer.lost.clone();
    let thread = std::thread::Builder::new().name("log".into()).spawn(move || write_all(&waiting, &lost));
    if let Err(e) = thread {
        return tell(t!("warning: logging is unavailable: {e}"));
    }
    let all =
        tracing_subscriber::registry().with(levels(level)).with(ExternalLogFilter::default()).with(recent::Recorder);
    let begun = match format {
        LogFormat::Text => all.with(lines().with_target(false).with_writer(move || writer.clone())).try_init(),
        LogFormat::Json => {
            let lines = lines().json().flatten_event(true).with_target(false).with_span_list(false);
            all.with(lines.with_writer(move || writer.clone())).try_init()
        }
    };
    if begun.is_ok() {
        QUEUE.get_or_init(|| send);
        zoneward_zone::util::failure_log::number_by(zoneward_ops::errors::convert::number);
        zoneward_consensus::store::events::report_since(now_ms().saturating_sub(OLD_MS));
    }
}

/// Our own code as requested; other crates only problems: they may log headers and received data.
fn levels(level: LogLevel) -> Targets {
    let own = LevelFilter::from(level);
    // Raft calls each sleeping laptop an error. Our own lines name silent nodes, and a failed store ends the daemon.
    let raft = if own >= LevelFilter::DEBUG { LevelFilter::WARN } else { LevelFilter::OFF };
    // QUIC warns likewise of each old address to which no route leads, and SMB of each wait for credits.
    Targets::new()
        .with_default(own.min(LevelFilter::WARN))
        .with_target("zoneward", own)
        .with_target("quinn_udp", raft)
        .with_target("smb2", raft)
        .with_target("openraft", raft)
}

/// Waits until what was logged is written.
pub fn finish() {
    let Some(queue) = QUEUE.get() else { return };
    let (done, is_done) = sync_channel(1);
    if queue.try_send(LogQueueItem::End(done)).is_ok() {
        // If standard error is blocked, the last lines are lost.
        let _ = is_done.recv_timeout(LAST_LINES);
    }
}

fn write_all(waiting: &Receiver<LogQueueItem>, lost: &AtomicU64) {
    while let Ok(next) = waiting.recv() {
        match next {
            LogQueueItem::Line(line) => crate::output::report_unchanged(&line),
            LogQueueItem::End(done) => {
                let _ = done.try_send(()); // Nobody waits any more.
            }
        }
        let lost = lost.swap(0, Ordering::Relaxed);
        if lost > 0 {
            warn!(lines = lost, "lines are missing here: standard error took them too slowly");
        }
    }
}

#[derive(Clone)]
struct Writer {
    send: SyncSender<LogQueueItem>,
    lost: Arc<AtomicU64>,
    format: LogFormat,
}

impl io::Write for Writer {
    /// Takes a whole line: the subscriber hands over nothing else.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        let text = without_secrets(text.trim_end_matches('\n'));
        let text = match self.format {
            LogFormat::Text => one_line(&text),
            // Its strings are escaped already.
            LogFormat::Json => text.into_owned(),
        };
        if self.send.try_send(LogQueueItem::Line(text)).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A line whose URLs have no user, password or query. No URL of ours has any; an error of another crate may quote one.
fn without_secrets(line: &str) -> Cow<'_, str> {
    if !line.contains("://") {
        return line.into();
    }
    let mut out = String::with_capacity(line.len());
    let mut rest = line;
    while let Some(at) = rest.find("://") {
        let (before, url) = rest.split_at(at + 3);
        let ends = |c: char| c.is_whitespace() || "\"'\\<>()".contains(c);
        let (url, after) = url.split_at(url.find(ends).unwrap_or(url.len()));
        let place = url.rsplit('@').next().unwrap_or_default();
        out.push_str(before);
        match place.split_once('?') {
            Some((place, _)) => out.extend([place, "?…"]),
            None => out.push_str(place),
        }
        rest = after;
    }
    out.push_str(rest);
    out.into()
}

/// Limits each call site in other crates to once an hour: raft complains with each undelivered heartbeat.
#[derive(Default)]
struct ExternalLogFilter(LogThrottle);

/// Where a record of the older `log` crate comes from.
#[derive(Default)]
struct Origin(String);

impl Visit for Origin {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        if field.name().starts_with("log.") {
            // Writing to a `String` cannot fail.
            let _ = write!(self.0, "{value:?} ");
        }
    }
}

impl<S: Subscriber> Layer<S> for ExternalLogFilter {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let of = event.metadata();
        if of.target().starts_with("zoneward") {
            return true;
        }
        let mut origin = Origin::default();
        event.record(&mut origin);
        self.0.say((of.target(), of.file(), of.line(), origin.0), (), now_ms()).is_some()
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn urls_in_a_line_have_no_user_password_or_query() {
        for (line, plain) in [
            ("no URL, ann@example.org?", "no URL, ann@example.org?"),
            ("cannot open https://ann:pass@host/b?sig=abc now", "cannot open https://host/b?… now"),
            ("s3://ann:a/b@host/b and (sftp://host/~/x)", "s3://host/b and (sftp://host/~/x)"),
            ("\"webdav://host?q\" failed", "\"webdav://host?…\" failed"),
            ("it ends with ://", "it ends with ://"),
        ] {
            assert_eq!(without_secrets(line), plain);
        }
    }

    #[test]
    fn complaints_of_raft_are_logged_from_debug_on() {
        let logs = |level| levels(level).would_enable("openraft::replication", &tracing::Level::ERROR);
        assert_eq!([LogLevel::Info, LogLevel::Debug].map(logs), [false, true]);
    }
}
