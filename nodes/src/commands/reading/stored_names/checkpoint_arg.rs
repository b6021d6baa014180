//! The argument `CP` or `CP:PATH`.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use zoneward_ops::errors::{Failure, table};
use zoneward_ops::i18n::next_commands;
use zoneward_ops::paths::stored_names::device_and_path;
use zoneward_ops::text::time_input::{self, exact};
use zoneward_sectors::ids::CheckpointId;
use zoneward_zone::Zone;

pub(crate) struct CheckpointPath {
    pub checkpoint: CheckpointId,
    /// The checkpoint as it was typed.
    pub text: String,
    /// The path as it was typed, with its node if it has one.
    pub path: Option<PathBuf>,
    /// The time, if the checkpoint stands for a recovery point of a continuous source.
    pub moment_ms: Option<u64>,
}

/// Splits at the first colon that is not part of a time, so that `12:30` is no file in checkpoint 12.
fn split(typed: &[u8]) -> (&[u8], Option<&[u8]>) {
    let is_in_time = |at: usize| match (&typed[..at], &typed[at + 1..]) {
        ([.., b'0'..=b'9'], [b'0'..=b'5', b'0'..=b'9', rest @ ..]) => matches!(rest, [] | [b':' | b'Z' | b'+', ..]),
        _ => false,
    };
    match (0..typed.len()).find(|at| typed[*at] == b':' && !is_in_time(*at)) {
        Some(at) => (&typed[..at], Some(&typed[at + 1..])),
        None => (typed, None),
    }
}

/// Replaces a leading `~`, which a shell leaves alone after a colon.
fn expanded(path: &[u8]) -> PathBuf {
    let path = Path::new(OsStr::from_bytes(path));
    match (path.strip_prefix("~"), std::env::home_dir()) {
        (Ok(rest), Some(home)) => home.join(rest),
        _ => path.to_owned(),
    }
}

impl CheckpointPath {
    /// Whether an argument has the form of a backup or a time, also of one that does not exist. So it means the same in
    /// every folder and on every day. A source such as `postgres://main` is no file either.
    pub fn names_a_backup(typed: &OsStr) -> bool {
        let text = String::from_utf8_lossy(split(typed.as_bytes()).0);
        let is_id = text.len() >= 4 && text.bytes().all(|b| b.is_ascii_hexdigit());
        let is_number = text.is_empty() || text.parse::<u64>().is_ok();
        let is_source = zoneward_model::sources::names::SourceName::parse(typed.as_bytes()).has_scheme();
        text.eq_ignore_ascii_case("latest") || is_number || is_id || is_source || time_input::is_plain(&text)
    }

    pub fn new(zone: &Zone, typed: &OsStr) -> Result<Self, Failure> {
        let typed = typed.as_bytes();
        let (text, path) = split(typed);
        let mut text = String::from_utf8_lossy(text).into_owned();
        if text.eq_ignore_ascii_case("latest") {
            text.make_ascii_lowercase();
        }
        let is_path = text.contains('/')
            || zoneward_model::sources::names::SourceName::parse(typed).has_scheme()
            || device_and_path(zone.state(), typed).0.is_some();
        let checkpoint = zone.state().find_checkpoint(&text).map_err(|e| match is_path {
            true => {
                Failure::from(e).help(t!("specify a checkpoint before the path: latest:{}", next_commands::path(typed)))
            }
            false => match time_input::parse(&text) {
                Ok(ms) => Failure::from(e).help(t!("to select a point in time, use latest and add --at {}", exact(ms))),
                Err(_) => e.into(),
            },
        })?;
        if path.is_some_and(<[u8]>::is_empty) {
            return Err(Failure::new(table::BAD_COMMAND_LINE, t!("a path is missing after {text}:"))
                .help(t!("write {text}:PATH, or {text} for everything")));
        }
        Ok(Self { checkpoint: checkpoint.id, text, path: path.map(expanded), moment_ms: None })
    }

    /// Reads `CHECKPOINT [PATH]`, or a path alone, which is in the newest checkpoint.
    pub fn or_newest(zone: &Zone, first: &OsStr, path: &Option<PathBuf>) -> Result<Self, Failure> {
        let is_source = zoneward_model::sources::names::SourceName::parse(first.as_bytes()).has_scheme();
        match Self::new(zone, first) {
            Err(_) if path.is_none() && (is_source || !Self::names_a_backup(first)) => {
                Self::new(zone, OsStr::new("latest"))?.with(&Some(first.into()))
            }
            Err(e) if path.is_none() && e.is(table::NO_SUCH_CHECKPOINT) && Path::new(first).exists() => {
                Err(e.help(t!("if {0} is the name of a file or folder, write ./{0}", first.display())))
            }
            spot => spot?.with(path),
        }
    }

    /// Like [`Self::new`]. A time may stand for the checkpoint, and comes with `latest` then.
    pub fn or_time(zone: &Zone, typed: &OsStr) -> Result<(Self, Option<u64>), Failure> {
        let failure = match Self::new(zone, typed) {
            Ok(spot) => return Ok((spot, None)),
            Err(failure) => failure,
        };
        for (text, path) in [(typed.as_bytes(), None), split(typed.as_bytes())] {
            if let Ok(ms) = time_input::parse(&String::from_utf8_lossy(text)) {
                return Ok((Self { path: path.map(expanded), ..Self::new(zone, OsStr::new("latest"))? }, Some(ms)));
            }
        }
        Err(failure)
    }

    /// Takes the path that was given as an argument of its own.
    pub fn with(self, path: &Option<PathBuf>) -> Result<Self, Failure> {
        match (&self.path, path) {
            (Some(_), Some(_)) => Err(self.twice()),
            _ => Ok(Self { path: self.path.or(path.clone()), ..self }),
        }
    }

    /// The error for further paths after `CP:PATH`.
    pub fn twice(&self) -> Failure {
        Failure::new(table::BAD_COMMAND_LINE, t!("{}:PATH cannot be followed by another path", self.text))
            .help(t!("write either {0}:PATH or {0} PATH", self.text))
    }

    /// The error for a path that the checkpoint does not hold.
    pub fn lacks(&self, shown: &str) -> Failure {
        let what = match self.moment_ms {
            Some(ms) => t!("recovery point {} does not contain {shown}", exact(ms)),
            None if self.text.eq_ignore_ascii_case("latest") => t!("the latest checkpoint does not contain {shown}"),
            None => t!("checkpoint {} does not contain {shown}", self.text),
        };
        Failure::new(table::NO_SUCH_PATH, what)
    }
}
