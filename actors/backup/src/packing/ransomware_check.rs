//! A backup stores files that ransomware has encrypted like any others, and retention would in time forget the good
//! versions. So each packed source is checked, and a [`AlarmFinding`] makes the zone raise an alarm.
//!
//! There are two signs: [corrupted files](crate::ransomware), and a change of most files at once. A few corrupted files
//! are only a hint, and the hints of a week add up. The search costs reads of catalogs, so it is skipped where the
//! packer has seen no file that may be damaged. A failure here never fails the backup.

use zoneward_base::message::Text;
use zoneward_model::records::{CheckpointKind, Source, State, TaskStats};
use zoneward_model::retention::alarms::{AlarmCause, AlarmEvidence, AlarmFinding, AlarmVerdict, LastGood, MOVED_LEVEL};
use zoneward_model::retention::retention_policy::{PINNED_MS, most_changed};
use zoneward_sectors::catalog::CatalogLine;
use zoneward_sectors::ids::{CheckpointId, LayerId, SourceId};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;
use zoneward_zone::util::log::{chain, dropped};

use super::SourceReport;
use super::mass_change::by_content;
use crate::journal::changes::{TimelineSectors, of_catalog};
use crate::journal::timeline::Timeline;
use crate::ransomware::{self, HistoryPoint, RansomwareDamage, StoredVersions};

/// Ransomware damage adds up over this time. The usual grace period is as long, so the backup before it can still be
/// undeleted.
const WEEK_MS: u64 = 7 * 24 * 3_600_000;
/// So many changes are compared in memory.
const CHANGES_MAX: u64 = 20_000;

pub(super) fn suspect(cause: AlarmCause, files: u64, of: u64) -> AlarmFinding {
    AlarmFinding::Suspect { evidence: AlarmEvidence { cause, files, of }, good: None, good_moment_ms: None }
}

pub(super) fn not_judged(e: &ZoneError) -> Text {
    t!("could not check it for encrypted or damaged files: {}", chain(e))
}

/// A source with files, and its catalog in a running checkpoint.
fn packed(zone: &Zone, checkpoint: CheckpointId, source: SourceId) -> Option<(&Source, &[LayerId])> {
    let task = zone.state().checkpoints.get(&checkpoint)?.tasks.iter().find(|task| task.source == source)?;
    let source = zone.state().sources.get(&source).filter(|source| ransomware::has_files(source))?;
    Some((source, &task.layers))
}

/// Puts the finding about a packed source into its report. If it `is_resumed`, the report has only some of the changes.
pub(super) fn judge(
    zone: &Zone,
    checkpoint: CheckpointId,
    report: &mut SourceReport,
    is_resumed: bool,
) -> Result<(), ZoneError> {
    let state = zone.state();
    let Some((source, layers)) = packed(zone, checkpoint, report.source) else { return Ok(()) };
    let last = state.base_chain(source.id, CheckpointKind::Incremental);
    let is_only_added = report.has_base && report.counts.changed + report.counts.again + report.counts.gone == 0;
    let may_have_corruption = report.packed.odd > 0 && !is_only_added;
    if is_resumed || may_have_corruption || just_undone(state, source).is_some() {
        match of_corruption(zone, checkpoint, source.id)? {
            None => {}
            Some(hint @ AlarmFinding::Hint { .. }) => {
                report.finding.get_or_insert(hint);
            }
            Some(finding) => {
                report.finding = Some(finding);
                return Ok(());
            }
        }
    }
    if last.is_empty() || last == layers {
        return Ok(());
    }
    let stats = report.stats();
    let most_differ_from = |base: &[LayerId]| -> Result<_, ZoneError> {
        let found = by_content(zone, base, layers)?;
        Ok(most_changed(&TaskStats {
            new_files: found.new,
            changed_files: found.changed,
            removed: found.gone,
            ..stats.clone()
        }))
    };
    // A full backup counts all files as new.
    let is_full = state.checkpoints.get(&checkpoint).is_some_and(|c| c.kind == CheckpointKind::Full);
    let changed = if is_full && is_readable(zone, &last) { most_differ_from(&last)? } else { most_changed(&stats) };
    let Some((files, of)) = changed else { return Ok(()) };
    if !is_full
        && state.feature_level() >= MOVED_LEVEL
        && is_readable(zone, &last)
        && most_differ_from(&last)?.is_none()
    {
        report.finding = Some(AlarmFinding::Moved);
        return Ok(());
    }
    // The change may be a restore of the last good backup before an alarm.
    let last_alarm = state.alarm_records().rfind(|alarm| alarm.source == source.id);
    if let Some(good) = last_alarm.and_then(|alarm| alarm.good)
        && let Some((_, task)) = ransomware::backups_since(state, source, good.seq).first()
        && is_readable(zone, &task.layers)
        && most_differ_from(&task.layers)?.is_none()
    {
        report.finding = Some(AlarmFinding::Undone);
    } else if is_full {
        report.finding = Some(suspect(AlarmCause::Changed, files, of));
    }
    Ok(())
}

