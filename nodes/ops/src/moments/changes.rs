//! Users want the recovery point just before a mistake, and rarely know its time.
//!
//! So this file lists when a continuous source changed: the saves and deletions in a folder, or the growth of a
//! database's log. The requested time range is divided into slots, and all changes in a slot are summed up, so the list
//! stays short. The time that it offers before a change is never in a gap.

use std::collections::{BTreeMap, HashMap};
use std::hash::BuildHasher;
use std::sync::Arc;

use serde::Serialize;
use utoipa::ToSchema;
use zoneward_model::records::Source;
use zoneward_model::sources::continuous::TimeSpan;
use zoneward_restore::history::{History, NameFilter, QueryProgress};
use zoneward_sectors::tree::entry::EntryKind;
use zoneward_sources::kinds::database::stored::StoredDump;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

use crate::text::units::{show_path, utc_time};

/// The number of slots in a time range. All changes in one slot are shown as one.
const SLOTS: u64 = 120;
const NAMES_MAX: usize = 3;
/// The most names whose last save is cached, to recognise a repeated one.
const REMEMBERED_MAX: usize = 400_000;

/// One change, or several that are close together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, ToSchema)]
#[schema(as = SourceChange)]
pub struct ChangeView {
    /// The last covered time that lacks it.
    #[schema(format = DateTime)]
    pub before: Option<String>,
    /// When its first and its last part were recorded.
    #[schema(format = DateTime)]
    pub first: String,
    #[schema(format = DateTime)]
    pub last: String,
    /// Saves and deletions in a folder.
    pub written: u64,
    pub deleted: u64,
    /// Some of those names, the deleted ones first.
    pub names: Vec<String>,
    /// Bytes by which the log of a database has grown at least.
    pub log_bytes: u64,
}

struct Slot {
    before_ms: u64,
    recorded: TimeSpan,
    change: ChangeView,
}

/// Sums up the changes in one time range.
pub struct ChangeTally<'a> {
    covered: &'a [TimeSpan],
    stretch: TimeSpan,
    slots: BTreeMap<u64, Slot>,
}

impl<'a> ChangeTally<'a> {
    pub fn new(covered: &'a [TimeSpan], wanted: TimeSpan) -> Self {
        let from_ms = wanted.from_ms.max(covered.first().map_or(0, |span| span.from_ms));
        let until_ms = wanted.until_ms.min(covered.last().map_or(0, |span| span.until_ms));
        Self { covered, stretch: TimeSpan { from_ms, until_ms }, slots: BTreeMap::new() }
    }

    /// Widens the slot of a change at `at_ms`, and returns its sums. `None` outside the range.
    fn slot(&mut self, before_ms: u64, at_ms: u64) -> Option<&mut ChangeView> {
        if !self.stretch.holds(at_ms) {
            return None;
        }
        let TimeSpan { from_ms, until_ms } = self.stretch;
        let slot_ms = (until_ms - from_ms) / SLOTS + 1;
        let new =
            Slot { before_ms, recorded: TimeSpan { from_ms: at_ms, until_ms: at_ms }, change: ChangeView::default() };
        let slot = self.slots.entry((at_ms - from_ms) / slot_ms).or_insert(new);
        slot.before_ms = slot.before_ms.min(before_ms);
        slot.recorded =
            TimeSpan { from_ms: slot.recorded.from_ms.min(at_ms), until_ms: slot.recorded.until_ms.max(at_ms) };
        Some(&mut slot.change)
    }

    fn count_file(&mut self, at_ms: u64, path: &[u8], is_deleted: bool) {
        let Some(change) = self.slot(at_ms.saturating_sub(1), at_ms) else { return };
        // The deleted names come first.
        let mut place = change.names.len();
        if is_deleted {
            place = place.min(change.deleted as usize);
            change.deleted += 1;
        } else {
            change.written += 1;
        }
        if place >= NAMES_MAX {
            return;
        }
        let name = show_path(path.rsplit(|b| *b == b'/').next().unwrap_or(path));
        if !change.names.contains(&name) {
            change.names.insert(place, name);
            change.names.truncate(NAMES_MAX);
        }
    }

    /// Counts all changes that can be read. The history must have the source's recovery points.
    pub fn read(
        &mut self,
        zone: &Zone,
        history: &History,
        source: &Source,
        watch: &QueryProgress,
    ) -> Result<(), ZoneError> {
        if source.workload().is_none() {
            self.read_folder(zone, history, source)
        } else {
            self.read_log(zone, source, watch)
        }
    }

