//! Judges a packed source: it is refused after all, raises the alarm of a sudden change, or is cleared of that.

use zoneward_consensus::alarms::{self, AlarmCause};
use zoneward_consensus::model::TaskStats;
use zoneward_consensus::retention_rules::most_changed;
use zoneward_sectors::diff::Difference;
use zoneward_sectors::ids::{CheckpointId, LayerId};
use zoneward_sources::sanity::{self, Reading};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

use super::SourceReport;
use super::source_report::base_and_result;
use crate::journal::changes::of_catalog;
use crate::ruin::{has_same_content, is_same};

/// Has the guards judge a packed source.
pub(super) fn judge(zone: &Zone, checkpoint: CheckpointId, r: &mut SourceReport) -> Result<(), ZoneError> {
    let state = zone.state();
    let source = state.sources.get(&r.source);
    let Some((checkpoint, source)) = state.checkpoints.get(&checkpoint).zip(source) else { return Ok(()) };
    if !checkpoint.allow_empty
        && let Some(seq) = sanity::backup_in_doubt(zone, source, &r.counts)
    {
        r.notes.insert(0, super::dropped::maybe_older(seq));
        if state.feature_level() >= alarms::LEVEL {
            r.finding = Some(super::finding::suspect(AlarmCause::Unrestored, 0, 0));
        }
    }
    // A folder's survey has told the guards all.
    if state.is_folder(source) {
        return Ok(());
    }
    let reading = Reading { checkpoint, source, facts: r.facts.as_ref(), bytes: r.counts.bytes, has_base: r.has_base };
    let judgement = sanity::judge(zone, reading)?;
    r.ground.mount = judgement.record;
    if let Some(percent) = judgement.sudden_percent {
        r.notes.insert(0, super::dropped::most_changed(percent));
    }
    Ok(())
}

/// Counts only the files with other content as changed, if that ends an alarm. A restore gives all files new times.
pub(super) fn clear_restored(zone: &Zone, checkpoint: CheckpointId, r: &mut SourceReport) -> Result<(), ZoneError> {
    let stats = r.stats();
    if most_changed(&stats).is_none() {
        return Ok(());
    }
    let (then, now) = base_and_result(zone, checkpoint, r.source)?;
    let changed = Difference::by(then, now, is_same).map_err(of_catalog)?.changed;
    if most_changed(&TaskStats { changed_files: changed, ..stats }).is_none() {
        r.whole = Some(Difference { new: stats.new_files, changed, gone: stats.removed });
    }
    Ok(())
}

/// The entries in which two catalogs have other content.
pub(super) fn by_content(zone: &Zone, then: &[LayerId], now: &[LayerId]) -> Result<Difference, ZoneError> {
    let opener = zone.opener();
    let catalogs = zone.catalogs(&opener);
    Difference::by(catalogs.entries(then)?, catalogs.entries(now)?, has_same_content).map_err(of_catalog)
}