/// Whether a catalog is neither closed to this node nor lost. Each of those has its own warning.
pub(super) fn is_readable(zone: &Zone, layers: &[LayerId]) -> bool {
    let opener = zone.opener();
    let catalogs = zone.catalogs(&opener);
    catalogs.are_open(layers) && catalogs.are_readable(layers, &zone.state().gone_under(layers))
}

/// Searches a source's new catalog for corrupted files.
pub(super) fn of_corruption(
    zone: &Zone,
    checkpoint: CheckpointId,
    source: SourceId,
) -> Result<Option<AlarmFinding>, ZoneError> {
    let state = zone.state();
    let Some((source, layers)) = packed(zone, checkpoint, source) else { return Ok(None) };
    let Some(last) = state.readings_back(source.id).next() else { return Ok(None) };
    let (_, last_task) = last;
    if !is_readable(zone, &last_task.layers) {
        return Ok(None);
    }
    let fresh = since_last_backup(zone, last, layers)?;
    let files = fresh.evidence().count() as u64;
    let has_open_alarm =
        state.alarm_records().any(|alarm| alarm.source == source.id && alarm.is_open() && alarm.is_of_corruption());
    if has_open_alarm {
        return Ok(if fresh.files.is_empty() { None } else { Some(AlarmFinding::MoreRuin { files }) });
    }
    let stored_files = last_task.stats.files;
    let threshold = ransomware::alarm_threshold(stored_files);
    let hint = if files > 0 { Some(AlarmFinding::Hint { files }) } else { None };
    let undone = just_undone(state, source);
    // Files created after the last backup have good versions only in recovery points.
    let may_be_in_moments =
        source.continuous && (fresh.left_alone().count() + fresh.unrelated.len()) as u64 >= threshold;
    let adds_up = files > 0 && files + hints_of_a_week(state, source) >= threshold;
    if !adds_up && !may_be_in_moments && undone.is_none() {
        return Ok(hint);
    }
    // The alarm must hold all that an undo finds, so it looks back as far.
    let mut first_seq = ransomware::seq_before(state, PINNED_MS);
    if let Some(good) = undone {
        first_seq = first_seq.min(good.seq);
    }
    first_seq = first_seq.max(claimed_seq(state, source));
    match search(zone, source, layers, stored_files, first_seq) {
        Ok(Some(finding)) => Ok(Some(finding)),
        // An older catalog may be unreachable. The files since the last backup are enough for an alarm.
        other if files >= threshold => {
            dropped("compare two catalogs", other);
            Ok(Some(suspect(AlarmCause::Ruined, files, stored_files)))
        }
        Ok(None) => Ok(hint),
        Err(e) => Err(e),
    }
}

/// The last good backup of corruption that was undone since the newest one. The ransomware may have struck again
/// meanwhile, and the newest backup cannot show that: it has the corrupted files too.
fn just_undone(state: &State, source: &Source) -> Option<LastGood> {
    let alarm = state.alarm_records().rfind(|alarm| alarm.source == source.id)?;
    let answer = alarm.answer?;
    let (newest, _) = state.readings_back(source.id).next()?;
    if answer.verdict == AlarmVerdict::Undone && newest.seq <= answer.until_seq { alarm.good } else { None }
}

