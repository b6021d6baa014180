//! A backup that succeeds can still hold the wrong data, such as an emptied database or an older copy of a disk. For a
//! dump or an image, that shows only once it is packed.
//!
//! So the sanity checks run again here. They refuse the source, or add the warning that raises an alarm. The opposite
//! happens too: after a restore all files look changed, and a comparison of their content prevents a false alarm.

use zoneward_model::records::TaskStats;
use zoneward_model::retention::alarms::AlarmCause;
use zoneward_model::retention::retention_policy::most_changed;
use zoneward_sectors::ids::{CheckpointId, LayerId};
use zoneward_sectors::scan::diff::CatalogDifference;
use zoneward_sources::sanity::{self, PackedSource};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

use super::SourceReport;
use super::source_report::base_and_result;
use crate::journal::changes::of_catalog;
use crate::ransomware::has_same_content;

/// Runs the sanity checks on a packed source. An error refuses the source.
pub(super) fn judge(zone: &Zone, checkpoint: CheckpointId, report: &mut SourceReport) -> Result<(), ZoneError> {
    let state = zone.state();
    let Some(source) = state.sources.get(&report.source) else { return Ok(()) };
    let Some(checkpoint) = state.checkpoints.get(&checkpoint) else { return Ok(()) };
    if !checkpoint.allow_empty
        && let Some(seq) = sanity::backup_in_doubt(zone, source, &report.counts)
    {
        report.notes.insert(0, super::dropped_files::maybe_older(seq));
        report.finding = Some(super::ransomware_check::suspect(AlarmCause::Unrestored, 0, 0));
    }
    // A folder was checked in full after its survey.
    if state.is_folder(source) {
        return Ok(());
    }
    let reading = PackedSource {
        checkpoint,
        source,
        facts: report.facts.as_ref(),
        bytes: report.counts.bytes,
        has_base: report.has_base,
    };
    let judgement = sanity::judge(zone, reading)?;
    report.ground.workload_record = Some(judgement.record);
    if let Some(percent) = judgement.mass_change_percent {
        report.notes.insert(0, super::dropped_files::most_changed(percent));
    }
    Ok(())
}

/// Counts only the files with other content as changed, if that ends an alarm. A restore gives all files new times.
pub(super) fn clear_restored(
    zone: &Zone,
    checkpoint: CheckpointId,
    report: &mut SourceReport,
) -> Result<(), ZoneError> {
    let stats = report.stats();
    if most_changed(&stats).is_none() {
        return Ok(());
    }
    let (then, now) = base_and_result(zone, checkpoint, report.source)?;
    let changed = CatalogDifference::by(then, now, has_same_content).map_err(of_catalog)?.changed;
    if most_changed(&TaskStats { changed_files: changed, ..stats }).is_none() {
        report.whole = Some(CatalogDifference { new: stats.new_files, changed, gone: stats.removed });
    }
    Ok(())
}

/// The entries in which two catalogs have other content, wherever it is.
pub(super) fn by_content(zone: &Zone, then: &[LayerId], now: &[LayerId]) -> Result<CatalogDifference, ZoneError> {
    let opener = zone.opener();
    let catalogs = zone.catalogs(&opener);
    CatalogDifference::without_moves(catalogs.entries(then)?, catalogs.entries(now)?, has_same_content)
        .map_err(of_catalog)
}
