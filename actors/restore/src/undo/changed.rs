//! Some damage, such as truncation, cannot be detected from a file's format. It shows only as a mass change of many
//! files. An alarm of corruption also covers the mass changes of its source, so an undo may end it only if the
//! corrupted files explain them.
//!
//! This file compares the backup before the mass change with the newest one, and counts the changed files that the undo
//! would not restore.

use std::collections::HashSet;

use zoneward_backup::journal::changes::of_catalog;
use zoneward_backup::ransomware::{RansomwareDamage, StoredSource, has_same_content};
use zoneward_model::records::{CheckpointKind, State};
use zoneward_model::retention::alarms::{Alarm, LastGood};
use zoneward_model::retention::retention_policy::{FILES_MIN, MassChange, most_changed};
use zoneward_sectors::tree::entry::{EntryKind, path_cmp};
use zoneward_zone::Zone;
use zoneward_zone::errors::ZoneError;

/// A mass change of files that do not look corrupted.
#[derive(Clone, Copy, Debug)]
pub struct UnexplainedMassChange {
    pub files: u64,
    pub before: LastGood,
}

/// The backup before the first one in which most files may have changed. A mass change is listed only for 30 days,
/// and an alarm can last longer.
fn before_mass_change<'a>(state: &State, alarm: &Alarm, all: &[StoredSource<'a>]) -> Option<StoredSource<'a>> {
    let recent = state.unanswered_changes();
    let first_held = all.iter().position(|(checkpoint, _)| alarm.held.contains(&checkpoint.id))?;
    for pair in all[first_held..].windows(2) {
        let (checkpoint, task) = pair[1];
        // A full backup counts all files as new.
        let may_be_mass_change = checkpoint.kind == CheckpointKind::Full
            || most_changed(&task.stats).is_some()
            || recent.iter().any(|change| change.source == alarm.source && change.seq == checkpoint.seq);
        let is_settled = alarm.is_open()
            && state.is_answered(&MassChange { source: alarm.source, seq: checkpoint.seq, files: 0, of: 0 });
        if may_be_mass_change && !is_settled {
            return Some(pair[0]);
        }
    }
    None
}

/// The mass change that the corrupted files do not explain. It uses the newest backup instead of the live folder,
/// because ransomware may keep the size and the time of a file.
pub(super) fn beside_corruption(
    zone: &Zone,
    alarm: &Alarm,
    found: &RansomwareDamage,
) -> Result<Option<UnexplainedMassChange>, ZoneError> {
    let all = zone.state().readings(alarm.source);
    let Some((checkpoint, before)) = before_mass_change(zone.state(), alarm, &all) else { return Ok(None) };
    let Some((_, newest)) = all.last() else { return Ok(None) };
    let coming: HashSet<&[u8]> = found.files.iter().map(|file| &file.good.path[..]).collect();
    let opener = zone.opener();
    let mut stored = zone.catalogs(&opener).entries(&newest.layers)?;
    let mut next = stored.next().transpose().map_err(of_catalog)?;
    let mut same = 0;
    let mut changed = 0;
    for old in zone.catalogs(&opener).entries(&before.layers)? {
        let old = old.map_err(of_catalog)?;
        while let Some(new) = &next
            && path_cmp(&new.path, &old.path).is_lt()
        {
            next = stored.next().transpose().map_err(of_catalog)?;
        }
        if old.meta.kind != EntryKind::File || coming.contains(&old.path[..]) {
            continue;
        }
        match next.as_ref().filter(|new| new.path == old.path) {
            Some(new) if has_same_content(&old, new) => same += 1,
            // A suspicious file is repaired already, or is reported as unchecked.
            Some(new) if new.looks_odd() => {}
            Some(_) => changed += 1,
            None if found.misses(&old) => changed += 1,
            None => {}
        }
    }
    if !is_mass_change(changed, same, before.stats.files) {
        return Ok(None);
    }
    let before = LastGood { seq: checkpoint.seq, at_ms: before.as_of_ms, is_moment: false };
    Ok(Some(UnexplainedMassChange { files: changed, before }))
}

/// Whether so many `changed` files, beside the `same` ones, are too many for normal work. Neither number counts
/// corrupted files, but `all` does.
fn is_mass_change(changed: u64, same: u64, all: u64) -> bool {
    let is_majority = changed > same;
    // Where nearly all files were corrupted, the few others may all be good work.
    let is_more_than_a_few = changed > FILES_MIN / 2 && changed > all / 10;
    is_majority && is_more_than_a_few
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_sudden_if_it_has_most_of_the_sound_files_and_more_than_a_few() {
        for (changed, same, all, expected) in [
            (51, 49, 100, true),
            (50, 50, 100, false),
            (11, 0, 11, true),
            (10, 0, 10, false),
            (101, 0, 1000, true),
            (100, 0, 1000, false),
        ] {
            assert_eq!(is_mass_change(changed, same, all), expected, "{changed}, {same}, {all}");
        }
    }
}