/// The last backup whose corruption a user has confirmed as intentional.
fn claimed_seq(state: &State, source: &Source) -> u64 {
    let alarms = state.alarm_records().filter(|alarm| alarm.source == source.id && alarm.is_of_corruption());
    let claims = alarms.filter_map(|alarm| alarm.answer).filter(|answer| answer.verdict != AlarmVerdict::Undone);
    claims.map(|answer| answer.until_seq).max().unwrap_or(0)
}

/// An upper bound for the files that the last week has corrupted. Some may be repaired, or counted twice.
fn hints_of_a_week(state: &State, source: &Source) -> u64 {
    let mut sum = 0u64;
    for (_, task) in ransomware::backups_since(state, source, ransomware::seq_before(state, WEEK_MS)) {
        if let Some(AlarmFinding::Hint { files }) = task.stats.finding.as_deref() {
            sum = sum.saturating_add(*files);
        }
    }
    sum.min(u32::MAX.into())
}

/// The corruption since the last backup. If the new layers are few entries on top of that, only those are read.
fn since_last_backup(
    zone: &Zone,
    last: ransomware::StoredSource<'_>,
    layers: &[LayerId],
) -> Result<RansomwareDamage, ZoneError> {
    let (_, last_task) = last;
    let opener = zone.opener();
    let catalogs = zone.catalogs(&opener);
    if let Some(added) = layers.strip_prefix(&last_task.layers[..]) {
        let parts = added.iter().filter_map(|id| zone.state().layers.get(id)).flat_map(|layer| &layer.parts);
        if parts.map(|part| part.entries).sum::<u64>() <= CHANGES_MAX {
            let changes: Result<Vec<CatalogLine>, _> = catalogs.entries(added)?.lines().collect();
            return ransomware::in_changes(zone, &last_task.layers, &changes.map_err(of_catalog)?);
        }
    }
    ransomware::in_history(&StoredVersions::for_alarm(zone), &[last], &mut catalogs.entries(layers)?)
}

/// Judges a new catalog by all backups and recovery points from `first_seq` on.
fn search(
    zone: &Zone,
    source: &Source,
    layers: &[LayerId],
    stored_files: u64,
    first_seq: u64,
) -> Result<Option<AlarmFinding>, ZoneError> {
    let mut backups = ransomware::backups_since(zone.state(), source, first_seq);
    let opener = zone.opener();
    let catalogs = zone.catalogs(&opener);
    backups.retain(|(_, task)| catalogs.are_open(&task.layers));
    let mut moments = None;
    if source.continuous && !zone.is_offline() {
        moments = Some(TimelineSectors::new(zone, Timeline::with_marks(zone, &[])));
    }
    let mut stored = StoredVersions::for_alarm(zone);
    if let Some(moments) = &moments {
        stored = stored.with_moments(source.id, moments);
    }
    let found = ransomware::in_history(&stored, &backups, &mut catalogs.entries(layers)?)?;
    let files = found.evidence().count() as u64;
    let Some(first) = found.evidence().map(|file| file.corrupted_at).min() else { return Ok(None) };
    if files < ransomware::alarm_threshold(stored_files) {
        return Ok(None);
    }
    // The last good state is the one just before the first file was corrupted.
    let good = match first.moment_ms {
        Some(ms) => HistoryPoint { backup: first.backup, moment_ms: ms.checked_sub(1) },
        None => HistoryPoint { backup: first.backup.saturating_sub(1), moment_ms: None },
    };
    let covered = moments.as_ref().map(|moments| moments.timeline.covered(source.id)).unwrap_or_default();
    Ok(Some(AlarmFinding::Suspect {
        evidence: AlarmEvidence { cause: AlarmCause::Ruined, files, of: stored_files.max(files) },
        good: backups.get(good.backup).map(|(c, _)| c.id),
        good_moment_ms: good.moment_ms.filter(|ms| covered.iter().any(|span| span.holds(*ms))),
    }))
}
