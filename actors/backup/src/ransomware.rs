//! Ransomware encrypts, empties or renames files over hours or weeks, so no single backup need have all of them intact.
//! This module finds those *corrupted* files, and the newest good version of each.
//!
//! The packer notes the [profile](zoneward_sectors::ransomware::content_profile) of each file in its catalog, so
//! [stored content](StoredVersions) is rarely read here. [`in_changes`] is cheap, and checks each backup and recovery
//! point. [`in_history`] reads all catalogs of a period. Alarms and the undo both rely on it, so it must not mistake a
//! user's own work for corruption.

mod classification;
mod stored_versions;

use std::collections::HashMap;

use zoneward_model::records::{Checkpoint, Source, State, Task};
use zoneward_model::retention::alarms::LastGood;
use zoneward_model::sources::workloads::Workload;
use zoneward_sectors::catalog::{CatalogError, CatalogLine};
use zoneward_sectors::dedup::blocks::TRACKED_MIN;
use zoneward_sectors::ids::{LayerId, SourceId};
use zoneward_sectors::pack::ProfileMode;
use zoneward_sectors::tree::entry::{Entry, path_cmp};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::{chain, dropped};

pub use self::classification::{CorruptedFile, FileHarm, HistoryPoint, RansomwareDamage, may_be_corruption};
use self::classification::{FILES_MIN, RansomwareInquiry};
pub use self::stored_versions::StoredVersions;
use crate::journal::changes::{TimelineSectors, of_catalog};

/// The feature level from which catalogs have complete profiles.
const PROFILES_LEVEL: u32 = 6;

/// A source in one backup.
pub type StoredSource<'a> = (&'a Checkpoint, &'a Task);

/// Whether a source is stored as the files that people see. A dump or an image is not.
pub fn has_files(source: &Source) -> bool {
    source.taken_ms.is_none() && matches!(source.workload(), None | Some(Workload::Docker | Workload::Remote(_)))
}

/// A node of the previous release refuses a catalog that has profiles.
pub(crate) fn form_use(state: &State) -> ProfileMode {
    if state.feature_level() >= PROFILES_LEVEL { ProfileMode::Complete } else { ProfileMode::PreviousLevel }
}

/// So many corrupted files raise an alarm in a source of this size: one in twenty, but from 5 to 50.
pub fn alarm_threshold(files: u64) -> u64 {
    (files / 20).clamp(FILES_MIN, 50)
}

/// The number of files corrupted in recovery points since their base, or 0 if that would raise no alarm.
pub fn in_moments(zone: &Zone, source: &Source, base: &Task, lines: &[CatalogLine]) -> Result<u64, ZoneError> {
    Ok(alarming(zone, source, base, lines)?.evidence().count() as u64)
}

/// The corruption in these changes, or none if it is too little for an alarm.
fn alarming(zone: &Zone, source: &Source, base: &Task, lines: &[CatalogLine]) -> Result<RansomwareDamage, ZoneError> {
    let threshold = alarm_threshold(base.stats.files);
    let candidates = lines.iter().filter(|line| may_be_corruption(line)).count() as u64;
    if !has_files(source) || candidates < threshold {
        return Ok(RansomwareDamage::default());
    }
    let ruin = in_changes(zone, &base.layers, lines)?;
    Ok(if ruin.evidence().count() as u64 >= threshold { ruin } else { RansomwareDamage::default() })
}

/// Ransomware damage after a source's newest backup, which has no alarm yet.
#[derive(Clone, Copy, Debug)]
pub struct CorruptedMoments {
    pub source: SourceId,
    pub files: u64,
    /// The first recovery point with such a file.
    pub since_ms: u64,
    pub good: LastGood,
}

/// Checks a source's newest recovery point, without reading content. `None` also if an alarm already reports
/// corruption.
pub fn in_newest_moment(
    zone: &Zone,
    moments: &TimelineSectors,
    source: &Source,
) -> Result<Option<CorruptedMoments>, ZoneError> {
    let state = zone.state();
    let has_alarm =
        state.alarm_records().any(|alarm| alarm.source == source.id && alarm.is_of_corruption() && alarm.stands());
    if has_alarm {
        return Ok(None);
    }
    let Some(task) = state.newest().and_then(|newest| newest.content_of(source.id)) else { return Ok(None) };
    let Some(newest_base) = task.base.as_deref() else { return Ok(None) };
    let Some(run) = moments.timeline.newest_run(source.id, newest_base) else { return Ok(None) };
    // The last line of each path, and the time since which a path has been odd or gone.
    let mut last = HashMap::new();
    let mut bad_since = HashMap::new();
    let read = moments.each_line(zone, run, &mut |at_ms, line| {
        if may_be_corruption(&line) || matches!(line, CatalogLine::Gone(_)) {
            bad_since.entry(line.path().to_vec()).or_insert(at_ms);
        } else {
            bad_since.remove(line.path());
        }
        last.insert(line.path().to_vec(), line);
    });
    // A restore ends at the same recovery point, and says why.
    dropped("compare two catalogs", read);
    let Some((checkpoint, base, _)) = state.bases(source.id).into_iter().find(|(_, _, base)| base.id == run.base.id)
    else {
        return Ok(None);
    };
    let mut lines = Vec::from_iter(last.into_values());
    lines.sort_unstable_by(|a, b| path_cmp(a.path(), b.path()));
    let ruin = alarming(zone, source, base, &lines)?;
    let paths = ruin.evidence().flat_map(|file| file.remains.iter().chain([&file.good.path]));
    let Some(&since_ms) = paths.filter_map(|path| bad_since.get(path)).min() else { return Ok(None) };
    let before_ms = since_ms.saturating_sub(1);
    let is_moment = run.whole.spans.iter().any(|span| span.holds(before_ms));
    let good = LastGood { seq: checkpoint.seq, at_ms: if is_moment { before_ms } else { base.as_of_ms }, is_moment };
    Ok(Some(CorruptedMoments { source: source.id, files: ruin.evidence().count() as u64, since_ms, good }))
}