    fn read_folder(&mut self, zone: &Zone, history: &History, source: &Source) -> Result<(), ZoneError> {
        // The hash of each name's last content, by the hash of that name and its backup.
        let mut last: HashMap<u64, u64> = HashMap::new();
        history.each_save(NameFilter::Within(&zone.state().name_on(zone.node(), source)), |save| {
            if last.len() >= REMEMBERED_MAX {
                last.clear();
            }
            // A daemon that starts records all differences to the last backup again.
            let key = last.hasher().hash_one((save.base.seq, &save.name));
            let content =
                last.hasher().hash_one(save.item.as_ref().map(|item| (item.content, &item.link, item.meta.mode)));
            let is_repeated = last.insert(key, content) == Some(content);
            // A folder changes with each file in it.
            let is_folder = save.item.as_ref().is_some_and(|item| item.meta.kind == EntryKind::Dir);
            if !is_repeated && !is_folder {
                self.count_file(save.at_ms, &save.name, save.item.is_none());
            }
        })
    }

    fn read_log(&mut self, zone: &Zone, source: &Source, watch: &QueryProgress) -> Result<(), ZoneError> {
        let Some(view) = zoneward_restore::moment::newest(zone, &[source.id], &watch.stop)? else { return Ok(()) };
        // Each history has its marks in its last backup.
        let logs = view.zone.state().bases(source.id).into_iter().filter_map(|(c, _, base)| Some((base.log?, c.id)));
        let mut histories = BTreeMap::from_iter(logs.map(|(log, id)| (log.from_ms, (log.until_ms, id))));
        if let Some(newest) = histories.last_entry() {
            *newest.into_mut() = (u64::MAX, view.checkpoint);
        }
        histories
            .retain(|from_ms, (until_ms, _)| *from_ms <= self.stretch.until_ms && *until_ms >= self.stretch.from_ms);
        let mut counted_ms = 0;
        for checkpoint in histories.values().filter_map(|(_, id)| view.zone.state().checkpoints.get(id)) {
            let marks = StoredDump::open(&view.zone, checkpoint, source, Arc::default())?.marks();
            let marks = marks.map_err(|e| e.of(&source.path))?;
            for (before, after) in marks.iter().zip(marks.iter().skip(1)) {
                let is_new = after.end > before.end && after.seen_ms > counted_ms;
                if is_new && let Some(change) = self.slot(before.sure_ms, after.sure_ms) {
                    let from_offset = if after.end.file == before.end.file { before.end.offset } else { 0 };
                    change.log_bytes += after.end.offset - from_offset;
                }
            }
            if let Some(last) = marks.last() {
                counted_ms = last.seen_ms;
            }
        }
        Ok(())
    }

    /// The oldest first.
    pub fn finish(self) -> Vec<ChangeView> {
        let view = |Slot { before_ms, recorded, change }| {
            let span = self.covered.iter().rfind(|span| span.from_ms <= before_ms);
            let before = span.map(|span| utc_time(span.until_ms.min(before_ms)));
            ChangeView { before, first: utc_time(recorded.from_ms), last: utc_time(recorded.until_ms), ..change }
        };
        self.slots.into_values().map(view).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn near_changes_are_one_until_one_looks_closer_and_the_time_before_is_never_in_a_gap() {
        let covered = [TimeSpan { from_ms: 0, until_ms: 500_000 }, TimeSpan { from_ms: 900_000, until_ms: 1_200_000 }];
        let between = |from_ms, until_ms| {
            let mut tally = ChangeTally::new(&covered, TimeSpan { from_ms, until_ms });
            for (at_ms, name) in [(2000, "a"), (2000, "b"), (3000, "a"), (3000, "c"), (5000, "gone"), (900_000, "late")]
            {
                tally.count_file(at_ms, format!("/top/{name}").as_bytes(), name == "gone");
            }
            Vec::from_iter(
                tally.finish().into_iter().map(|c| (c.before.unwrap(), c.written, c.deleted, c.names.join(" "))),
            )
        };
        let change =
            |before_ms, written, deleted, names: &str| (utc_time(before_ms), written, deleted, names.to_owned());
        assert_eq!(between(0, u64::MAX), [change(1999, 4, 1, "gone a b"), change(500_000, 1, 0, "late")]);
        assert_eq!(between(3000, 5000), [change(2999, 2, 0, "a c"), change(4999, 0, 1, "gone")]);
        assert_eq!(between(7000, 6000), []);
    }
}
