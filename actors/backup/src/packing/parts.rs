//! The first backup of a large folder may take weeks, and nothing of it can be restored until it ends. So it is ended
//! early, as a [part](zoneward_model::sources::partial_backups), and the next backup continues with the rest.
//!
//! A filter sits between the scan and the packer. Once the part is large or old enough, it defers new files. All other
//! changes must pass, so that a part is never worse than the backup before it.
//!
//! A resumed part does not know the deletions that were sealed before the interruption, so it may defer a moved file.
//! The last complete backup is kept, and has that file.

use std::collections::HashSet;
use std::iter::Peekable;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use zoneward_model::records::{CheckpointKind, Source, State, TaskStats};
use zoneward_model::retention::retention_policy::{FILES_MIN, most_changed};
use zoneward_model::sources::consistency::SnapshotKind;
use zoneward_model::sources::partial_backups::{LEN_MIN, RemainingFiles};
use zoneward_sectors::catalog::{CatalogError, MergedEntries};
use zoneward_sectors::ids::CheckpointId;
use zoneward_sectors::scan::diff::{EntryChange, GoneFiles};
use zoneward_sectors::scan::walk::ScannedEntry;
use zoneward_sectors::tree::entry::{Entry, EntryKind, path_cmp};
use zoneward_sources::ready::SourceChanges;
use zoneward_sources::survey::CompareMode;
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::clock::now_ms;

use super::plan_source::PlannedSource;

const PART_MS: u64 = 3 * 3_600_000;
/// Each part scans the source again, so it packs at least this many times as long as its scan took.
const SCANS: u64 = 4;
/// Bytes of the first part of a source with a distant target: an hour at 20 Mbit/s.
const FIRST_LEN: u64 = 8 << 30;
/// Replaces [`FIRST_LEN`] in tests, for any target.
const TEST_LEN: &str = "ZONEWARD_TEST_PART_BYTES";
/// Smaller files, such as documents, get a further quarter of a part, so that they do not wait behind videos.
const SHORT_LEN: u64 = 1 << 20;

/// Decides which new files still belong to a part.
#[derive(Debug)]
struct PartBudget {
    /// The part is full with `len_max` bytes, or with `len_min` at the deadline.
    len_max: u64,
    len_min: u64,
    deadline: Instant,
    taken: u64,
    /// Bytes that the survey has found and that have not come yet.
    left: u64,
    /// Set once the part is full.
    space_for_short: Option<u64>,
}

impl PartBudget {
    /// Whether a new file still belongs to the part. If so, it is counted.
    fn takes(&mut self, len: u64, now: Instant) -> bool {
        let is_long = self.taken >= self.len_max;
        let is_old = self.taken >= self.len_min && now >= self.deadline;
        // A small rest is not worth another scan.
        let is_rest_large = self.left > self.taken / 4;
        if self.space_for_short.is_none() && (is_long || is_old) && is_rest_large {
            self.space_for_short = Some(self.taken / 4);
        }
        match &mut self.space_for_short {
            None => self.taken += len,
            Some(space) if len < SHORT_LEN && len <= *space => *space -= len,
            Some(_) => return false,
        }
        true
    }
}

/// Each part is a quarter longer than the one before, so 10 TB take 26 scans.
fn grown(first_len: u64, parts_before: u32) -> u64 {
    (0..parts_before.min(200)).fold(first_len, |len, _| len.saturating_add(len.div_ceil(4)))
}

/// A quick disk takes in hours what a distant target takes in weeks. That one needs parts too.
fn first_len(state: &State, source: &Source) -> Result<u64, ZoneError> {
    if let Some(text) = zoneward_zone::util::test_switch::read(TEST_LEN) {
        let len = text.to_str().and_then(|text| text.parse().ok()).filter(|len| *len > 0);
        return len.ok_or_else(|| ZoneError::Sector(t!("{TEST_LEN} is not a number: unset it")));
    }
    let is_distant = state.usable_of(&source.targets).any(|target| !target.url.starts_with("file:"));
    Ok(if is_distant { FIRST_LEN } else { u64::MAX })
}