/// The corruption in some changes of a catalog. They are in path order.
pub fn in_changes(zone: &Zone, base: &[LayerId], changes: &[CatalogLine]) -> Result<RansomwareDamage, ZoneError> {
    if !changes.iter().any(may_be_corruption) {
        return Ok(RansomwareDamage::default());
    }
    let chain = zone.catalogs(&zone.opener()).seek(base)?;
    let mut then = Vec::new();
    for line in changes {
        if matches!(line, CatalogLine::Entry(entry) if !entry.may_be_damaged()) {
            continue;
        }
        then.extend(chain.get(line.path()).map_err(of_catalog)?);
    }
    let mut now = changes.iter().filter_map(|line| match line {
        CatalogLine::Entry(entry) => Some(Ok(entry.clone())),
        CatalogLine::Gone(_) => None,
    });
    let stored = StoredVersions::for_alarm(zone);
    let mut inquiry =
        RansomwareInquiry::new(&stored, &mut then.iter().cloned().map(Ok), &mut now).map_err(of_catalog)?;
    for entry in then {
        inquiry.see(HistoryPoint::default(), CatalogLine::Entry(entry));
    }
    Ok(inquiry.finish(HistoryPoint { backup: 1, moment_ms: None }))
}

/// The corruption in `now`, by some earlier backups of its source, oldest first, and by the recovery points after them.
pub fn in_history(
    stored: &StoredVersions<'_>,
    backups: &[StoredSource<'_>],
    now: &mut dyn Iterator<Item = Result<Entry, CatalogError>>,
) -> Result<RansomwareDamage, ZoneError> {
    let Some((_, first)) = backups.first() else { return Ok(RansomwareDamage::default()) };
    let zone = stored.zone;
    let mut then = zone.catalogs(&zone.opener()).entries(&first.layers)?;
    let mut inquiry = RansomwareInquiry::new(stored, &mut then, now).map_err(of_catalog)?;
    let end = HistoryPoint { backup: backups.len(), moment_ms: None };
    if !inquiry.has_candidates() {
        return Ok(inquiry.finish(end));
    }
    let mut doubts = Vec::new();
    let mut seen: &[LayerId] = &[];
    for (backup, (_, task)) in backups.iter().enumerate() {
        // One lost catalog must not hide the good versions in all others.
        match see_backup(zone, &mut inquiry, HistoryPoint { backup, moment_ms: None }, &task.layers, seen) {
            Ok(()) => seen = &task.layers,
            Err(e) => doubts.push(chain(&e)),
        }
        if let (Some((_, moments)), Some(base)) = (stored.moments, &task.base) {
            for run in moments.timeline.runs(task.source).filter(|run| run.base.id == base.id) {
                let mut see = |at_ms, line| inquiry.see(HistoryPoint { backup, moment_ms: Some(at_ms) }, line);
                if let Err(e) = moments.each_line(zone, run, &mut see) {
                    doubts.push(chain(&e));
                }
            }
        }
    }
    let mut ruin = inquiry.finish(end);
    ruin.doubts = doubts;
    Ok(ruin)
}

/// Shows the inquiry the layers that a backup adds to those `seen` last, or its whole catalog if it builds on others.
fn see_backup(
    zone: &Zone,
    inquiry: &mut RansomwareInquiry<'_>,
    at: HistoryPoint,
    layers: &[LayerId],
    seen: &[LayerId],
) -> Result<(), ZoneError> {
    let added = layers.strip_prefix(seen);
    for line in zone.catalogs(&zone.opener()).entries(added.unwrap_or(layers))?.lines() {
        inquiry.see(at, line.map_err(of_catalog)?);
    }
    if added.is_none() {
        inquiry.end_whole_catalog(at);
    }
    Ok(())
}

/// The number of the newest backup that is at least this old, by trusted time. 0 if none is.
pub fn seq_before(state: &State, age_ms: u64) -> u64 {
    let now_ms = state.zone.as_ref().map_or(0, |zone| zone.credit_ms);
    state.history().rfind(|c| now_ms.saturating_sub(c.credit_ms) >= age_ms).map_or(0, |c| c.seq)
}

/// The backups of a source, from its content in backup `seq` on.
pub fn backups_since<'a>(state: &'a State, source: &Source, seq: u64) -> Vec<StoredSource<'a>> {
    let mut all = Vec::new();
    for (checkpoint, task) in state.readings_back(source.id) {
        all.push((checkpoint, task));
        if checkpoint.seq <= seq {
            break;
        }
    }
    all.reverse();
    all
}

pub fn has_same_content(a: &Entry, b: &Entry) -> bool {
    let is_alike = (a.meta.kind, a.meta.size, &a.link) == (b.meta.kind, b.meta.size, &b.link);
    // A full backup chunks a patched file at other offsets.
    let may_be_patched = a.meta.size >= TRACKED_MIN || a.extents.has_patches() || b.extents.has_patches();
    is_alike && (a.extents.has_content_of(&b.extents) || (may_be_patched && a.meta == b.meta))
}
