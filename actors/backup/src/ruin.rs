//! Finds the files that ransomware has ruined, and their newest good versions (decision 0390).
//!
//! The packer notes the [form](zoneward_sectors::form) of each file in its catalog, so no stored content is read here.
//! [`in_changes`] is cheap, and judges each backup and moment. [`in_history`] reads all catalogs of a stretch of time.

mod inquiry;

use std::sync::Arc;

use zoneward_consensus::alarms;
use zoneward_consensus::model::{Checkpoint, Source, State, Task};
use zoneward_consensus::workloads::Workload;
use zoneward_sectors::catalog::{CatalogError, Line, Merge};
use zoneward_sectors::entry::Entry;
use zoneward_sectors::ids::LayerId;
use zoneward_sectors::walk::Selection;
use zoneward_zone::Zone;
use zoneward_zone::catalogs::CatalogsError;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::log::chain;

use self::inquiry::{FILES_MIN, Inquiry};
pub use self::inquiry::{Harm, Point, Ruin, RuinedFile, may_be_ruin};
use crate::journal::changes::{Changes, of_catalog};

/// A source in one backup.
pub type StoredSource<'a> = (&'a Checkpoint, &'a Task);

/// Whether catalogs get the forms of files.
pub fn notes_forms(state: &State) -> bool {
    state.feature_level() >= alarms::LEVEL
}

/// Whether a source is stored as the files that people see. A dump or an image is not.
pub fn has_files(source: &Source) -> bool {
    source.taken_ms.is_none() && matches!(source.workload(), None | Some(Workload::Docker | Workload::Remote(_)))
}

/// So many ruined files raise an alarm in a source of this size: one in twenty, but from 5 to 50.
pub fn alarm_threshold(files: u64) -> u64 {
    (files / 20).clamp(FILES_MIN, 50)
}

/// The number of files that moments have ruined since their base, or 0 if that would raise no alarm.
pub fn in_moments(zone: &Zone, source: &Source, base: &Task, lines: &[Line]) -> Result<u64, ZoneError> {
    let threshold = alarm_threshold(base.stats.files);
    let odd = lines.iter().filter(|line| may_be_ruin(line)).count() as u64;
    if !notes_forms(zone.state()) || !has_files(source) || odd < threshold {
        return Ok(0);
    }
    let ruined = in_changes(zone, &base.layers, lines)?.evidence().count() as u64;
    Ok(if ruined >= threshold { ruined } else { 0 })
}

/// The ruin in some changes of a catalog. They are in path order.
pub fn in_changes(zone: &Zone, base: &[LayerId], changes: &[Line]) -> Result<Ruin, ZoneError> {
    if !changes.iter().any(may_be_ruin) {
        return Ok(Ruin::default());
    }
    let paths = Arc::new(Selection::of(changes.iter().map(|line| line.path().to_vec()).collect()));
    let opener = zone.opener();
    let mut layers = Vec::new();
    for id in base {
        let layer = zone.state().layers.get(id).ok_or(CatalogsError::UnknownLayer(*id))?;
        layers.push(zone.catalogs(&opener).parts(layer, (0..layer.parts.len()).collect(), Some(paths.clone())));
    }
    let then: Vec<Entry> = Merge::new(layers).and_then(Iterator::collect).map_err(of_catalog)?;
    let mut now = changes.iter().filter_map(|line| match line {
        Line::Entry(entry) => Some(Ok(entry.clone())),
        Line::Gone(_) => None,
    });
    let mut inquiry = Inquiry::new(&mut then.iter().cloned().map(Ok), &mut now).map_err(of_catalog)?;
    for entry in then {
        inquiry.see(Point::default(), Line::Entry(entry));
    }
    Ok(inquiry.finish(Point { backup: 1, moment_ms: None }))
}

/// The ruin in `now`, by some earlier backups of its source, oldest first, and by the `moments` after them.
pub fn in_history(
    zone: &Zone,
    backups: &[StoredSource<'_>],
    moments: Option<&Changes>,
    now: &mut dyn Iterator<Item = Result<Entry, CatalogError>>,
) -> Result<Ruin, ZoneError> {
    let Some((_, first)) = backups.first() else { return Ok(Ruin::default()) };
    let mut then = zone.catalogs(&zone.opener()).entries(&first.layers)?;
    let mut inquiry = Inquiry::new(&mut then, now).map_err(of_catalog)?;
    let end = Point { backup: backups.len(), moment_ms: None };
    if !inquiry.has_odd_files() {
        return Ok(inquiry.finish(end));
    }
    let mut doubts = Vec::new();
    let mut seen: &[LayerId] = &[];
    for (backup, (_, task)) in backups.iter().enumerate() {
        // One lost catalog must not hide the good versions in all others.
        match see_backup(zone, &mut inquiry, Point { backup, moment_ms: None }, &task.layers, seen) {
            Ok(()) => seen = &task.layers,
            Err(e) => doubts.push(chain(&e)),
        }
        if let (Some(moments), Some(base)) = (moments, &task.base) {
            for run in moments.timeline.runs(task.source).filter(|run| run.base.id == base.id) {
                let mut see = |at_ms, line| inquiry.see(Point { backup, moment_ms: Some(at_ms) }, line);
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

/// Shows the inquiry what a chain of layers adds to the one that it has `seen` last.
fn see_backup(
    zone: &Zone,
    inquiry: &mut Inquiry,
    at: Point,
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

/// The number of the newest backup that is at least so old, by the clock that nobody can set forward. 0 if none is.
pub fn seq_before(state: &State, age_ms: u64) -> u64 {
    let now_ms = state.zone.as_ref().map_or(0, |zone| zone.credit_ms);
    let old = state.checkpoints.values().filter(|c| c.is_complete() && now_ms.saturating_sub(c.credit_ms) >= age_ms);
    old.map(|c| c.seq).max().unwrap_or(0)
}

/// The backups of a source, from its content in backup `seq` on.
pub fn backups_since<'a>(state: &'a State, source: &Source, seq: u64) -> Vec<StoredSource<'a>> {
    let mut all = state.readings(source.id);
    let first = all.iter().rposition(|(c, _)| c.seq <= seq).unwrap_or(0);
    all.split_off(first)
}