/// Whether this reading of a source may end as a part.
fn is_allowed(zone: &Zone, kind: CheckpointKind, planned: &PlannedSource) -> bool {
    let state = zone.state();
    let reading = &planned.source.reading;
    // A command may stop a service or write a dump. It runs once for a backup.
    let has_command = reading.before.is_some() || reading.after.is_some() || reading.snapshot == SnapshotKind::Command;
    let is_plain_folder = state.is_folder(&planned.source) && planned.source.taken_ms.is_none() && !has_command;
    if zone.is_offline() || !is_plain_folder {
        return false;
    }
    let Some(last) = state.newest().and_then(|c| c.content_of(planned.source.id)) else { return true };
    // Recovery points need a complete base, and a repair must not omit lost files.
    let is_base_of_moments = last.base.is_some();
    let stores_files_again = planned.compare == CompareMode::All || !planned.gone.is_empty();
    if kind != CheckpointKind::Incremental || stores_files_again || is_base_of_moments {
        return false;
    }
    let counts = &planned.survey.scanned.counts;
    let figures = TaskStats {
        files: counts.files,
        new_files: counts.new,
        changed_files: counts.changed,
        removed: counts.gone,
        ..TaskStats::default()
    };
    // A mass change is judged in one piece.
    let has_whole_backup = || state.readings_back(planned.source.id).any(|(_, task)| !task.stats.is_part());
    if most_changed(&figures).is_some() && has_whole_backup() {
        return false;
    }
    last.stats.is_part() || planned.base.starts_with(&last.layers)
}

/// Defers the new files that do not fit into the part.
struct Filter {
    budget: PartBudget,
    gone: GoneFiles,
    /// The last part, if the scan is compared with another catalog, as after an interrupted write of a full one.
    stored: Option<Peekable<MergedEntries>>,
    /// Deferred files with several hard links.
    holders: HashSet<Vec<u8>>,
    rest: Arc<Mutex<RemainingFiles>>,
}

impl Filter {
    /// Whether no backup has this path yet. Paths must come in order.
    fn is_new(&mut self, seen: &ScannedEntry) -> Result<bool, CatalogError> {
        let Some(stored) = &mut self.stored else { return Ok(!seen.had_base) };
        let is_reached = |entry: &Result<Entry, CatalogError>| match entry {
            Ok(entry) => path_cmp(&entry.path, &seen.path).is_le(),
            Err(_) => true,
        };
        while let Some(entry) = stored.next_if(is_reached) {
            if entry?.path == seen.path {
                return Ok(false);
            }
        }
        Ok(!seen.had_base)
    }

    /// Whether a file may be left to a later part.
    fn may_wait(&mut self, seen: &ScannedEntry) -> Result<bool, CatalogError> {
        // Ransomware renames files, and is only recognised if the old name goes when the new one comes.
        let may_be_corruption = self.gone.count >= FILES_MIN && self.gone.any_lay_beside(&seen.path);
        let replaces_one = may_be_corruption || self.gone.may_have_moved_to(&seen.meta);
        if seen.in_use.is_some() || replaces_one {
            return Ok(false);
        }
        self.is_new(seen)
    }

    /// The change that the packer gets. `None` if it is deferred.
    fn pass(&mut self, change: EntryChange) -> Result<Option<EntryChange>, CatalogError> {
        match change {
            EntryChange::Put(seen) if seen.meta.kind == EntryKind::File => {
                let waits = self.may_wait(&seen)? && !self.budget.takes(seen.data, Instant::now());
                self.budget.left = self.budget.left.saturating_sub(seen.data);
                if !waits {
                    return Ok(Some(EntryChange::Put(seen)));
                }
                self.rest.lock().bytes += seen.meta.size;
                if seen.meta.nlink > 1 {
                    self.holders.insert(seen.path);
                }
            }
            EntryChange::Link { seen, holder } if self.holders.contains(&holder) => {
                if !self.is_new(&seen)? {
                    return Ok(Some(EntryChange::Put(seen)));
                }
            }
            other => return Ok(Some(other)),
        }
        self.rest.lock().files += 1;
        Ok(None)
    }
}

