//! The few things that a node remembers about problems: which were deferred, and the backlog of recent days.

use std::collections::BTreeMap;
use std::path::Path;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use zoneward_model::health::safety_rating::{DAY_MS, WEEK_MS};
use zoneward_zone::home::{HomeFile, files};

const DEFERRED_MAX: usize = 100;
/// The backlog counts as growing once it rose on so many days in a row.
const RISES: usize = 3;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HealthIssueNotes {
    /// When each problem was deferred, by its key.
    put_off: BTreeMap<String, u64>,
    /// Bytes that were not backed up, by the number of the day.
    backlog: BTreeMap<u64, u64>,
}

impl HealthIssueNotes {
    /// Unreadable notes count as empty: the user is then asked again.
    pub fn read(home: &Path) -> Self {
        HomeFile::of(&files::ISSUE_NOTES, home).load_if_readable().unwrap_or_default()
    }

    /// Changes the notes in a state directory. Only its daemon does that.
    pub fn change(home: &Path, change: impl FnOnce(&mut Self)) -> std::io::Result<()> {
        static WRITER: Mutex<()> = Mutex::new(());
        let _alone = WRITER.lock();
        let before = Self::read(home);
        let mut after = before.clone();
        change(&mut after);
        if after == before { Ok(()) } else { Ok(HomeFile::of(&files::ISSUE_NOTES, home).store(&after)?) }
    }

    /// A note from a clock that was ahead does not count, so nothing is deferred for more than a week.
    pub fn is_deferred(&self, key: &str, now_ms: u64) -> bool {
        self.put_off.get(key).is_some_and(|at| (*at..at.saturating_add(WEEK_MS)).contains(&now_ms))
    }

    pub fn put_off(&mut self, key: &str, now_ms: u64) {
        let before = self.clone();
        self.put_off.retain(|key, _| before.is_deferred(key, now_ms));
        if self.put_off.len() >= DEFERRED_MAX {
            self.put_off.pop_first();
        }
        self.put_off.insert(key.to_owned(), now_ms);
    }

    /// Keeps the largest backlog of each day.
    pub fn note_backlog(&mut self, bytes: u64, now_ms: u64) {
        let today = now_ms / DAY_MS;
        if bytes == 0 {
            return self.backlog.clear();
        }
        self.backlog.retain(|day, _| (today.saturating_sub(RISES as u64 + 1)..=today).contains(day));
        let most = self.backlog.entry(today).or_default();
        *most = bytes.max(*most);
    }

    /// The backlog now and three days before, if it rose on each of them. Today may not have been measured anew yet.
    pub fn growing_backlog(&self, now_ms: u64) -> Option<(u64, u64)> {
        let until = |last: u64| {
            let days = (last.checked_sub(RISES as u64)?..=last).map(|day| self.backlog.get(&day).copied());
            let days: Vec<u64> = days.collect::<Option<_>>()?;
            days.is_sorted_by(|a, b| a < b).then_some((*days.last()?, *days.first()?))
        };
        let today = now_ms / DAY_MS;
        until(today).or_else(|| until(today.checked_sub(1)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_issue_is_deferred_for_a_week_whatever_the_clock_did() {
        let home = tempfile::tempdir().unwrap();
        HealthIssueNotes::change(home.path(), |notes| notes.put_off("kit", 10 * DAY_MS)).unwrap();
        let notes = HealthIssueNotes::read(home.path());
        let on = |day: u64| notes.is_deferred("kit", day * DAY_MS);
        assert_eq!([9, 10, 16, 17].map(on), [false, true, true, false]);
        assert!(!notes.is_deferred("other", 10 * DAY_MS));
    }

    #[test]
    fn a_backlog_grows_after_three_rises_and_no_longer_once_it_is_stored() {
        let mut notes = HealthIssueNotes::default();
        let mut day = |n: u64, bytes| {
            notes.note_backlog(bytes, n * DAY_MS);
            notes.growing_backlog(n * DAY_MS)
        };
        assert_eq!([day(10, 5), day(11, 5), day(12, 6), day(13, 7)], [None; 4]);
        assert_eq!((day(14, 9), day(15, 9), day(16, 9)), (Some((9, 5)), Some((9, 5)), None));
        assert_eq!([day(17, 10), day(18, 11), day(19, 12), day(19, 0)], [None, None, Some((12, 9)), None]);
    }
}
