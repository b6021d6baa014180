//! Chooses the base and the log range for a point in time.
//!
//! The marks around that time bound the stop. Only between those do the server's own commit times decide.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};

use zoneward_base::message::Text;
use zoneward_zone::errors::WorkloadError;

use super::layout::{BASE, BaseName, WHOLE};
use super::mark::{FileName, LogMark, LogPosition};
use super::{EngineLog, Result, ToolSite, no_log, unfit};
use crate::kinds::database::stored::StoredDump;
use crate::kinds::shared::workload::ContentStream;

pub(in crate::kinds::database) struct Replay<'a> {
    pub stored: &'a StoredDump,
    pub log: &'static dyn EngineLog,
    base: BaseName,
    /// The base is of no use without the log up to here.
    pub whole: LogPosition,
    pub stop: ReplayStop,
    /// The time of the base's end, and the marks after it, in order.
    whole_ms: u64,
    marks: Vec<LogMark>,
}

#[derive(Default)]
pub(in crate::kinds::database) struct ReplayReport {
    pub flaws: Vec<ReplayFlaw>,
    /// Warnings about rows that may differ, though nothing failed.
    pub doubts: Vec<Text>,
}

/// The reason why some databases are incomplete.
pub(in crate::kinds::database) struct ReplayFlaw {
    /// Empty if it may be any.
    pub databases: BTreeSet<String>,
    pub why: Text,
}

#[derive(Debug, PartialEq, Eq)]
pub(in crate::kinds::database) struct ReplayStop {
    /// All commits before `least` are wanted, and none after `most`.
    pub least: LogPosition,
    pub most: LogPosition,
    /// The wanted time by the server's clock.
    pub clock_ms: u64,
}

impl ReplayStop {
    /// `later` are the marks after the base's end, in order.
    fn at(at_ms: u64, whole: &LogMark, later: &[LogMark]) -> Self {
        let last = later.last().unwrap_or(whole);
        // The time of the last mark stands for the end of the log.
        let is_past = |mark: &LogMark| mark.seen_ms <= at_ms || last.sure_ms == at_ms;
        let (past, rest) = later.split_at(later.iter().rposition(is_past).map_or(0, |i| i + 1));
        let least = past.last().unwrap_or(whole);
        let most = rest.iter().find(|mark| mark.sure_ms >= at_ms).unwrap_or(last);
        let nearest = if least.seen_ms.abs_diff(at_ms) < most.seen_ms.abs_diff(at_ms) { least } else { most };
        Self {
            least: least.end.clone(),
            most: most.end.clone(),
            clock_ms: at_ms.saturating_add_signed(nearest.ahead_ms),
        }
    }
}

impl<'a> Replay<'a> {
    /// `None` if the backup is a dump.
    pub fn of(stored: &'a StoredDump) -> Result<Option<Self>> {
        let parse =
            |line: &str| LogMark::parse(line).ok_or_else(|| unfit(&t!("a marker in its log has an unknown format")));
        let at_ms = stored.until_ms.unwrap_or(u64::MAX);
        let mut chosen = None;
        for base in stored.layout.bases.keys() {
            let whole = parse(&stored.text(&format!("{BASE}/{base}/{WHOLE}"))?)?;
            if chosen.is_none() || whole.seen_ms <= at_ms {
                chosen = Some((base.clone(), whole));
            }
        }
        let Some((base, whole)) = chosen else { return Ok(None) };
        let mut marks = stored.marks()?;
        marks.retain(|mark| mark.end >= whole.end);
        let log = stored.engine.log().ok_or_else(no_log)?;
        let stop = ReplayStop::at(at_ms, &whole, &marks);
        let replay = Self { stored, log, base, whole: whole.end, stop, whole_ms: whole.seen_ms, marks };
        let check = |end: &LogPosition| stored.layout.check_between(log, &replay.base.file, end);
        check(&replay.stop.most).map_err(|e| replay.with_last_time(e, |end| check(end).is_ok()))?;
        Ok(Some(replay))
    }

    /// Adds to a failure the time of the last mark that the replay has reached.
    pub fn with_last_time(&self, e: WorkloadError, is_reached: impl Fn(&LogPosition) -> bool) -> WorkloadError {
        let reached = &self.marks[..self.marks.partition_point(|mark| is_reached(&mark.end))];
        // The mark's own time could count as one after it.
        let second = reached.last().map(|mark| mark.sure_ms.saturating_sub(1) / 1000);
        let covered = second.filter(|second| second * 1000 >= self.whole_ms);
        match (e, covered.and_then(|second| jiff::Timestamp::from_second(second.try_into().ok()?).ok())) {
            (WorkloadError::Failed(why), Some(time)) => {
                WorkloadError::Failed(t!("{why}; the latest time to which the log is known to replay is {time}"))
            }
            (e, _) => e,
        }
    }

    pub fn base(&self) -> Result<ContentStream> {
        self.stored.read(&format!("{BASE}/{}/{}", self.base, self.log.base_file()))
    }

    /// Writes the needed files into a folder, as the server's user. Zeros fill each up to `len_min`. Returns their
    /// ends.
    pub fn write_log(&self, site: &ToolSite, dir: &str, len_min: u64) -> Result<Vec<LogPosition>> {
        let mut files: BTreeMap<&FileName, (Vec<String>, u64)> = BTreeMap::new();
        for (start, piece) in
            self.stored.layout.pieces.range(self.base.file.at(0)..).take_while(|(at, _)| **at < self.stop.most)
        {
            let (paths, len) = files.entry(&start.file).or_default();
            paths.push(piece.path());
            *len += piece.len;
        }
        let write = |(file, (paths, len)): (&FileName, (Vec<String>, u64))| {
            let end = file.at(len).min(self.stop.most.clone());
            let zeros = io::repeat(0).take(len_min.saturating_sub(end.offset));
            let cat = site.call("cat").through(r#"umask 77; exec "$@" >"$0""#, &format!("{dir}/{}", file.as_str()));
            cat.feed(self.stored.read_all(paths)?.take(end.offset).chain(zeros)).map(|_| end)
        };
        files.into_iter().map(write).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_marks_bound_the_stop_and_correct_the_clock() {
        let lines = ["f+10 1001 1000 0", "f+20 3001 2400 -500", "f+20 7001 7000 0", "f+30 9001 9000 60000"];
        let [whole, later @ ..] = lines.map(|line| LogMark::parse(line).unwrap());
        for (at_ms, wanted) in [
            (1500, (10, 20, 1500)),
            (2300, (10, 20, 1800)),
            (6000, (20, 20, 6000)),
            (8999, (20, 30, 68999)),
            (9000, (30, 30, 69000)),
        ] {
            let ReplayStop { least, most, clock_ms } = ReplayStop::at(at_ms, &whole, &later);
            assert_eq!((least.offset, most.offset, clock_ms), wanted, "{at_ms}");
        }
    }
}