/// The changes that belong to this checkpoint. The others are counted in `planned.rest` as they come.
pub(super) fn limit(
    zone: &Zone,
    checkpoint: CheckpointId,
    planned: &mut PlannedSource,
    changes: SourceChanges,
) -> Result<SourceChanges, ZoneError> {
    let state = zone.state();
    let Some(running) = state.checkpoints.get(&checkpoint) else { return Ok(changes) };
    if !planned.survey.any_change || !is_allowed(zone, running.kind, planned) {
        return Ok(changes);
    }
    let before = state.rest_of(planned.source.id).unwrap_or_default();
    let own_layers = state.layers.of(checkpoint).filter(|layer| layer.source == planned.source.id);
    let sealed: HashSet<_> = own_layers.flat_map(|layer| &layer.parts).map(|part| part.sector).collect();
    let scan_ms = now_ms().saturating_sub(planned.begun_ms).min(PART_MS);
    let left_ms = PART_MS.saturating_sub(now_ms().saturating_sub(running.started_ms)).max(SCANS * scan_ms);
    let budget = PartBudget {
        len_max: grown(first_len(state, &planned.source)?, before.number).saturating_add(before.unread_bytes),
        len_min: LEN_MIN.saturating_add(before.unread_bytes),
        deadline: Instant::now() + Duration::from_millis(left_ms),
        taken: sealed.iter().filter_map(|id| state.sectors.get(id)).map(|sector| sector.raw_len).sum(),
        left: planned.survey.scanned.counts.changed_data,
        space_for_short: None,
    };
    let mut stored = None;
    if let Some(last) = state.newest().and_then(|newest| newest.content_of(planned.source.id))
        && !planned.base.starts_with(&last.layers)
    {
        if !super::ransomware_check::is_readable(zone, &last.layers) {
            return Ok(changes);
        }
        stored = Some(zone.catalogs(&zone.opener()).entries(&last.layers)?.peekable());
    }
    planned.rest.lock().number = before.number.saturating_add(1);
    let gone = std::mem::take(&mut planned.survey.gone_files);
    let mut filter = Filter { budget, gone, stored, holders: HashSet::new(), rest: planned.rest.clone() };
    Ok(Box::new(changes.filter_map(move |change| change.and_then(|change| filter.pass(change)).transpose())))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILM: u64 = 1 << 30;

    fn budget(deadline: Instant) -> PartBudget {
        PartBudget { len_max: 3 * FILM, len_min: LEN_MIN, deadline, taken: 0, left: 100 * FILM, space_for_short: None }
    }

    #[test]
    fn a_part_ends_by_its_length_or_its_age_and_still_takes_letters() {
        let now = Instant::now();
        let files = [FILM, FILM, FILM, FILM, 1000];
        let mut young = budget(now + Duration::from_secs(1));
        assert_eq!(files.map(|len| young.takes(len, now)), [true, true, true, false, true]);
        let mut old = budget(now);
        assert_eq!(files.map(|len| old.takes(len, now)), [true, false, false, false, true]);
    }

    #[test]
    fn a_small_rest_makes_no_part() {
        let now = Instant::now();
        assert!(PartBudget { taken: 4 * FILM, left: FILM, ..budget(now) }.takes(FILM, now));
    }

    #[test]
    fn ten_terabytes_take_few_scans() {
        assert!((0..26).map(|before| grown(FIRST_LEN, before)).sum::<u64>() > 10_000_000_000_000);
        assert_eq!(grown(u64::MAX, u32::MAX), u64::MAX);
    }
}
