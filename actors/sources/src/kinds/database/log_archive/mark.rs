//! Positions in a log, and the times at which the log ended there.

use std::fmt;

/// The name of a log's file. A counter that has gained a digit comes later.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileName(usize, String);

impl FileName {
    /// `None` unless the name is safe in a path, in SQL and as an argument.
    pub fn new(name: &str) -> Option<Self> {
        let is_plain = name.chars().all(|c| c.is_alphanumeric() || "-_.".contains(c));
        (is_plain && name.starts_with(char::is_alphanumeric)).then(|| Self(name.len(), name.into()))
    }

    pub fn at(&self, offset: u64) -> LogPosition {
        LogPosition { file: self.clone(), offset }
    }

    pub fn as_str(&self) -> &str {
        &self.1
    }
}

/// A byte offset in a file of the log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    pub file: FileName,
    pub offset: u64,
}

impl LogPosition {
    /// Reads the beginning of a name.
    pub fn parse(name: &str) -> Option<Self> {
        let mut parts = name.split('+');
        Some(FileName::new(parts.next()?)?.at(parts.next()?.parse().ok()?))
    }
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{:012}", self.file.as_str(), self.offset)
    }
}

/// Ties a position to this node's clock.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogMark {
    pub end: LogPosition,
    /// All commits before the position were made by this time.
    pub seen_ms: u64,
    /// All commits up to this time are before the position.
    pub sure_ms: u64,
    /// The server's clock was ahead by so much.
    pub ahead_ms: i64,
}

impl LogMark {
    pub fn parse(line: &str) -> Option<Self> {
        let [end, seen, sure, ahead] = Vec::from_iter(line.split_whitespace())[..] else { return None };
        let seen_ms = seen.parse().ok()?;
        let sure_ms = sure.parse().ok()?;
        let ahead_ms = ahead.parse().ok()?;
        Some(Self { end: LogPosition::parse(end)?, seen_ms, sure_ms, ahead_ms })
    }

    pub fn line(&self) -> String {
        format!("{} {} {} {}\n", self.end, self.seen_ms, self.sure_ms, self.ahead_ms)
    }
}
