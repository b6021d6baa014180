//! Damage behind a whole beginning does not look ruined, and shows only as a sudden change. An alarm of ruin stands for the
//! sudden changes of its source too, so an undo may end it only if the ruined files explain them.

use std::collections::HashSet;

use zoneward_backup::journal::changes::of_catalog;
use zoneward_backup::ruin::{Ruin, StoredSource, has_same_content};
use zoneward_consensus::alarms::{Alarm, LastGood};
use zoneward_consensus::model::{CheckpointKind, State};
use zoneward_consensus::retention_rules::{FILES_MIN, Sudden, most_changed};
use zoneward_sectors::entry::{Kind, path_cmp};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

/// A sudden change of files that do not look ruined.
#[derive(Clone, Copy, Debug)]
pub struct OtherChange {
    pub files: u64,
    pub before: LastGood,
}

/// The backup before the first one in which most files may have changed. An alarm outlasts the 30 days of a sudden change.
fn before_sudden_change<'a>(state: &State, alarm: &Alarm, all: &[StoredSource<'a>]) -> Option<StoredSource<'a>> {
    let recent = state.unanswered_changes();
    let first_held = all.iter().position(|(c, _)| alarm.held.contains(&c.id))?;
    for pair in all[first_held..].windows(2) {
        let (c, task) = pair[1];
        // A full backup counts all files as new.
        let may_be_sudden = c.kind == CheckpointKind::Full
            || most_changed(&task.stats).is_some()
            || recent.iter().any(|change| change.source == alarm.source && change.seq == c.seq);
        let is_settled =
            alarm.is_open() && state.is_answered(&Sudden { source: alarm.source, seq: c.seq, files: 0, of: 0 });
        if may_be_sudden && !is_settled {
            return Some(pair[0]);
        }
    }
    None
}

/// Compares with the newest backup, because ransomware may keep the size and the time of a live file.
pub(super) fn beside_ruin(zone: &Zone, alarm: &Alarm, found: &Ruin) -> Result<Option<OtherChange>, ZoneError> {
    let all = zone.state().readings(alarm.source);
    let Some((checkpoint, before)) = before_sudden_change(zone.state(), alarm, &all) else { return Ok(None) };
    let Some((_, newest)) = all.last() else { return Ok(None) };
    let coming: HashSet<&[u8]> = found.files.iter().map(|file| &file.good.path[..]).collect();
    let opener = zone.opener();
    let mut stored = zone.catalogs(&opener).entries(&newest.layers)?;
    let mut next = stored.next().transpose().map_err(of_catalog)?;
    let mut same = 0;
    let mut files = 0;
    for old in zone.catalogs(&opener).entries(&before.layers)? {
        let old = old.map_err(of_catalog)?;
        while next.as_ref().is_some_and(|new| path_cmp(&new.path, &old.path).is_lt()) {
            next = stored.next().transpose().map_err(of_catalog)?;
        }
        if old.meta.kind != Kind::File || coming.contains(&old.path[..]) {
            continue;
        }
        match next.as_ref().filter(|new| new.path == old.path) {
            Some(new) if has_same_content(&old, new) => same += 1,
            // An odd one is mended already, or is named as not judged.
            Some(new) => files += u64::from(!new.looks_odd()),
            None => files += u64::from(found.misses(&old)),
        }
    }
    // Where nearly all files were ruined, the few others may all be good work.
    let is_sudden = files > same && files > (FILES_MIN / 2).max(before.stats.files / 10);
    let before = LastGood { seq: checkpoint.seq, at_ms: before.as_of_ms, is_moment: false };
    Ok(if is_sudden { Some(OtherChange { files, before }) } else { None })
}
